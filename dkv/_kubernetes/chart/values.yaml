# The values of dkv's chart. docs/kubernetes.md in dkv's manual explains how to use them.

# The name of the StatefulSet, with which all other names begin. By default that of the release, or
# RELEASE-dkv if this chart is a dependency. Another name means another, empty cluster.
fullnameOverride: ""

# The image that you have built from node/Containerfile, in the same version as this chart.
image: dkv-node
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# 3 to 100 pods, best in steps of three. 0 stops the cluster and keeps its data.
replicas: 3

# The index gets half of the memory limit: 2Gi is enough for about 25 million keys on a node.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Each pod's volume. Kubernetes does not let an upgrade change these.
storage: 10Gi
storageClass: ""

# false lets pods share a machine, as on a laptop. Several copies of a key can then fail together.
antiAffinity: true
nodeSelector: {}
tolerations: []
# In addition to antiAffinity. The backup and Helm's jobs get only the part nodeAffinity.
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# Overrides single fields. The user and the group are 7001, except on OpenShift, which assigns them.
podSecurityContext: {}
# More variables for the nodes and the backup, such as [{name: TZ, value: UTC}].
extraEnv: []

# How long a deleted pod may keep serving, for example while its keys move to other pods.
terminationGracePeriodSeconds: 3600

# The time between the start of one pod and the restart of the next, and that a new pod waits before
# it joins. It must exceed the time for which the cluster's DNS caches an answer, or clients may
# lose a whole team during a rollout, or after scaling up.
restartPauseSeconds: 35

# true: Redis clients see one server. false: they see a Redis Cluster.
standalone: true

# Whether Redis clients use TLS. Nodes and dkv's own clients always do.
clientTLS: false

# false: there are no users, and every client needs a certificate. This requires clientTLS.
auth: true

# The users and their permissions. The Secret has a password for each: the key "password" for the
# user "default", and "password-NAME" for the others.
users:
  default: {read: [""], write: [""], databases: all, scripts: true}

# Your own Secret instead of a generated one: authority.pem, client.pem and client.key, a
# certificate and a key for each pod (NAME-0.pem, NAME-0.key and so on), and the passwords.
existingSecret: ""

# The last part of the Services' full names, for the generated certificate.
clusterDomain: cluster.local

# More of the node's configuration: limits, timing, durability and listen.plain_*.
settings: {}

# Only for a cluster that began without this chart: its id, and whether it began with teams.
clusterId: ""
teams: true

backup:
  # Turns continuous backups on: s3://BUCKET/PATH, or a path below /backups.
  url: ""
  # Options of `dkv backup run`, such as [--keep, 30d] or [--no-caches].
  options: []
  # For S3: a Secret with variables such as AWS_ACCESS_KEY_ID, or an account with an IAM role.
  secret: ""
  serviceAccount: ""
  # For a path: the PersistentVolumeClaim to mount at /backups.
  claim: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

prometheus:
  # Adds a ServiceMonitor and dkv's alerts for the Prometheus Operator.
  enabled: false
  # The labels by which your Prometheus selects both.
  labels: {}
