{{- $name := include "dkv.name" . }}
{{- $address := include "dkv.address" . }}
{{- $scheme := .Values.clientTLS | ternary "HTTPS" "HTTP" }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "dkv.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "dkv.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  # This number must not appear in the template below, or scaling would restart every pod.
  replicas: {{ .Values.replicas }}
  # A node alone is not ready, so all pods must start at once. A rolling update may then delete a
  # pod although another one is down, and the preStop hook makes it wait.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 0} # makes `kubectl rollout status` wait for adopted pods, too
  minReadySeconds: {{ int .Values.restartPauseSeconds }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels:
        app: {{ $name }}
        {{- include "dkv.labels" . | nindent 8 }}
        {{- include "dkv.podLabels" . | nindent 8 }}
      annotations:
        # Nodes reload their users and certificates. These settings need a restart.
        checksum/settings: {{ list .Values.settings .Values.auth | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "dkv.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with include "dkv.affinity" . | fromJson }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: {{ $name }}}
      containers:
        - name: dkv
          {{- include "dkv.container" . | nindent 10 }}
          command: [/opt/dkv/bin/python, -m, dkv._kubernetes, start]
          lifecycle:
            preStop:
              exec: # Kubernetes discards a hook's output, so it writes to the node's log
                command: [sh, -c, "/opt/dkv/bin/python -m dkv._kubernetes stop 2>>/proc/1/fd/2"]
          env:
            - name: DKV_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: DKV_NODE_NODES, value: {{ include "dkv.founders" . | quote }}}
            - {name: DKV_NODE_LISTEN, value: "::"} # IPv4 too
            - {name: DKV_NODE_CLUSTER, value: {{ $name }}}
            {{- with .Values.clusterId }}
            - {name: DKV_NODE_CLUSTER_ID, value: {{ quote . }}}
            {{- end }}
            - {name: DKV_NODE_TEAMS, value: {{ quote .Values.teams }}}
            - {name: DKV_NODE_STANDALONE, value: {{ quote .Values.standalone }}}
            - {name: DKV_NODE_SETTINGS, value: /run/secrets/dkv/settings.yaml}
            - {name: DKV_POD_ADDRESS, value: {{ quote $address }}}
            - {name: DKV_POD_SERVICE, value: {{ $name }}-redis.{{ .Release.Namespace }}.svc}
            - {name: DKV_POD_PAUSE_SECONDS, value: "{{ int .Values.restartPauseSeconds }}"}
            - {name: DKV_TLS, value: /run/secrets/dkv} # for the hook and the command dkv
            - {name: TMPDIR, value: /var/tmp} # `dkv export` and `dkv import` keep large keys there
            {{- include "dkv.extraEnv" . | nindent 12 }}
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: client, containerPort: 8001}
          # A node does not listen while it reads its data, or waits to join.
          startupProbe:
            httpGet: {path: /health, port: client, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
            terminationGracePeriodSeconds: 20
          livenessProbe:
            httpGet: {path: /health, port: client, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 20
          readinessProbe:
            httpGet: {path: /ready, port: client, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dkv}
            - {name: configuration, mountPath: /run/secrets/dkv, readOnly: true}
            - {name: temporary, mountPath: /var/tmp}
      volumes:
        - name: temporary
          emptyDir: {} # on the machine's disk, so it takes neither the node's memory nor its room
        - name: configuration # one volume, so that a new user and its password arrive together
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: {{ include "dkv.secret" . | quote }}}
              - configMap: {name: {{ $name }}-settings}
  # Claims are never deleted automatically: that would erase everything at zero replicas.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage }}}
