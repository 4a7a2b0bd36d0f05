{{- $name := include "dkv.name" . }}
{{- $backup := .Values.backup }}
{{- if $backup.url }}
{{- $seeds := list }}
{{- range until 3 }}
{{- $seeds = include "dkv.founderAddress" $ | replace "{number}" (toString .) | append $seeds }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels: {{- include "dkv.labels" . | nindent 4 }}
spec:
  replicas: {{ min 1 .Values.replicas }}
  strategy: {type: Recreate} # an archive has one writer
  selector:
    matchLabels: {app: {{ $name }}-backup}
  template:
    metadata:
      labels:
        app: {{ $name }}-backup
        {{- include "dkv.labels" . | nindent 8 }}
        {{- include "dkv.podLabels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "dkv.pod" . | nindent 6 }}
      affinity: {{ include "dkv.nodeAffinity" . }}
      {{- with $backup.serviceAccount }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      # A backup fails if the cluster is down at its start, and so would `helm install --wait`.
      initContainers:
        - name: wait
          {{- include "dkv.container" . | nindent 10 }}
          {{- $scheme := .Values.clientTLS | ternary "https" "http" }}
          command:
            - sh
            - -c
            - trap exit TERM; until curl --fail --insecure -sS -m 5 "$0"; do sleep 2; done
            - {{ $scheme }}://{{ $name }}-redis:6379/ready
          resources: {{ toJson $backup.resources }}
      containers:
        - name: backup
          {{- include "dkv.container" . | nindent 10 }}
          command: [dkv, backup, run, {{ quote $backup.url }}]
          args: {{ toStrings $backup.options | toJson }}
          env:
            - {name: DKV_CONNECT, value: {{ join "," $seeds | quote }}}
            - {name: DKV_TLS, value: /run/secrets/dkv}
            - {name: HOME, value: /var/tmp}
            - {name: TMPDIR, value: /var/tmp}
            {{- include "dkv.extraEnv" . | nindent 12 }}
          {{- with $backup.secret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          resources: {{ toJson $backup.resources }}
          volumeMounts:
            - {name: tls, mountPath: /run/secrets/dkv, readOnly: true}
            - {name: temporary, mountPath: /var/tmp}
            {{- if $backup.claim }}
            - {name: archive, mountPath: /backups}
            {{- end }}
      volumes:
        - {name: temporary, emptyDir: {}}
        - name: tls
          secret: {{- include "dkv.clientFiles" . | nindent 12 }}
        {{- with $backup.claim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
{{- end }}
