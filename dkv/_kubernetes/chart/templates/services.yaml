# Gives each pod a name that stays: NAME-0.NAME.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "dkv.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node becomes ready only when it has talked to the others
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: grpc, port: 7001}
    - {name: client, port: 8001}
---
# One address for Redis clients. It leads only to nodes that are ready, and all connections of a
# client's pod go to the same one.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-redis
  labels: {{- include "dkv.labels" . | nindent 4 }}
spec:
  selector: {app: {{ .Release.Name }}}
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400} # the most that Kubernetes allows
  ports:
    - {name: redis, port: 6379, targetPort: client}
