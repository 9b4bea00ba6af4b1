# Three nodes survive the loss of one, five the loss of two.
replicas: 3

# Build the image with `make image`, and push it to a registry that your cluster can pull from.
image: tollgate

# The secret that contains cluster.key (`tollgate keygen`) and admin.tokens (lines of ROLE NAME TOKEN).
# Defaults to the release name.
secret: ""

# Each node's volume.
storage:
  size: 10Gi
  className: "" # defaults to your cluster's default storage class

resources:
  requests: {cpu: 500m, memory: 256Mi}
  limits: {memory: 1Gi}

# Node settings by flag name; see docs/reference/settings.md. Write a list as a comma-separated string.
# The services follow these settings: acme-email moves clients to port 443, http-listen: ":8080" adds a redirect
# on port 80, and ratelimit-listen: ":8081" creates the RELEASE-ratelimit service for Envoy.
settings:
  lame-duck: 5s

# The termination grace period. It must cover lame-duck and drain-timeout, plus 8 seconds.
stopSeconds: 45

# TLS for clients.
tls:
  secret: "" # a kubernetes.io/tls secret; if empty, clients use plain HTTP

# The service for client traffic.
service:
  type: ClusterIP
  annotations: {}
  # Set to Local to preserve client addresses, which limits by IP need.
  externalTrafficPolicy: ""

# The service for other regions, created if you set settings.link-listen: ":9443". The secret must then contain link.key.
links:
  type: LoadBalancer
  annotations: {}

# Expose the service through an Ingress or HTTPRoute. Both terminate TLS, so leave tls.secret empty,
# and list the proxy's addresses in settings.trusted-proxies.
ingress:
  enabled: false
  className: ""
  annotations: {}
  hosts: [] # such as api.shop.example
  tlsSecret: "" # if empty, TLS is disabled
httpRoute:
  enabled: false
  parentRefs: [] # such as {name: my-gateway}
  hostnames: []

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  secret: "" # must contain token and ca.pem; defaults to RELEASE-metrics
  labels: {} # kube-prometheus-stack looks for release: NAME-OF-ITS-RELEASE

# Deploy APIs from a ConfigMap, using `tollgate apply --watch`.
documents:
  configMap: "" # one entry per config file; if empty, this is disabled
  secret: "" # must contain token and ca.pem; defaults to RELEASE-documents
  prune: false # also delete APIs that aren't in the ConfigMap, which needs an admin token

# Extra pod spec fields, such as nodeSelector, tolerations and imagePullSecrets. securityContext replaces
# the chart's default; set it to {} to let OpenShift choose the user.
pod: {}
podLabels: {}
podAnnotations: {}
