# Three nodes in Kubernetes, each on its own machine:
#
#   kubectl create secret generic concord \
#     --from-literal=cluster-secret=$(openssl rand -hex 32) \
#     --from-literal=bootstrap-token=sk_concord_$(openssl rand -hex 32)
#   kubectl apply -f kubernetes.yaml

apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: concord
  labels: { app.kubernetes.io/name: concord }
spec:
  serviceName: concord-peers
  replicas: 3
  # With OrderedReady, the first pod would wait forever for a quorum, and a bad image could not be replaced. Cannot be changed later.
  podManagementPolicy: Parallel
  # With Parallel, RollingUpdate deletes a pod even while another one is down, and ignores the PodDisruptionBudget: that
  # loses the quorum. To apply a new template, evict the pods one by one: see docs/upgrading.md.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # removes the default from an existing StatefulSet, which otherwise refuses OnDelete
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: concord }
  template:
    metadata:
      labels: { app.kubernetes.io/name: concord }
    spec:
      serviceAccountName: concord
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # By default, each start changes the group and mode of all files in the volume.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: concord }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: concord }
      containers:
        - name: concord
          image: concord:latest # replace this by your image, built from the Dockerfile, with a version
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: CONCORD_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: CONCORD_CLUSTER_ADVERTISE
              value: $(CONCORD_NODE_ID).concord-peers.$(NAMESPACE).svc.cluster.local:4100
            # The founders. Do not change this when you add replicas. To recover from an added pod, see docs/recovery.md.
            - name: CONCORD_CLUSTER_MEMBERS
              value: >-
                concord-0=concord-0.concord-peers.$(NAMESPACE).svc.cluster.local:4100,
                concord-1=concord-1.concord-peers.$(NAMESPACE).svc.cluster.local:4100,
                concord-2=concord-2.concord-peers.$(NAMESPACE).svc.cluster.local:4100
            - name: CONCORD_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: concord, key: cluster-secret } }
            - name: CONCORD_BOOTSTRAP_TOKEN
              valueFrom: { secretKeyRef: { name: concord, key: bootstrap-token } }
          ports:
            - { name: http, containerPort: 4000 }
            - { name: peers, containerPort: 4100 }
            - { name: metrics, containerPort: 9568 }
          # The port opens when the node has read its log, which may take up to an hour.
          startupProbe:
            httpGet: { path: /startupz, port: http }
            periodSeconds: 5
            failureThreshold: 720
          # Not /readyz: without a quorum every pod would be killed.
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # Until the Service no longer sends requests to this pod.
            preStop: { exec: { command: [sleep, '5'] } }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/concord }
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
# DNS names of the pods, which have to find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: concord-peers
  labels: { app.kubernetes.io/name: concord }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: concord }
  ports:
    - { name: peers, port: 4100, targetPort: peers }
---
# For clients: http://concord:4000 reaches any pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: concord
  labels: { app.kubernetes.io/name: concord }
spec:
  selector: { app.kubernetes.io/name: concord }
  ports:
    - { name: http, port: 4000, targetPort: http }
---
# Do not set unhealthyPodEvictionPolicy: AlwaysAllow. Without a quorum, it would permit the eviction of the remaining members.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: concord
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: concord }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: concord
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: concord }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: concord }
      ports: [{ port: peers }]
    # Clients: all pods of this namespace.
    - from:
        - podSelector: {}
      ports: [{ port: http }]
    # Prometheus, in any namespace.
    - from:
        - namespaceSelector: {}
      ports: [{ port: metrics }]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: concord
automountServiceAccountToken: false
