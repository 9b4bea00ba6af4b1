_format_version: "3.0"
services:
- name: shop
  url: http://BACKEND/shop
  routes:
  - name: shop_read
    paths: ['~/v1/orders/(?<id>[^#?/]+)$']
    methods: [GET]
    strip_path: false
    regex_priority: 100
  - name: shop_file
    paths: ['~/v1\/orders/(?<id>[^#?/]+)/files/(?<file>[\w-]+\.[^/]+)$']
    methods: [GET]
    strip_path: false
