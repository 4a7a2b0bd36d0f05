# Three nodes of dkv with TLS. docs/containers.md has the commands, also those that make the secret
# dkv-tls and the config map dkv. Set `image`, and the sizes of memory and disk.

# Gives each pod a name that stays: dkv-0.dkv.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: dkv
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node becomes ready only when it has talked to the others
  selector: {app: dkv}
  ports:
    - {name: grpc, port: 7001}
    - {name: client, port: 8001}
---
# One address for programs that know only one Redis: dkv-redis.NAMESPACE.svc:6379. It leads only to
# nodes that are ready, and all connections of a client's pod go to the same one.
apiVersion: v1
kind: Service
metadata:
  name: dkv-redis
spec:
  selector: {app: dkv}
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400} # the most that Kubernetes allows
  ports:
    - {name: redis, port: 6379, targetPort: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dkv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: dkv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkv
spec:
  serviceName: dkv
  replicas: 3
  # A node alone is not ready, so all pods must start at once.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update would stop a pod although one with a lower number is down.
  # OrderedReady avoids that, but could never start the cluster.
  # Evict the pods instead, as docs/containers.md shows: an eviction obeys the disruption budget.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app: dkv}
  template:
    metadata:
      labels: {app: dkv}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 7001
        fsGroup: 7001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: dkv}
      containers:
        - name: dkv
          image: dkv-node
          imagePullPolicy: IfNotPresent
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DKV_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DKV_NODE_CLUSTER_ID
              valueFrom: {configMapKeyRef: {name: dkv, key: cluster-id}}
            # The nodes with which the cluster begins. Never change this list: other pods join them.
            - name: DKV_NODE_NODES
              value: >-
                dkv-0=dkv-0.dkv.$(NAMESPACE).svc:7001,
                dkv-1=dkv-1.dkv.$(NAMESPACE).svc:7001,
                dkv-2=dkv-2.dkv.$(NAMESPACE).svc:7001
            # For programs that know only one Redis, and use the service dkv-redis:
            # - {name: DKV_NODE_STANDALONE, value: "true"}
            - name: DKV_NODE_TLS
              value: /run/secrets/dkv
            - name: DKV_TLS # for the command dkv in the container
              value: /run/secrets/dkv
            - name: TMPDIR # `dkv export` and `dkv import` keep large keys there
              value: /var/tmp
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: client, containerPort: 8001}
          # A node does not listen while it reads its data, or waits for `dkv apply`.
          startupProbe:
            httpGet: {path: /health, port: client, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /health, port: client, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: client, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi} # the index gets half: about 25 million keys
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dkv}
            - {name: tls, mountPath: /run/secrets/dkv, readOnly: true}
            - {name: temporary, mountPath: /var/tmp}
      volumes:
        - name: temporary
          emptyDir: {} # on the machine's disk, so it takes neither the node's memory nor its room
        - name: tls
          secret: {secretName: dkv-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
