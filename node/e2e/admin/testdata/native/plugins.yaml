apis:
  world:
    backend:
      targets: [{url: http://10.0.0.5:8080, weight: 3}, http://10.0.0.6:8080]
      healthCheck: {path: /healthz, interval: 5s}
    allowIps: [192.0.2.7, "2001:db8::/32"]
    cors: https://app.example
    auth: apiKey
    limits:
      - {max: 100, per: s, by: ip, beforeAuth: true}
      - {max: 1_000_000, per: day, by: consumer, regions: {eu: 2, us: 2, ap: 1}}
      - unlimited/hour by consumer
    concurrency: {max: 8, by: consumer, wait: 2s}
    plans:
      team: {concurrency: 32}
    routes:
      /reports/**:
        backend: {url: http://10.0.0.9:8080, timeout: 1m}
        responseHeaders: {Cache-Control: no-store}
        rewrite: {from: "/reports/{name}", to: "/{name}"}
