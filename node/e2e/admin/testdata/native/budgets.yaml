apis:
  chat:
    backend: https://models.example
    auth: apiKey
    requestHeaders:
      Authorization: Bearer ${env:PROVIDER_KEY}
    limits:
      - {max: 1000, per: month, by: consumer, alertAt: 80%}
    plans:
      team: {limits: 5_000_000/month}
    routes:
      POST /v1/chat/completions:
        cost:
          reserve: {from: [/max_completion_tokens, /max_tokens], weight: 4, default: 4000, perByte: 0.5, max: 200_000}
          charge:
            - /usage/prompt_tokens
            - {from: /usage/completion_tokens, weight: 4}
      /**: {serve: false}
