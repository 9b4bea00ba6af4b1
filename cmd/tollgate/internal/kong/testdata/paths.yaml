_format_version: "3.0"
services:
- name: orders
  url: http://BACKEND/orders-v2
  routes:
  - name: orders
    paths: [/orders, /o]
- name: files
  url: http://BACKEND
  routes:
  - name: files
    paths: [/files/public]
    strip_path: false
- name: check
  url: http://BACKEND/verify
  routes:
  - paths: [/auth/verify]
- name: website
  url: http://BACKEND/web/
  routes:
  - paths: [/]
