{{- if not .Values.existingSecret }}
{{- $name := .Release.Name }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}

{{- /* The CA, the key and the passwords stay. Each upgrade renews the certificate. */}}
{{- $ca := dict }}
{{- if hasKey $data "authority.key" }}
{{- $ca = buildCustomCert (get $data "authority.pem") (get $data "authority.key") }}
{{- else }}
{{- $ca = genCAWithKey (print "dkv " $name) 3650 (genPrivateKey "ecdsa") }}
{{- end }}
{{- $key := get $data "client.key" | b64dec | default (genPrivateKey "ecdsa") }}

{{- /* One certificate serves all pods, so that scaling needs no new one. It has the id of every
       possible node, and "dkv-node", which dkv's clients accept at any address. */}}
{{- $hosts := list "dkv-node" "localhost" }}
{{- range until 100 }}{{ $hosts = append $hosts (printf "%s-%d" $name .) }}{{ end }}
{{- $inNamespace := print "." .Release.Namespace }}
{{- $inCluster := print $inNamespace ".svc" }}
{{- range $domain := list "" $inNamespace $inCluster (print $inCluster "." .Values.clusterDomain) }}
{{- $hosts = append $hosts (print "*." $name $domain) }}
{{- range list "-redis" "-0" "-1" "-2" }}{{ $hosts = append $hosts (print $name . $domain) }}{{ end }}
{{- end }}
{{- $shared := genSignedCertWithKey "client" (list "127.0.0.1") (uniq $hosts) 1825 $ca $key }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "dkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep # like the volumes
data:
  authority.pem: {{ get $data "authority.pem" | default (b64enc $ca.Cert) }}
  authority.key: {{ b64enc $ca.Key }}
  client.pem: {{ b64enc $shared.Cert }}
  client.key: {{ b64enc $key }}
  {{- range $user, $_ := include "dkv.users" . | fromJson }}
  {{- $entry := include "dkv.passwordKey" $user }}
  {{ $entry }}: {{ get $data $entry | default (randAlphaNum 32 | b64enc) }}
  {{- end }}
{{- end }}
