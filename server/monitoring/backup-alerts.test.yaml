# Unit tests for `promtool test rules`, which scripts/alert-test runs.
rule_files: [backup-alerts.yaml]
tests:
  - name: One working agent is enough.
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel-backup", instance="a"}', values: 1x10}
      - {series: 'up{job="evenkeel-backup", instance="b"}', values: 0x10}
      - {series: 'evenkeel_archive_age_seconds{job="evenkeel-backup", instance="a"}', values: 10x10}
      - {series: 'evenkeel_archive_age_seconds{job="evenkeel-backup", instance="c"}', values: 900x10}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: Each alert fires, and clears again.
    interval: 1m
    input_series:
      - {series: 'evenkeel_archive_age_seconds{job="evenkeel-backup"}', values: 90 150 Inf Inf Inf Inf Inf 1x100}
      - {series: 'up{job="evenkeel-backup"}', values: 1x9 0x9 1x100}
      - {series: 'evenkeel_archive_losses_total{job="evenkeel-backup"}', values: 0x24 1x100}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="EvenkeelArchiveStale"}', value: 1}]
      - {expr: *firing, eval_time: 18m, exp_samples: [{labels: '{alertname="EvenkeelArchiveAgentDown"}', value: 1}]}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="EvenkeelArchiveLosesObjects"}', value: 1}]}
      - {expr: ALERTS, eval_time: 100m, exp_samples: []}

  - name: A gap counts at once, and failures only if they last.
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel-backup"}', values: 1x100}
      - {series: 'evenkeel_archive_gaps_total{job="evenkeel-backup"}', values: 0 1x100}
      - {series: 'evenkeel_archive_failures_total{job="evenkeel-backup"}', values: 0+1x100}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="EvenkeelArchiveHasGap"}', value: 1}]}
      - {expr: *firing, eval_time: 90m, exp_samples: [{labels: '{alertname="EvenkeelArchiveKeepsFailing"}', value: 1}]}

  - name: A missing scrape job counts as no agent.
    interval: 1m
    promql_expr_test:
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="EvenkeelArchiveAgentDown"}', value: 1}]}

  - name: Mixed endpoints count if they last.
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel-backup"}', values: 1x20}
      - {series: 'evenkeel_archive_mixed_endpoints{job="evenkeel-backup"}', values: 1 0x8 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="EvenkeelArchiveMixedEndpoints"}', value: 1}]}

  - name: An unrelated timeline counts at once.
    interval: 1m
    input_series:
      - {series: 'up{job="evenkeel-backup"}', values: 1x20}
      - {series: 'evenkeel_archive_unrelated_timelines{job="evenkeel-backup"}', values: 0x4 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="EvenkeelArchiveHasUnrelatedTimeline"}', value: 1}]}
