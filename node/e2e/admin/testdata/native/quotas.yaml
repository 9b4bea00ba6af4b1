apis:
  reports:
    backend: http://127.0.0.1:8100
    limits: [100/m, 1000/24h]
    concurrency: 2
    routes:
      GET /daily: {limits: 2/m}
      /**: {serve: false}
