# Deploys the config files in the ConfigMap "apis", and redeploys when they change. A change goes live
# within two minutes, because Kubernetes takes up to a minute to update the mounted files.
#
#   kubectl create configmap apis --from-file=apis/
#   kubectl create secret generic tollgate-documents \
#     --from-literal=token=TOKEN --from-literal=ca.pem="$(tollgate ca --cluster-key-file cluster.key)"
#   kubectl apply -f documents.yaml
#
# TOKEN is a token from admin.tokens with the deploy role.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tollgate-documents
  labels: {app.kubernetes.io/name: tollgate-documents}
spec:
  replicas: 1
  strategy: {type: Recreate} # one at a time
  selector:
    matchLabels: {app.kubernetes.io/name: tollgate-documents}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tollgate-documents}
    spec:
      enableServiceLinks: false # service link variables would be mistaken for TOLLGATE_ settings
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # grants access to the secrets and the volume
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: apply
          image: tollgate
          args: [apply, --file, /documents, --watch]
          env:
            - {name: TOLLGATE_ADMIN_URL, value: "https://tollgate-0.tollgate-nodes:9001,https://tollgate-1.tollgate-nodes:9001,https://tollgate-2.tollgate-nodes:9001"}
            - {name: TOLLGATE_ADMIN_CA, value: /run/secrets/tollgate/ca.pem}
            - {name: TOLLGATE_TOKEN_FILE, value: /run/secrets/tollgate/token}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: documents, mountPath: /documents, readOnly: true}
            - {name: secrets, mountPath: /run/secrets/tollgate, readOnly: true}
      volumes:
        - name: documents
          configMap: {name: apis}
        - name: secrets
          secret: {secretName: tollgate-documents, defaultMode: 0440}
