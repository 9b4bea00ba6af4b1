_format_version: "3.0"
services:
- name: reader
  url: http://BACKEND/reader
  routes:
  - {name: read, paths: [/items], methods: [GET]}
  - {name: item, paths: ['~/items/\d+$']}
- name: writer
  url: http://BACKEND
  routes:
  - {name: write, paths: [/items], methods: [POST]}
- name: versions
  url: http://BACKEND/versions
  routes:
  - {name: versions, paths: ['~/v[12]/orders'], strip_path: false}
  - {name: any, paths: ['~/v1/.*'], regex_priority: 2}
  - {name: number, paths: ['~/v1/\d+$'], regex_priority: 1}
- name: second
  url: http://BACKEND/second
  routes:
  - {name: second, paths: [/v2, /v2/orders]}
- name: tenants
  url: http://BACKEND/tenants
  routes:
  - {name: tenants, hosts: ["*.shop.example"], paths: [/items/special, /@me, "/users:batch"]}
- name: people
  url: http://BACKEND/people
  routes:
  - {name: part, paths: ['~/people/\d+/[a-z]+$']}
  - {name: invoices, paths: ['~/people/\d+/invoices'], regex_priority: 1, strip_path: false}
  - {name: all, paths: ['~/all/.*'], methods: [GET]}
  - {name: some, paths: [/all/some]}
