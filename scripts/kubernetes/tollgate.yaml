# A three-node Tollgate cluster, equivalent to the Helm chart's defaults. All pods share one
# command line and form a cluster on first start. A pod that loses its volume rejoins
# automatically.
#
#   kubectl create secret generic tollgate \
#     --from-literal=cluster.key="$(tollgate keygen)" \
#     --from-literal=admin.tokens="admin $(id -un) $(openssl rand -hex 32)"
#   kubectl apply -f tollgate.yaml
#
# Push the image that `make image` builds to a registry that your cluster can pull from. To
# add nodes, raise replicas: new pods find the cluster through the three listed in --join.
apiVersion: v1
kind: Service
metadata:
  name: tollgate-nodes
  labels: {app.kubernetes.io/name: tollgate, app.kubernetes.io/component: nodes}
spec: # lets nodes find each other before they are ready
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: tollgate}
  ports:
    - {name: cluster, port: 7001, targetPort: cluster}
    - {name: admin, port: 9001, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: tollgate
  labels: {app.kubernetes.io/name: tollgate}
spec: # for client traffic
  selector: {app.kubernetes.io/name: tollgate}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: tollgate-admin
  labels: {app.kubernetes.io/name: tollgate}
spec:
  selector: {app.kubernetes.io/name: tollgate}
  ports:
    - {name: admin, port: 9001, targetPort: admin}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tollgate
spec: # preserves quorum
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: tollgate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tollgate
  labels: {app.kubernetes.io/name: tollgate}
spec:
  serviceName: tollgate-nodes
  replicas: 3
  podManagementPolicy: Parallel # no pod becomes ready until a quorum is running
  selector:
    matchLabels: {app.kubernetes.io/name: tollgate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tollgate}
    spec:
      enableServiceLinks: false # service link variables would be mistaken for TOLLGATE_ settings
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # grants access to the secrets and the volume
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: tollgate}
      containers:
        - name: tollgate
          image: tollgate
          args: [node]
          env:
            - name: TOLLGATE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: TOLLGATE_ADVERTISE_LISTEN, value: "$(TOLLGATE_ID).tollgate-nodes:8001"}
            - {name: TOLLGATE_ADVERTISE_ADMIN, value: "$(TOLLGATE_ID).tollgate-nodes:9001"}
            - {name: TOLLGATE_ADVERTISE_CLUSTER, value: "$(TOLLGATE_ID).tollgate-nodes:7001"}
            - {name: TOLLGATE_BOOTSTRAP, value: "true"}
            - {name: TOLLGATE_JOIN, value: "https://tollgate-0.tollgate-nodes:9001,https://tollgate-1.tollgate-nodes:9001,https://tollgate-2.tollgate-nodes:9001"}
            - {name: TOLLGATE_CLUSTER_KEY_FILE, value: /run/secrets/tollgate/cluster.key}
            - {name: TOLLGATE_ADMIN_TOKEN_FILE, value: /run/secrets/tollgate/admin.tokens}
            - {name: TOLLGATE_LAME_DUCK, value: "5s"}
          ports:
            - {name: http, containerPort: 8001}
            - {name: admin, containerPort: 9001}
            - {name: cluster, containerPort: 7001}
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop: # lets Kubernetes remove the pod from its services before shutdown begins
              sleep: {seconds: 3}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /run/secrets/tollgate, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: tollgate, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
