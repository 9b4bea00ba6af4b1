# Three backends with health checks and retries, and a cap on in-flight requests to protect them.
apis:
  shop:
    backend:
      targets: [http://10.0.0.5:8080, http://10.0.0.6:8080, http://10.0.0.7:8080]
      healthCheck: /healthz
      timeout: 5s
      retries: 2
    concurrency: {max: 200, wait: 2s}
