# Prometheus alert rules for Evenkeel's own metrics. Load them together with etcd's rules.
# docs/monitoring.md explains how to respond to each alert.
groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelHealthFailing
        expr: increase(etcd_server_health_failures[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: A member keeps failing its health checks.
          description: "/health keeps failing on {{ $labels.instance }}. Run evenkeel top, which names the cause."

      - alert: EvenkeelAlarmActive
        expr: max without (instance, pod) (etcd_debugging_server_alarms) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: An alarm is active.
          description: "The alarm {{ $labels.alarm_type }} is active, so writes may fail. Run evenkeel top, which says what to do."

      - alert: EvenkeelAuditRecordsLost
        expr: increase(evenkeel_audit_records_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The audit log is incomplete.
          description: "{{ $labels.instance }} cannot write its audit log in time. Check the disk or the reader of --audit-log-path."

      - alert: EvenkeelClientLimitsInvalid
        expr: evenkeel_client_limits_invalid == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The file with the limits on clients has a mistake.
          description: "{{ $labels.instance }} keeps its previous limits, and would not start again. Its log names the line."

      - alert: EvenkeelMemberDamaged
        expr: evenkeel_damaged == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A member's data is corrupt and has not been repaired.
          description: "{{ $labels.instance }} cannot serve some or all of its data. Do not delete any files. Its logs say what is corrupt."

      - alert: EvenkeelMemberRepaired
        expr: increase(evenkeel_repairs_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A member has repaired corrupt data from its peers.
          description: "{{ $labels.instance }} is serving again. Check the disk and the memory of its machine."

      - alert: EvenkeelChecksUndecided
        expr: |
          sum without (check, result) (increase(evenkeel_corruption_checks_total{result="undecided", check!="start"}[10m])) > 0
          unless
          sum without (check, result) (increase(evenkeel_corruption_checks_total{result!="undecided"}[10m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member cannot verify that its data matches the other members' data.
          description: >-
            The corruption checks of {{ $labels.instance }} are inconclusive.
            Either too few members respond, or no majority has the same data.

      # etcdMembersDown also uses this counter, but on the right side of an `or`. While Prometheus can scrape all members,
      # the left side returns 0 and hides the counter.
      - alert: EvenkeelPeerUnreachable
        expr: rate(etcd_network_peer_sent_failures_total[2m]) > 0.01 and ignoring (To) evenkeel_data_format
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: A member cannot reach one of its peers.
          description: "{{ $labels.instance }} cannot send to {{ $labels.To }}. If that peer is running, check the network and the certificates."

      - alert: EvenkeelIncarnationMismatch
        expr: increase(evenkeel_incarnation_mismatches_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Two members have data from different bootstraps, restores or forced recoveries.
          description: >-
            {{ $labels.instance }} refuses a peer, which its log names. Decide which side has the data to keep.
            Stop the members of the other side, move their directories aside, and add or replace them.

      - alert: EvenkeelLinkRelayed
        expr: evenkeel_peer_relayed == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A member reaches one of its peers only through other members.
          description: >-
            The link from {{ $labels.instance }} to {{ $labels.To }} is broken, so the cluster depends on relaying.
            Run evenkeel util reachability, and repair the network.

      - alert: EvenkeelDiskFull
        expr: evenkeel_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member's disk is full.
          description: "Free disk space on {{ $labels.instance }}, but do not delete files in its data directory. No restart is needed."

      - alert: EvenkeelLogFull
        expr: evenkeel_log_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member has no space left for its WAL.
          description: "{{ $labels.instance }} cannot acknowledge writes. Enlarge its file system, because compaction no longer helps."

      # The long_reads limit is excluded, because reads that exceed it only wait in a queue.
      - alert: EvenkeelLimitNear
        expr: evenkeel_limit_used{limit!~"long_reads|.*_per_connection"} / evenkeel_limit > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member is near one of its limits.
          description: >-
            {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its {{ $labels.limit }} limit.
            Find the client that is responsible, or raise the limit.

      - alert: EvenkeelLimitReached
        expr: increase(evenkeel_limit_reached_total{limit!~"long_reads|.*_per_connection"}[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Clients keep hitting one of a member's limits.
          description: >-
            {{ $labels.instance }} has reached its {{ $labels.limit }} limit.
            Find the client that is responsible, or raise the limit.

      - alert: EvenkeelLoginsFailing
        expr: rate(evenkeel_auth_logins_failed_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Logins keep failing.
          description: "{{ $labels.instance }} rejects {{ $value | humanize }} logins per second. Look for a client with an old password."

      - alert: EvenkeelNoBackup
        expr: sum by (cluster, namespace, job) (increase(evenkeel_backups_sent_total[24h])) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: No backup was taken in the last day.
          description: "No member of {{ $labels.job }} has sent a complete snapshot. Check the job that runs etcdctl snapshot save."

      - alert: EvenkeelCertificateExpiring
        expr: evenkeel_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A certificate expires in less than 14 days.
          description: "Replace {{ $labels.file }} on {{ $labels.instance }}. The member reloads it without a restart."

      - alert: EvenkeelCertificateExpiring
        expr: evenkeel_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A certificate expires in less than 2 days, or has expired.
          description: "Replace {{ $labels.file }} on {{ $labels.instance }}. New connections fail once it has expired."
