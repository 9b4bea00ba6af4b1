_format_version: "2.1"
consumers:
- {username: anon, keyauth_credentials: [{key: public-key-of-the-website}], acls: [{group: anon}]}
- {username: service_role, keyauth_credentials: [{key: secret-key-of-the-servers}], acls: [{group: admin}]}
services:
- name: rest-root
  url: http://BACKEND/
  routes: [{name: rest-root, expression: 'http.path == "/rest/v1/"'}]
  plugins: [{name: key-auth}, {name: acl, config: {allow: [admin]}}]
- name: rest
  url: http://BACKEND/
  routes: [{name: rest, paths: [/rest/v1/]}]
  plugins: [{name: key-auth}, {name: acl, config: {allow: [admin, anon]}}]
