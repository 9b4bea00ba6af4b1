_format_version: "3.0"
services:
- name: anywhere
  url: http://BACKEND/anywhere
  routes:
  - paths: [/a/long/path]
- name: partner
  url: http://BACKEND/partner
  routes:
  - hosts: [api.shop.example]
    paths: [/a]
- name: tenant
  url: http://BACKEND/tenant
  routes:
  - hosts: ["*.tenants.example"]
    preserve_host: true
