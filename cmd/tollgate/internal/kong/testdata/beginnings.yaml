_format_version: "3.0"
services:
- name: site
  url: http://BACKEND/site
  routes:
  - name: pages
    paths: [/]
    strip_path: false
  - name: more-pages
    paths: [/pages]
    strip_path: false
  - name: admin
    paths: [/admin]
    strip_path: false
    plugins:
    - name: key-auth
- name: reports
  url: http://BACKEND/reports
  routes:
  - paths: [/files/reports]
    methods: [GET]
