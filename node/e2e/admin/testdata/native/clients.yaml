apis:
  members:
    backend: http://127.0.0.1:8100
    auth:
      apiKey: {header: X-Shop-Key}
      jwt:
        issuer: https://login.example/realms/shop
        audience: shop-api
        claimHeaders: {X-User: sub, X-Roles: /realm_access/roles}
      require: apiKey or jwt
    routes:
      GET /health: {auth: none, cost: 0}
      /orders/**: {auth: jwt, scopes: orders:read}
