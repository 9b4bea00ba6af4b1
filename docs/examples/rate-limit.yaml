# A public API with a burst limit and a daily quota per client, and a stricter limit on logins.
apis:
  shop:
    urls: https://api.shop.example
    backend: http://127.0.0.1:3000
    limits:
      - 20/s by ip
      - 10_000/day by ip
    routes:
      POST /login: {limits: 5/m by ip}
      GET /health: {cost: 0}
