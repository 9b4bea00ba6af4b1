apis:
  shop:
    backend: http://127.0.0.1:8100
    routes:
      POST /orders:
        limits: 2/m
        respond: {status: 201, body: ordered}
