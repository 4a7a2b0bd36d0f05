{{- define "dkv.labels" -}}
app.kubernetes.io/name: dkv
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "dkv.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end }}

{{/* The Secret's key for the password of this user. */}}
{{- define "dkv.passwordKey" -}}
{{ eq . "default" | ternary "password" (print "password-" .) }}
{{- end }}

{{/* The users that have passwords, as JSON. */}}
{{- define "dkv.users" -}}
{{- $users := deepCopy (.Values.users | default dict) }}
{{- if .Values.prometheus.enabled }}
{{- $_ := set $users "prometheus" (get $users "prometheus" | default dict) }}
{{- end }}
{{- .Values.auth | ternary $users dict | toJson }}
{{- end }}

{{/* The address of a pod that joins, with "{number}" in place of its number. */}}
{{- define "dkv.address" -}}
{{ .Release.Name }}-{number}.{{ .Release.Name }}.{{ .Release.Namespace }}.svc:7001
{{- end }}

{{/* The same for the first three pods, which have their own Services. A cluster that began without
     this chart keeps the names that are in its map and its certificates. */}}
{{- define "dkv.founderAddress" -}}
{{- $own := printf "%s-{number}.%s.svc:7001" .Release.Name .Release.Namespace }}
{{- .Values.clusterId | empty | ternary $own (include "dkv.address" .) }}
{{- end }}

{{/* What the pods of nodes and of the backup share. */}}
{{- define "dkv.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 7001
  fsGroup: 7001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "dkv.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
