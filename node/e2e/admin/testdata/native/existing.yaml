apis:
  shop:
    urls: https://api.shop.example/v1
    backend: http://127.0.0.1:3000/v1
    auth:
      jwt: {issuer: https://login.example/realms/shop, audience: shop-api}
    limits: {max: 1, per: h, by: ip, shadow: true}
