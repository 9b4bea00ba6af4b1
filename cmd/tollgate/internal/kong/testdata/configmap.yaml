apiVersion: v1
kind: ConfigMap
metadata: {name: kong}
data:
  kong.yml: |
    _format_version: "3.0"
    services:
    - name: orders
      url: http://BACKEND
      routes: [{name: orders, paths: [/orders]}]
