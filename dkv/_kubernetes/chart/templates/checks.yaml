{{- $name := include "dkv.name" . }}
{{- /* The mistakes that values.schema.json cannot explain. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- $rule := "must begin with a letter, and have no dots and at most 52 bytes" }}
{{- fail (printf "the name %s %s: rename the release, or set fullnameOverride" $name $rule) }}
{{- end }}
{{- if has (int .Values.replicas) (list 1 2) }}
{{- fail "replicas must be 0, or at least 3: each key has three copies" }}
{{- end }}
{{- if not (or .Values.auth .Values.clientTLS) }}
{{- fail "auth=false needs clientTLS=true: without passwords, clients need certificates" }}
{{- end }}
{{- if hasKey (.Values.users | default dict) "client" }}
{{- fail "users.client is reserved for the pods' own certificate: choose another name" }}
{{- end }}
{{- if and (hasPrefix "/" .Values.backup.url) (not .Values.backup.claim) }}
{{- fail "a path in backup.url needs backup.claim, the volume to mount at /backups" }}
{{- end }}
{{- range list "app" "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{- if hasKey ($.Values.podLabels | default dict) . }}
{{- fail (printf "podLabels cannot set %s, because the chart does" .) }}
{{- end }}
{{- end }}
