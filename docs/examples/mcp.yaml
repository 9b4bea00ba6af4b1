# An MCP server whose clients discover the login, with limits per user and per tool.
apis:
  tools:
    urls: https://tools.example
    backend: {url: http://127.0.0.1:3000, timeout: 5m}
    auth:
      jwt: {issuer: https://login.example, resource: https://tools.example/mcp}
    limits: 1000/day by claim:sub
    routes:
      /mcp:
        scopes: tools
        mcp:
          tools:
            search: {}
            status: {cost: 0}
            export_*: {scopes: export, cost: 5, limits: 50/h by claim:sub}
      /**: {serve: false}
