_format_version: "3.0"
services:
- name: report
  url: http://BACKEND/v1/report
  routes: [{name: report, paths: ['~/report$']}]
