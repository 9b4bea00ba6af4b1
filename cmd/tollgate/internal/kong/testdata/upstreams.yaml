_format_version: "3.0"
services:
- name: catalogue
  host: catalogue-servers
  path: /catalogue
  routes:
  - paths: [/catalogue]
upstreams:
- name: catalogue-servers
  algorithm: least-connections
  targets:
  - target: BACKEND
    weight: 3000
  - target: 127.0.0.1:1
    weight: 0
