_format_version: "3.0"
services:
- name: site
  url: http://BACKEND/site
  routes:
  - name: site
    paths: [/]
  - name: admin
    paths: [/admin]
    plugins:
    - name: basic-auth
  - name: accounts
    paths: ['~/accounts/\d+']
    plugins:
    - name: ldap-auth
  - name: inner
    paths: ['~/inner(?!-public)']
    plugins:
    - name: ldap-auth
  - name: help
    paths: [/inner/help]
  - name: template
    paths: ['/reports/{id}']
    plugins:
    - name: ldap-auth
