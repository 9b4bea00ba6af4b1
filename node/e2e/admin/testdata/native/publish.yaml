apis:
  orders:
    openapi: openapi.json
    backend: ${env:ORDERS_URL:-http://127.0.0.1:8100}
    routes:
      GET /orders/{id}: {limits: 100/m}
      GET /chat: {serve: true}
