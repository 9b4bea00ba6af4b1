_format_version: "3.0"
services:
- name: shop
  url: http://BACKEND/base
  routes:
  - name: ping
    paths: [/ping]
    plugins: [{name: request-transformer, config: {replace: {uri: /internal/health}}}]
  - name: orders
    paths: ['~/users/(?<user>\d+)/orders/(?<order>[^/]+)$']
    plugins: [{name: request-transformer, config: {replace: {uri: '/orders/$(uri_captures["order"])/of/$(uri_captures.user)'}}}]
  - name: files
    paths: ['~/files/(.*)']
    plugins: [{name: request-transformer, config: {replace: {uri: '/v2/$(uri_captures[1])'}}}]
  - name: docs
    paths: ['~/docs(?<rest>/.*)?$']
    plugins: [{name: request-transformer, config: {replace: {uri: "/manual$(uri_captures['rest'])"}}}]
  - name: reversed
    paths: ['~/reverse/([^/]+)/([^/]+)/([^/]+)']
    plugins: [{name: request-transformer, config: {replace: {uri: '/$(uri_captures[3])/$(uri_captures[2])/$(uri_captures[1])'}}}]
