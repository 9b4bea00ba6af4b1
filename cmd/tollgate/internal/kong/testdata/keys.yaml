_format_version: "3.0"
services:
- name: shop
  url: http://BACKEND/shop
  routes:
  - name: shop
    paths: [/shop]
  - name: shop-status
    paths: [/shop/status]
plugins:
- name: key-auth
  config: {key_names: [X-Shop-Key]}
- name: rate-limiting
  config: {day: 1000}
consumers:
- username: Acme GmbH
  custom_id: "0017"
  keyauth_credentials: [{key: invented-key-of-acme}]
  groups: [{name: small}]
- username: kim
  keyauth_credentials: [{key: invented-key-of-kim1}, {key: invented-key-of-kim2}]
- username: env
  keyauth_credentials: [{key: '${{ env "DECK_ENV_KEY" }}'}]
consumer_groups:
- name: small
  plugins:
  - name: rate-limiting
    config: {day: 2}
