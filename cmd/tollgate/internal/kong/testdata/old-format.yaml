_format_version: "2.1"
_transform: true
services:
- name: reports
  protocol: http
  host: BACKEND-HOST
  port: BACKEND-PORT
  path: /reports
  routes:
  - paths: ['/reports/\d+/pdf', /reports/all]
    strip_path: false
