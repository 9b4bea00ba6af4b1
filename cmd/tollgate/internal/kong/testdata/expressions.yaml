_format_version: "3.0"
services:
- name: invoices
  url: http://BACKEND/invoices
  routes:
  - paths: ['~/users/(?<id>\d+)/invoices$']
    strip_path: false
- name: exports
  url: http://BACKEND/exports
  routes:
  - paths: ['~/users/[a-z]+/export']
- name: users
  url: http://BACKEND/users
  routes:
  - paths: [/users]
