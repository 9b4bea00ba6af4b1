# Lets the Prometheus operator scrape each node's /metrics. The tollgate-metrics secret must
# contain a token from admin.tokens with the metrics role, and the CA certificate that
# `tollgate ca` prints.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: tollgate
  labels: {app.kubernetes.io/name: tollgate}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: tollgate, app.kubernetes.io/component: nodes}
  endpoints:
    - port: admin
      path: /metrics
      scheme: https
      relabelings:
        - {targetLabel: job, replacement: tollgate} # the job name that the alert rules and dashboard expect
      authorization:
        credentials: {name: tollgate-metrics, key: token}
      tlsConfig:
        serverName: localhost # pods are scraped by IP address, which their certificates don't list
        ca:
          secret: {name: tollgate-metrics, key: ca.pem}
