{{- $name := include "dkv.name" . }}
{{- /* All pods read the same settings, so one mistake would break every pod that restarts. If this
       job fails, Helm changes nothing. */}}
{{- with .Values.settings }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  labels: {{- include "dkv.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback # a refused upgrade is a revision too
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240 # for an image that cannot be pulled
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "dkv.podLabels" $ | nindent 8 }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec:
      {{- include "dkv.pod" $ | nindent 6 }}
      affinity: {{ include "dkv.nodeAffinity" $ }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: settings
          {{- include "dkv.container" $ | nindent 10 }}
          command: [sh, -c, printenv SETTINGS | dkv-node --check]
          env:
            - {name: SETTINGS, value: {{ toYaml . | quote }}}
            - {name: DKV_NODE_SETTINGS, value: /dev/stdin}
            - {name: DKV_NODE_ID, value: {{ $name }}}
            - {name: DKV_NODE_JOIN, value: "localhost:7001"} # required, but never contacted
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {{ dig "limits" dict ($.Values.resources | default dict) | toJson }}
          volumeMounts: [{name: data, mountPath: /var/lib/dkv}]
      volumes: [{name: data, emptyDir: {}}]
{{- end }}
