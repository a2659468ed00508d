# Prometheus rules for what etcd does not have. Load them beside etcd's; docs/monitoring.md says what to do about each.
groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelMemberDamaged
        expr: evenkeel_damaged == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A member's data are damaged, and it has not repaired them.
          description: "{{ $labels.instance }} cannot serve some or all of its data. Delete nothing; its log says what is damaged."

      - alert: EvenkeelMemberRepaired
        expr: increase(evenkeel_repairs_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A member has replaced damaged data with those of the others.
          description: "{{ $labels.instance }} serves again. Check the disk and the memory of its machine."

      - alert: EvenkeelChecksUndecided
        expr: |
          sum without (check, result) (increase(evenkeel_corruption_checks_total{result="undecided", check!="start"}[10m])) > 0
          unless
          sum without (check, result) (increase(evenkeel_corruption_checks_total{result!="undecided"}[10m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member cannot tell whether its data are those of the others.
          description: "No check of {{ $labels.instance }} has a result: too few members answer, or no majority has the same data."

      # etcdMembersDown looks at this counter, too, but behind an `or` whose left side is 0 while all members are scraped.
      - alert: EvenkeelPeerUnreachable
        expr: rate(etcd_network_peer_sent_failures_total[2m]) > 0.01 and ignoring (To) evenkeel_data_format
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: A member does not reach another one.
          description: "{{ $labels.instance }} cannot send to {{ $labels.To }}. If that one runs, look at network and certificates."

      - alert: EvenkeelDiskFull
        expr: evenkeel_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member's disk is full.
          description: "Make room for {{ $labels.instance }}, but remove no file of its data directory. It needs no restart."

      - alert: EvenkeelLogFull
        expr: evenkeel_log_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member stores nothing more.
          description: "{{ $labels.instance }} counts for no write. Enlarge its file system: compacting helps no longer."

      # Long reads beyond their limit only wait for their turn.
      - alert: EvenkeelLimitNear
        expr: evenkeel_limit_used{limit!~"long_reads|.*_per_connection"} / evenkeel_limit > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member is near one of its limits.
          description: >-
            {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its limit of {{ $labels.limit }}.
            Find the client that takes so much, or raise the limit.

      - alert: EvenkeelLimitReached
        expr: increase(evenkeel_limit_reached_total{limit!~"long_reads|.*_per_connection"}[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A member keeps turning clients away.
          description: >-
            {{ $labels.instance }} is at its limit of {{ $labels.limit }}.
            Find the client that takes so much, or raise the limit.

      - alert: EvenkeelLoginsFailing
        expr: rate(evenkeel_auth_logins_failed_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Logins keep failing.
          description: "{{ $labels.instance }} refuses {{ $value | humanize }} logins a second. Look for a client with an old password."

      - alert: EvenkeelNoBackup
        expr: sum by (cluster, namespace, job) (increase(evenkeel_backups_sent_total[24h])) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: No backup was taken in the last day.
          description: "No member of {{ $labels.job }} has sent a whole backup. Look at the job that runs etcdctl snapshot save."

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
