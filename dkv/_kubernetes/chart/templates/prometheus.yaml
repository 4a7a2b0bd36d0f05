{{- if .Values.prometheus.enabled }}
{{- $name := include "dkv.name" . }}
{{- $secret := include "dkv.secret" . | quote }}
{{- $labels := merge (include "dkv.labels" . | fromYaml) .Values.prometheus.labels }}
{{- if .Values.auth }}
# The operator reads even the name of a user from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-prometheus
  labels: {{- include "dkv.labels" . | nindent 4 }}
data:
  user: {{ b64enc "prometheus" }}
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels:
      {{- include "dkv.labels" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: client
      relabelings:
        - {action: replace, targetLabel: job, replacement: dkv}
        - {action: replace, targetLabel: instance, sourceLabels: [pod]} # IP addresses change
      {{- if .Values.auth }}
      basicAuth:
        username: {name: {{ $name }}-prometheus, key: user}
        password: {name: {{ $secret }}, key: password-prometheus}
      {{- end }}
      {{- if .Values.clientTLS }}
      scheme: https
      tlsConfig:
        serverName: dkv-node # every node's certificate has this name
        ca: {secret: {name: {{ $secret }}, key: authority.pem}}
        {{- if not .Values.auth }}
        cert: {secret: {name: {{ $secret }}, key: client.pem}}
        keySecret: {name: {{ $secret }}, key: client.key}
        {{- end }}
      {{- end }}
---
{{- /* The rules of `dkv alerts`, limited to this release so that two releases don't mix. */}}
{{- $own := printf "namespace=%q,service=%q" .Release.Namespace $name }}
{{- $rules := .Files.Get "alerts.yml" | replace "job=\"dkv\"" $own }}
{{- $rules = regexReplaceAll "\\bdkv_\\w+" $rules (printf "${0}{%s}" $own) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec: {{- $rules | replace "by (cluster)" "by (cluster, namespace)" | trim | nindent 2 }}
    {{- /* The first two metrics come from kube-state-metrics. Keys that have begun to move get half
           of the time after which Kubernetes kills their pods. */}}
    {{- $set := printf "{namespace=%q,statefulset=%q}" .Release.Namespace $name }}
    {{- $grace := int .Values.terminationGracePeriodSeconds }}
    - name: dkv-kubernetes
      rules:
        - alert: DkvScaleDownBlocked
          expr: |
            kube_statefulset_status_replicas{{ $set }}
            > (kube_statefulset_replicas{{ $set }} > 0)
            unless on () changes(dkv_epoch{{ printf "{%s}" $own }}[{{ div $grace 2 }}s]) > 0
          for: {{ div $grace 12 }}s
          labels: {severity: critical}
          annotations:
            summary: The surplus pods of {{ $name }} cannot hand over their keys
            description: >-
              Scale up again, or Kubernetes will kill them {{ $grace }} seconds after the scale-down.
              kubectl describe statefulset {{ $name }} shows the cause.
{{- end }}
