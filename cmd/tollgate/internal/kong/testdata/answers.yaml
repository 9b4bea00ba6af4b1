_format_version: "3.0"
services:
- name: old
  url: http://BACKEND/old
  routes:
  - name: gone
    paths: [/v1]
    plugins:
    - name: request-termination
      config: {status_code: 410, message: Use v2}
  - name: v2
    paths: [/v2]
    plugins:
    - name: request-transformer
      config: {add: {headers: ["X-Channel:web"]}, remove: {headers: [X-Internal]}}
- name: switched-off
  url: http://BACKEND/off
  enabled: false
  routes:
  - paths: [/v2/off]
