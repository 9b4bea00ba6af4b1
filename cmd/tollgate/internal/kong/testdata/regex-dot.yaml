_format_version: "3.0"
services:
- name: docs
  url: http://BACKEND
  routes: [{name: docs, paths: ['~/openapi.json$'], strip_path: false}]
- name: orders
  url: http://BACKEND
  routes: [{name: orders, paths: [/orders], strip_path: false}]
