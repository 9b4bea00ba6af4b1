_format_version: "1.1"
services:
- name: inner
  url: http://BACKEND/inner
  plugins:
  - name: ip-restriction
    config: {whitelist: [192.0.2.0/24]}
  routes:
  - paths: [/inner]
- name: outer
  url: http://BACKEND/outer
  plugins:
  - name: ip-restriction
    config: {deny: [192.0.2.0/24]}
  routes:
  - paths: [/outer]
