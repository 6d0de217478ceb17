# Instances of an application that are their own store. Name your image and your bucket below, then:
#
#   kubectl create secret generic app \
#     --from-literal=CONCORD_CLUSTER_SECRET=$(openssl rand -hex 32) \
#     --from-literal=SESSION_SECRET=$(openssl rand -hex 32)
#   kubectl apply -f kubernetes.yaml

apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  labels: { app.kubernetes.io/name: app }
spec:
  # Three tolerate one failure at a time, five tolerate two.
  replicas: 3
  # An old pod ends only after a new one is ready to take its vote.
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  # A release that crashes soon after its start then stops the rollout, before the data is only on its pods.
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: app }
  template:
    metadata:
      labels: { app.kubernetes.io/name: app }
    spec:
      # Give this account access to the bucket, or add AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to the secret.
      serviceAccountName: app
      automountServiceAccountToken: false
      enableServiceLinks: false
      # For preStop (5 s), requests and a running job (30 s), and db.close(): shutdownMs, leaveMs and pluginTimeoutMs (40 s).
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      # Two of three voters on one machine would fail together. Each release is spread by itself.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: { app.kubernetes.io/name: app }
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: { app.kubernetes.io/name: app }
      containers:
        - name: app
          image: app:latest # replace this by your image, built from the Dockerfile, with a version
          envFrom:
            - secretRef: { name: app }
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: CONCORD_CLUSTER_DISCOVERY_DNS
              value: app-peers.$(NAMESPACE).svc.cluster.local:4100
            # Empty, and then ignored, unless your cluster copies this label from the machine to the pod.
            - name: CONCORD_NODE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: CONCORD_BACKUP_S3_BUCKET
              value: my-backups # replace this
          ports:
            - { name: http, containerPort: 3000 }
            - { name: peers, containerPort: 4100 }
            - { name: metrics, containerPort: 9568 }
          # The port opens when the node has read its log.
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 300
          # Not /readyz: without a quorum every pod would be killed.
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # Until the Service no longer sends requests to this pod.
            preStop: { exec: { command: [sleep, '5'] } }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/app }
      # Outlives a crash of the container, so that it returns as the same member. `kubectl drain` needs --delete-emptydir-data.
      volumes:
        - { name: data, emptyDir: {} }
---
# One DNS name for all pods, ready or not: they have to find each other before any of them is ready. Its selector must
# match every release, blue and green, or a release founds a cluster of its own.
apiVersion: v1
kind: Service
metadata:
  name: app-peers
  labels: { app.kubernetes.io/name: app }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: app }
  ports:
    - { name: peers, port: 4100, targetPort: peers }
---
apiVersion: v1
kind: Service
metadata:
  name: app
  labels: { app.kubernetes.io/name: app }
spec:
  selector: { app.kubernetes.io/name: app }
  ports:
    - { name: http, port: 80, targetPort: http }
---
# Do not set unhealthyPodEvictionPolicy: AlwaysAllow. Without a quorum, it would permit the eviction of the pods that have the data.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: app }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: app
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: app }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: app }
      ports: [{ port: peers }]
    - ports: [{ port: http }]
    # Prometheus, in any namespace.
    - from:
        - namespaceSelector: {}
      ports: [{ port: metrics }]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: app
automountServiceAccountToken: false
