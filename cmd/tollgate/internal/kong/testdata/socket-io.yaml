_format_version: "3.0"
services:
- name: chat
  url: http://BACKEND
  routes: [{name: chat, paths: [/socket.io], strip_path: false}]
