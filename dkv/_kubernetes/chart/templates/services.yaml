{{- $name := include "dkv.name" . }}
# Without appProtocol, a service mesh would guess the protocols from the names of the ports.

# Gives each pod a name that stays: NAME-0.NAME.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "dkv.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node becomes ready only when it has talked to the others
  selector: {app: {{ $name }}}
  ports:
    - {name: grpc, port: 7001, appProtocol: tls}
    - {name: client, port: 8001, appProtocol: tcp}
{{- range $number := until (.Values.clusterId | empty | ternary 3 0) }}
---
# A fixed IP address for each of the first three pods. Clients begin with these pods, and Sentinel
# names one of them as the master. A pod's own name would lead to its old address for as long as
# DNS caches keep that.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $number }}
  labels: {{- include "dkv.labels" $ | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $number }}
  ports:
    - {name: grpc, port: 7001, appProtocol: tls}
    - {name: client, port: 8001, appProtocol: tcp}
{{- end }}
---
# One address for Redis clients. It leads only to nodes that are ready, and all connections of a
# client's pod go to the same one.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-redis
  labels: {{- include "dkv.labels" . | nindent 4 }}
spec:
  selector: {app: {{ $name }}}
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400} # the most that Kubernetes allows
  ports:
    - {name: redis, port: 6379, targetPort: client, appProtocol: tcp}
