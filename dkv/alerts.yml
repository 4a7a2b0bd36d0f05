# Alert rules for dkv. Name this file under `rule_files` in the configuration of Prometheus.
# The first rule expects that the job which reads the nodes is called "dkv".
groups:
  - name: dkv
    rules:
      # ---- nodes ----
      - alert: DkvNodeDown
        expr: up{job="dkv"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The node at {{ $labels.instance }} does not answer"
          description: Puts at level all fail for its keys. Start or replace the node.
      - alert: DkvNodeUnreachable
        expr: dkv_unreachable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} cannot reach other nodes"
          description: dkv status names them. If they run, check the network.
      - alert: DkvNodeNotInSync
        expr: dkv_in_sync == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} may lack confirmed values"
          description: It needs all other replicas to get them. dkv status says which are missing.
      - alert: DkvClockOff
        expr: dkv_clock_off == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.node }} is wrong"
          description: Check NTP on its machine.
      - alert: DkvCertificateExpires
        expr: (dkv_certificate_expires_seconds > 0) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.node }}, or its CA, expires within 30 days"
          description: New connections will fail. dkv doctor names the date, and how to renew it.
      - alert: DkvDeletionsNotForgotten
        expr: max by (cluster) (dkv_deletions_delay_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "Deleted keys of {{ $labels.cluster }} keep their memory and disk space"
          description: dkv status names the node for which they wait. Start, replace or remove it.

      # ---- the index and the disk ----
      - alert: DkvIndexFills
        expr: dkv_index_used_bytes / dkv_index_limit_bytes >= 0.8 unless dkv_index_full == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The index of {{ $labels.node }} is {{ $value | humanizePercentage }} full"
          description: Raise limits.index_memory, add nodes, or delete keys and wait some minutes.
      - alert: DkvIndexFull
        expr: dkv_index_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The index of {{ $labels.node }} is full, so it refuses new keys"
          description: Raise limits.index_memory, add nodes, or delete keys and wait some minutes.
      - alert: DkvDiskFills
        expr: dkv_disk_used_bytes / (dkv_disk_limit_bytes > 0) >= 0.8 unless dkv_full == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node }} is {{ $value | humanizePercentage }} full"
          description: Delete keys, free space on the disk, or add nodes.
      - alert: DkvDiskFull
        expr: dkv_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} is full, so it refuses new values"
          description: Delete keys, free space on the disk, or add nodes.
      - alert: DkvDiskHangs
        expr: dkv_disk_hangs == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} hangs"
          description: The node cannot write. Check the disk.
      - alert: DkvDiskDamaged
        # With damage that a node finds at its start, the counter begins above 0: no increase.
        expr: |
          increase(dkv_damaged_records_total[1h]) > 0
          or (dkv_damaged_records_total > 0 and dkv_uptime_seconds < 3600)
          or (dkv_damaged_records_total > 0 unless count_over_time(dkv_damaged_records_total[1h] offset 1h))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has found damaged records"
          description: It fetches them from other replicas. Check the disk.

      # ---- backups ----
      - alert: DkvBackupLate
        # A node that is cut off misses reports, so all nodes that know of a backup must agree.
        expr: min by (cluster) (dkv_backup_late and dkv_backup_age_seconds > 0) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A backup of {{ $labels.cluster }} lags, or has died"
          description: dkv doctor names the archive. Read the log of its backup process.

      # ---- refused requests ----
      - alert: DkvRequestsRefused
        expr: |
          label_replace(rate(dkv_refused_no_memory_total[2m]), "cause", "no_memory", "", "") > 0
          or label_replace(rate(dkv_refused_no_space_total[2m]), "cause", "no_space", "", "") > 0
          or label_replace(rate(dkv_refused_busy_total[2m]), "cause", "busy", "", "") > 0
          or label_replace(rate(dkv_refused_connections_total[2m]), "cause", "connections", "", "") > 0
          or label_replace(rate(dkv_refused_unavailable_total[2m]), "cause", "unavailable", "", "") > 0
          or label_replace(rate(dkv_refused_deadline_total[2m]), "cause", "deadline", "", "") > 0
          or label_replace(rate(dkv_refused_damage_total[2m]), "cause", "damage", "", "") > 0
          or label_replace(rate(dkv_refused_clock_total[2m]), "cause", "clock", "", "") > 0
          or label_replace(rate(dkv_refused_feature_level_total[2m]), "cause", "feature_level", "", "") > 0
          or label_replace(rate(dkv_refused_permission_total[2m]), "cause", "permission", "", "") > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps refusing requests: {{ $labels.cause }}"
          description: dkv status and the log of the node show the latest error.
