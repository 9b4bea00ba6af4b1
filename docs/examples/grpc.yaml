# A gRPC server with a limit on one method. Start the nodes with --h2c if clients connect without TLS.
apis:
  greeter:
    urls: /
    backend:
      url: http://127.0.0.1:50051
      protocol: h2c
      healthCheck: {grpc: true}
    routes:
      POST /helloworld.Greeter/SayHello: {limits: 100/s by ip}
