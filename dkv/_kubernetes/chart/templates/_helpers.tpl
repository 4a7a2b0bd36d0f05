{{/* `helm upgrade --reuse-values` leaves out values that the previous chart did not have, so the
     templates must work without those that came after 0.6.0. */}}

{{/* The name of the StatefulSet, with which all other names begin. As a dependency, the chart leaves
     the name of the release to its parent, unless it has that name already, as in 0.6.0. */}}
{{- define "dkv.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name }}
{{- if not (or .Values.fullnameOverride .Chart.IsRoot) }}
{{- $found := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if ne (dig "metadata" "labels" "app.kubernetes.io/name" "" $found) "dkv" }}
{{- $name = print $name "-" (lower .Chart.Name) }}
{{- end }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "dkv.labels" -}}
app.kubernetes.io/name: dkv
app.kubernetes.io/instance: {{ include "dkv.name" . }}
{{- end }}

{{- define "dkv.secret" -}}
{{ .Values.existingSecret | default (include "dkv.name" .) }}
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
{{ include "dkv.name" . }}-{number}.{{ include "dkv.name" . }}.{{ .Release.Namespace }}.svc:7001
{{- end }}

{{/* The same for the first three pods, which have their own Services. A cluster that began without
     this chart keeps the names that are in its map and its certificates. */}}
{{- define "dkv.founderAddress" -}}
{{- $own := printf "%s-{number}.%s.svc:7001" (include "dkv.name" .) .Release.Namespace }}
{{- .Values.clusterId | empty | ternary $own (include "dkv.address" .) }}
{{- end }}

{{/* The value of DKV_NODE_NODES. Other pods join these three. */}}
{{- define "dkv.founders" -}}
{{- $founders := list }}
{{- range until 3 }}
{{- $address := include "dkv.founderAddress" $ | replace "{number}" (toString .) }}
{{- $founders = printf "%s-%d=%s" (include "dkv.name" $) . $address | append $founders }}
{{- end }}
{{- join " " $founders }}
{{- end }}

{{/* The names in the generated certificate, as JSON. One certificate serves all pods, so that
     scaling needs no new one. It has the id of every possible node. */}}
{{- define "dkv.hosts" -}}
{{- $name := include "dkv.name" . }}
{{- $hosts := list "localhost" "127.0.0.1" }}
{{- range until 100 }}{{ $hosts = append $hosts (printf "%s-%d" $name .) }}{{ end }}
{{- $inNamespace := print "." .Release.Namespace }}
{{- $inCluster := print $inNamespace ".svc" }}
{{- range $domain := list "" $inNamespace $inCluster (print $inCluster "." .Values.clusterDomain) }}
{{- $hosts = append $hosts (print "*." $name $domain) }}
{{- range list "-redis" "-0" "-1" "-2" }}{{ $hosts = append $hosts (print $name . $domain) }}{{ end }}
{{- end }}
{{- uniq $hosts | toJson }}
{{- end }}
