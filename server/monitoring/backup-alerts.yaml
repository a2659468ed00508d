# Load these rules if you run evenkeel-backup, and scrape it in a job whose name contains "evenkeel-backup".
groups:
  - name: evenkeel-backup
    rules:
      - alert: EvenkeelArchiveStale
        expr: min by (cluster, namespace, job) (evenkeel_archive_age_seconds) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Recent writes cannot be restored.
          description: "The newest restorable point of {{ $labels.job }} is {{ $value | humanizeDuration }} old. Read the agent's log."

      - alert: EvenkeelArchiveAgentDown
        expr: max by (cluster, namespace, job) (up{job=~".*evenkeel-backup.*"}) == 0 or absent(up{job=~".*evenkeel-backup.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No backup agent is running.
          description: Prometheus cannot scrape evenkeel-backup, so new writes may not be archived. Start the agent.

      - alert: EvenkeelArchiveMixedEndpoints
        expr: evenkeel_archive_mixed_endpoints > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The backup agent may be archiving the wrong cluster.
          description: "The endpoints of {{ $labels.job }} belong to different clusters. Check --endpoints and the members' data directories."

      - alert: EvenkeelArchiveHasUnrelatedTimeline
        expr: evenkeel_archive_unrelated_timelines > 0
        labels: {severity: critical}
        annotations:
          summary: The cluster does not continue the history in the archive.
          description: "The cluster of {{ $labels.job }} may have lost its data. The agent's log names the timeline to restore or to expire."

      - alert: EvenkeelArchiveLosesObjects
        expr: increase(evenkeel_archive_losses_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Objects have disappeared from the archive.
          description: "Earlier points of {{ $labels.job }} may be lost. Run evenkeel-backup verify, and find what deletes them."

      - alert: EvenkeelArchiveHasGap
        expr: increase(evenkeel_archive_gaps_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The backup agent has missed changes.
          description: "Some points of {{ $labels.job }} cannot be restored. evenkeel-backup list shows which."

      - alert: EvenkeelArchiveKeepsFailing
        expr: increase(evenkeel_archive_failures_total[10m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The backup agent has had failures for an hour.
          description: "{{ $labels.job }} may be unable to store snapshots or to delete expired objects. Read the agent's log."
