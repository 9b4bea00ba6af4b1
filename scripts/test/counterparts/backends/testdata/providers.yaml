# One OpenAI-compatible URL for two providers. Store their keys first, with `tollgate secrets put a` and `b`.
apis:
  llm:
    auth: {apiKey: {bearer: true}}
    limits: 1_000_000/month by consumer
    # OpenAI's libraries only show the error field of a failed response.
    errors:
      body: {error: {message: "{message}", code: "{code}"}}
    backend:
      balance: inOrder
      # A response that isn't streamed can take minutes, and a timeout is charged.
      timeout: 10m
      targets:
        - name: committed
          url: https://a.example/v1
          models: large-*
          limits: {max: 50_000_000, per: month, alertAt: 80%}
          requestHeaders:
            Authorization: Bearer ${secret:a}
        - name: spare
          url: https://b.example/v1
          models: {large-2: vendor-large, small-*: ""}
          requestHeaders:
            Api-Key: ${secret:b}
    routes:
      POST /chat/completions:
        cost:
          reserve: {from: [/max_completion_tokens, /max_tokens], default: 4000, perByte: 0.5, max: 200_000}
          includeUsage: true
          charge: /usage/total_tokens
      GET /models:
        cost: 0
        respond:
          body: {object: list, data: [{id: large-2, object: model}, {id: small-1, object: model}]}
      # To offer files, batches or stored responses, give their routes a single target without models. All customers
      # then share your account at that provider, and can read each other's files.
      # /files/**:
      #   backend:
      #     - {name: files, url: https://a.example/v1, requestHeaders: {Authorization: "Bearer ${secret:a}"}}
      /**: {serve: false}
