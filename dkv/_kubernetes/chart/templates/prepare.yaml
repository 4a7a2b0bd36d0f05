{{- /* The job of dkv/_kubernetes/preparing.py, and an account that exists only while it runs. */}}
{{- $name := include "dkv.name" . }}
{{- $task := dict "name" $name "replicas" (int .Values.replicas) }}
{{- if not (or .Values.fullnameOverride (eq $name .Release.Name)) }}
{{- $_ := set $task "formerName" .Release.Name }}
{{- end }}
{{- if not .Values.existingSecret }}
{{- $passwords := list }}
{{- range $user, $_ := include "dkv.users" . | fromJson }}
{{- $passwords = include "dkv.passwordKey" $user | append $passwords }}
{{- end }}
{{- /* The Secret was part of the release in 0.6.0, so Helm and Argo CD might delete it. Argo CD
       would also call the application out of sync for as long as the Secret exists. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" }}
{{- $_ := set $keep "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
{{- $metadata := dict "labels" (include "dkv.labels" . | fromYaml) "annotations" $keep }}
{{- $hosts := include "dkv.hosts" . | fromJsonArray }}
{{- $_ := set $task "secret" (dict "metadata" $metadata "hosts" $hosts "passwords" $passwords) }}
{{- end }}

{{- define "dkv.prepareMetadata" -}}
name: {{ include "dkv.name" . }}-prepare
labels: {{- include "dkv.labels" . | nindent 2 }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "dkv.prepareMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "dkv.prepareMetadata" . | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: {{ list $name $task.formerName | compact | toJson }}
    verbs: [get]
  {{- if $task.secret }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create] # Kubernetes cannot limit this to one name
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "dkv.prepareMetadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-prepare}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-prepare, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "dkv.prepareMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "1" # after its account, and after the check of the settings
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240 # for an image that cannot be pulled
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "dkv.podLabels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "dkv.pod" . | nindent 6 }}
      affinity: {{ include "dkv.nodeAffinity" . }}
      serviceAccountName: {{ $name }}-prepare
      restartPolicy: Never
      containers:
        - name: prepare
          {{- include "dkv.container" . | nindent 10 }}
          command: [/opt/dkv/bin/python, -m, dkv._kubernetes, prepare]
          env:
            - {name: DKV_POD_TASK, value: {{ toJson $task | quote }}}
            - {name: DKV_NODE_NODES, value: {{ include "dkv.founders" . | quote }}}
            - {name: DKV_TLS, value: /run/secrets/dkv}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {{ dig "limits" dict (.Values.resources | default dict) | toJson }}
          volumeMounts:
            - {name: tls, mountPath: /run/secrets/dkv, readOnly: true}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - {name: temporary, emptyDir: {medium: Memory}} # for private keys
        - name: tls
          secret:
            {{- include "dkv.clientFiles" . | nindent 12 }}
            optional: true # a new release has none yet
