_format_version: "3.0"
services:
- name: writer
  url: http://BACKEND/writer
  routes:
  - paths: [/items]
    methods: [POST, PUT]
- name: reader
  url: http://BACKEND/reader
  routes:
  - paths: [/items]
    methods: [GET]
- name: rest
  url: http://BACKEND/rest
  routes:
  - paths: [/]
    strip_path: false
