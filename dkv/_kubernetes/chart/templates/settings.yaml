{{- $name := include "dkv.name" . }}
{{- $files := "/run/secrets/dkv/" }}
{{- $settings := deepCopy .Values.settings }}
{{- $_ := merge $settings (dict "listen" dict) }}
{{- $_ := set $settings.listen "plain_tls" .Values.clientTLS }}

{{- $own := .Values.existingSecret | empty | ternary "client" "${DKV_NODE_ID}" }}
{{- $tls := dict "certificate" (print $files $own ".pem") "key" (print $files $own ".key") }}
{{- $_ := set $settings "tls" (set $tls "authority" (print $files "authority.pem")) }}

{{- if .Values.auth }}
{{- $users := include "dkv.users" . | fromJson }}
{{- range $name, $user := $users }}
{{- $_ := set $user "password_file" (print $files (include "dkv.passwordKey" $name)) }}
{{- end }}
{{- $admin := dict "read" (list "") "write" (list "") "databases" "all" "admin" true }}
{{- $_ := set $settings "users" (set $users "client" (set $admin "scripts" true)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-settings
  labels: {{- include "dkv.labels" . | nindent 4 }}
data:
  settings.yaml: | {{- toYaml $settings | nindent 4 }}
