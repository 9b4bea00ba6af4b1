_format_version: "3.0"
upstreams:
- {name: pool, host_header: "pool.internal:8080", targets: [{target: "BACKEND"}]}
services:
- name: shop
  url: http://pool
  routes:
  - {name: upstream, paths: [/upstream]}
  - {name: preserved, paths: [/preserved], preserve_host: true}
  - name: replaced
    paths: [/replaced]
    preserve_host: true
    plugins: [{name: request-transformer, config: {replace: {headers: ["host: shop.internal"]}}}]
  - name: computed
    paths: [/computed]
    plugins: [{name: request-transformer, config: {replace: {headers: ["Host:$(headers.tenant).internal"]}}}]
