# An API for a web app whose users log in at an OpenID Connect provider.
apis:
  orders:
    urls: https://api.shop.example
    backend: http://127.0.0.1:3000
    cors: https://app.shop.example
    auth:
      jwt:
        issuer: https://login.example/realms/shop
        audience: shop-api
        claimHeaders: {X-User: sub}
    limits: 600/m by claim:sub
    routes:
      GET /health: {auth: none, cost: 0}
      /admin/**: {scopes: shop:admin}
