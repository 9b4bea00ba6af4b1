apis:
  shop: {backend: http://127.0.0.1:8100, auth: apiKey}
  chat: {backend: http://127.0.0.1:8100, auth: apiKey}
products:
  partners:
    title: Partner APIs
    apis: [shop, chat, orders-*]
    passLabels: organisation
    limits:
      - 3/day by consumer
      - 2_000_000/month by label:organisation
    plans:
      team: {limits: 50_000/day}
