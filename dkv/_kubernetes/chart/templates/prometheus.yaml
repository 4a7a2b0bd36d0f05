{{- if .Values.prometheus.enabled }}
{{- $name := .Release.Name }}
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
spec: {{- $rules | replace "by (cluster)" "by (cluster, namespace)" | nindent 2 }}
{{- end }}
