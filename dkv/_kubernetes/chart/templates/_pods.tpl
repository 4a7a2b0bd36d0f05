{{/* What the pods of nodes, of the backup and of jobs share. */}}

{{/* Istio's sidecar would end before the preStop hook, and keep a job from ending. */}}
{{- define "dkv.podLabels" -}}
{{- $labels := dict "sidecar.istio.io/inject" "false" }}
{{- mergeOverwrite $labels (.Values.podLabels | default dict) | toYaml }}
{{- end }}

{{- define "dkv.pod" -}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" }}
{{- $_ := set $security "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}{{/* it assigns ids */}}
{{- $_ := merge $security (dict "runAsUser" 7001 "fsGroup" 7001) }}
{{- end }}
{{- range $key, $value := .Values.podSecurityContext }}{{ $_ := set $security $key $value }}{{ end -}}
enableServiceLinks: false
securityContext: {{ toJson $security }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* For pods without a node. Rules about other pods could keep these from starting. */}}
{{- define "dkv.nodeAffinity" -}}
{{- pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{- end }}

{{/* For the nodes: the user's rules, and a machine for each pod. */}}
{{- define "dkv.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if .Values.antiAffinity }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $selector := dict "matchLabels" (dict "app" (include "dkv.name" .)) }}
{{- $own := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $rules $required (append (get $rules $required | default list) $own) }}
{{- $_ := set $affinity "podAntiAffinity" $rules }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{- define "dkv.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Further items of a container's `env`. */}}
{{- define "dkv.extraEnv" -}}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The volume with the certificate of an admin. */}}
{{- define "dkv.clientFiles" -}}
secretName: {{ include "dkv.secret" . | quote }}
defaultMode: 0440
items:
  {{- range list "authority.pem" "client.pem" "client.key" }}
  - {key: {{ . }}, path: {{ . }}}
  {{- end }}
{{- end }}
