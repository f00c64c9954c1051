# Unit tests for the alert rules. Run them with `promtool test rules docs/prometheus/alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      # Instance a is the leader and reports n3 as down. Instance b lags and still reports n3 as up.
      - {series: 'croncord_is_leader{job="c", instance="a"}', values: 1x20}
      - {series: 'croncord_is_leader{job="c", instance="b"}', values: 0x20}
      - {series: 'croncord_has_leader{job="c", instance="a"}', values: 1x20}
      - {series: 'croncord_has_leader{job="c", instance="b"}', values: 0x20}
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x20}
      - {series: 'croncord_node_up{job="c", instance="a", name="n3"}', values: 0x20}
      - {series: 'croncord_node_up{job="c", instance="b", name="n3"}', values: 1x20}
      - {series: 'croncord_voters{job="c", instance="a"}', values: 3x20}
      - {series: 'croncord_voters_spare{job="c", instance="a"}', values: 0x20}
      - {series: 'croncord_node_disk_free_bytes{job="c", instance="a", name="n1"}', values: 5x20}
      - {series: 'croncord_node_disk_size_bytes{job="c", instance="a", name="n1"}', values: 100x20}
      - {series: 'croncord_node_clock_offset_seconds{job="c", instance="a", name="n2"}', values: -0.8x20}
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="missed"}', values: 0x10 1x10}
      - {series: 'croncord_runs_ended_total{job="c", instance="b", state="missed"}', values: 0x10 1x10}
      - {series: 'croncord_job_consecutive_failures{job="c", instance="a", job_name="x"}', values: 3x20}
      - {series: 'croncord_job_problems{job="c", job_name="x", kind="failure", acknowledged="false", state="failed"}', values: 1x20}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", instance="a", job_name="backup"}', values: -93500x20}
      - {series: 'croncord_job_paused{job="c", instance="a", job_name="backup"}', values: 0x20}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", instance="a", job_name="backup-old"}', values: -99999x20}
      - {series: 'croncord_job_paused{job="c", instance="a", job_name="backup-old"}', values: 1x20}
    alert_rule_test:
      - {alertname: CronCordNoLeader, eval_time: 15m, exp_alerts: []}
      - {alertname: CronCordNotScraped, eval_time: 15m, exp_alerts: []}
      - alertname: CronCordNodeDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, name: n3, kind: nodes}
            exp_annotations: {summary: Node n3 is unreachable from the leader}
      - alertname: CronCordOneLossAway
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations: {summary: CronCord will lose quorum if one more voter fails}
      - alertname: CronCordDiskFilling
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, name: n1, kind: disk}
            exp_annotations: {summary: The disk of n1 has 5% free space left}
      - alertname: CronCordClockOff
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, name: n2, kind: clock_skew}
            exp_annotations: {summary: The clock of n2 is 0.8 s off from the leader's clock}
      - {alertname: CronCordTickMissed, eval_time: 10m, exp_alerts: []}
      - alertname: CronCordTickMissed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c}
            exp_annotations: {summary: Scheduled runs were missed because they could not start in time}
      - alertname: CronCordJobFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: x}
            exp_annotations: {summary: Job x failed 3 times in a row}
      - alertname: CronCordNoSuccess
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: backup}
            exp_annotations: {summary: Job backup last succeeded 1d 2h 13m 20s ago}

  # Events that a node counted before its first scrape. All nodes of cluster c were down for a few minutes,
  # and those of cluster d for longer. After the restart, their counters have the same values as before.
  # Cluster e stayed up, and only Prometheus was down.
  - interval: 1m
    input_series:
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="missed"}', values: 1x10 _x4 1x20}
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="lost"}', values: 1x10 _x4 1x20}
      - {series: 'process_start_time_seconds{job="c", instance="a"}', values: -90000x10 _x4 880x20}
      - {series: 'croncord_runs_ended_total{job="d", instance="a", state="missed"}', values: 5x2 _x12 5x20}
      - {series: 'croncord_output_dropped_bytes_total{job="d", instance="a"}', values: 9x2 _x12 9x20}
      - {series: 'process_start_time_seconds{job="d", instance="a"}', values: -90000x2 _x12 880x20}
      - {series: 'croncord_runs_ended_total{job="e", instance="a", state="missed"}', values: 5x2 _x12 5x20}
      - {series: 'process_start_time_seconds{job="e", instance="a"}', values: -90000x2 _x12 -90000x20}
    alert_rule_test:
      - alertname: CronCordTickMissed
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: c}
            exp_annotations: {summary: Scheduled runs were missed because they could not start in time}
          - exp_labels: {severity: warning, job: d}
            exp_annotations: {summary: Scheduled runs were missed because they could not start in time}
      - alertname: CronCordRunLost
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: c}
            exp_annotations: {summary: Runs were lost because their node became unreachable; check their results}
      - alertname: CronCordOutputDropped
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: d, instance: a, kind: disk}
            exp_annotations: {summary: a dropped run logs because it ran out of space for them}
      - {alertname: CronCordTickMissed, eval_time: 30m, exp_alerts: []}
      - {alertname: CronCordRunLost, eval_time: 30m, exp_alerts: []}

  # The cluster begins to delay runs.
  - interval: 1m
    input_series:
      - {series: 'croncord_problems{job="c", kind="delay", acknowledged="false"}', values: 0x9 1x10}
    alert_rule_test:
      - {alertname: CronCordDelayingRuns, eval_time: 5m, exp_alerts: []}
      - alertname: CronCordDelayingRuns
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, kind: delay}
            exp_annotations: {summary: The cluster has repeatedly delayed or skipped scheduled runs}
      - {alertname: CronCordProblem, eval_time: 15m, exp_alerts: []}

  # One of two clusters is unreachable.
  - interval: 1m
    input_series:
      - {series: 'up{job="c", instance="a"}', values: 1x5 0x20}
      - {series: 'up{job="c", instance="b"}', values: 1x2 0x23}
      - {series: 'up{job="d", instance="a"}', values: 1x25}
      - {series: 'up{job="other", instance="a"}', values: 0x25}
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x5 stale}
      - {series: 'croncord_info{job="d", instance="a"}', values: 1x25}
    alert_rule_test:
      - {alertname: CronCordNotScraped, eval_time: 5m, exp_alerts: []}
      - alertname: CronCordNotScraped
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: c}
            exp_annotations: {summary: Prometheus cannot scrape any CronCord node}

  # Deleted logs raise nothing; lost logs and a stalled leader do.
  - interval: 1m
    input_series:
      - {series: 'croncord_output_given_up{job="c", instance="a", reason="deleted"}', values: 0x4 9x30}
      - {series: 'croncord_output_given_up{job="c", instance="a", reason="lost"}', values: 0x19 2x15}
      - {series: 'croncord_leader_stall_transfers_total{job="c", instance="a"}', values: 0x19 1x15}
    alert_rule_test:
      - {alertname: CronCordLogsLost, eval_time: 19m, exp_alerts: []}
      - {alertname: CronCordLeaderStalled, eval_time: 19m, exp_alerts: []}
      - alertname: CronCordLogsLost
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, reason: lost, kind: logs}
            exp_annotations: {summary: a found that no node has the logs of 2 runs}
      - alertname: CronCordLeaderStalled
        eval_time: 32m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations: {summary: a gave up leadership because its event loop stalled}

  # Jobs beyond the 1,000 oldest have a series only while its value is not 0.
  - interval: 1m
    input_series:
      - {series: 'croncord_job_consecutive_failures{job="c", job_name="new"}', values: _x10 3x5 stale}
      - {series: 'croncord_job_problems{job="c", job_name="new", kind="failure", acknowledged="false", state="failed"}', values: _x10 1x1600}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", job_name="backup-a"}', values: 0x1620}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", job_name="backup-b"}', values: 0x1620}
      - {series: 'croncord_job_paused{job="c", job_name="backup-b"}', values: _x10 1x1610}
    alert_rule_test:
      - alertname: CronCordJobFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: new}
            exp_annotations: {summary: Job new failed 3 times in a row}
      - {alertname: CronCordJobFailing, eval_time: 16m, exp_alerts: []}
      - alertname: CronCordOpenFailures
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: new}
            exp_annotations: {summary: Job new has had open failures for 15 minutes}
      - alertname: CronCordNoSuccess
        eval_time: 27h
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: backup-a}
            exp_annotations: {summary: Job backup-a last succeeded 1d 3h 0m 0s ago}

  # Each job has one alert, whatever else follows from its fault.
  - interval: 1m
    input_series:
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_is_leader{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="failure", acknowledged="false"}', values: 5x60}
      - {series: 'croncord_problems{job="c", kind="late", acknowledged="false"}', values: 2x60}
      - {series: 'croncord_problems{job="c", kind="auto_pause", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="no_node", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="backup", kind="failure", acknowledged="false", state="failed"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="backup", kind="late", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_job_consecutive_failures{job="c", job_name="backup"}', values: 1x29 3x30}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", job_name="backup"}', values: -99999x60}
      - {series: 'croncord_job_problems{job="c", job_name="paused", kind="failure", acknowledged="false", state="lost"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="paused", kind="auto_pause", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_job_consecutive_failures{job="c", job_name="paused"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="lost", kind="failure", acknowledged="false", state="lost"}', values: 1x60}
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="lost"}', values: 0 2x59}
      - {series: 'croncord_job_problems{job="c", job_name="missed", kind="failure", acknowledged="false", state="missed"}', values: 1x60}
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="missed"}', values: 0+1x60}
      - {series: 'process_start_time_seconds{job="c", instance="a"}', values: -90000x60}
      - {series: 'croncord_job_problems{job="c", job_name="stray", kind="failure", acknowledged="false", state="missed"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="stray", kind="no_node", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="slow", kind="late", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="slow", kind="too_long", acknowledged="false"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CronCordOpenFailures", job_name="backup"}', value: 1}
          - {labels: '{alertname="CronCordJobFailing", job_name="paused"}', value: 1}
          - {labels: '{alertname="CronCordRunLost", job_name="lost"}', value: 1}
          - {labels: '{alertname="CronCordTickMissed", job_name="missed"}', value: 1}
          - {labels: '{alertname="CronCordProblem", job_name="stray", kind="no_node"}', value: 1}
          - {labels: '{alertname="CronCordJobLate", job_name="slow"}', value: 1}
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="CronCordJobFailing", job_name="backup"}', value: 1}
          - {labels: '{alertname="CronCordJobFailing", job_name="paused"}', value: 1}
          - {labels: '{alertname="CronCordRunLost", job_name="lost"}', value: 1}
          - {labels: '{alertname="CronCordTickMissed", job_name="missed"}', value: 1}
          - {labels: '{alertname="CronCordProblem", job_name="stray", kind="no_node"}', value: 1}
          - {labels: '{alertname="CronCordJobLate", job_name="slow"}', value: 1}

  # Acknowledged problems fire nothing. That of `old` returns to the list with an upgrade.
  - interval: 1m
    input_series:
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_is_leader{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="failure", acknowledged="false"}', values: 0x60}
      - {series: 'croncord_problems{job="c", kind="failure", acknowledged="true"}', values: 2x9 3x50}
      - {series: 'croncord_job_problems{job="c", job_name="backup", kind="failure", acknowledged="true", state="failed"}', values: 1x60}
      - {series: 'croncord_job_problems{job="c", job_name="backup", kind="late", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_job_consecutive_failures{job="c", job_name="backup"}', values: 5x60}
      - {series: 'croncord_job_last_success_timestamp_seconds{job="c", job_name="backup"}', values: -99999x60}
      - {series: 'croncord_job_problems{job="c", job_name="missed", kind="failure", acknowledged="true", state="missed"}', values: 1x60}
      - {series: 'croncord_runs_ended_total{job="c", instance="a", state="missed"}', values: 0+1x60}
      - {series: 'process_start_time_seconds{job="c", instance="a"}', values: -90000x60}
      - {series: 'croncord_job_problems{job="c", job_name="old", kind="failure", acknowledged="true", state="failed"}', values: _x10 1x50}
      - {series: 'croncord_job_consecutive_failures{job="c", job_name="old"}', values: 3x60}
      - {series: 'croncord_problems{job="c", kind="nodes", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_problems{job="c", name="n3", kind="nodes", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_up{job="c", instance="a", name="n3"}', values: 0x60}
      - {series: 'croncord_voters{job="c", instance="a"}', values: 3x60}
      - {series: 'croncord_voters_spare{job="c", instance="a"}', values: 0x60}
      - {series: 'croncord_problems{job="c", kind="disk", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_problems{job="c", name="n1", kind="disk", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_disk_free_bytes{job="c", instance="a", name="n1"}', values: 2x60}
      - {series: 'croncord_node_disk_size_bytes{job="c", instance="a", name="n1"}', values: 100x60}
      - {series: 'croncord_output_dropped_bytes_total{job="c", instance="a"}', values: 0+9x60}
      - {series: 'croncord_problems{job="c", kind="clock_skew", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_problems{job="c", name="n2", kind="clock_skew", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_clock_offset_seconds{job="c", instance="a", name="n2"}', values: 9x60}
      - {series: 'croncord_problems{job="c", kind="scheduler", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_scheduling_lag_seconds{job="c", instance="a"}', values: 99x60}
      - {series: 'croncord_problems{job="c", kind="channel", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_notifications_pending{job="c", instance="a"}', values: 9x60}
      - {series: 'croncord_problems{job="c", kind="task", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_task_failing{job="c", instance="a", task="notifier"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="logs", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_output_copies_missing{job="c", instance="a"}', values: 9x60}
      - {series: 'croncord_problems{job="c", kind="certificate", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_certificate_expires_seconds{job="c", instance="a"}', values: 9x60}
      - {series: 'croncord_problems{job="c", kind="delay", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="later_kind", acknowledged="true"}', values: 1x60}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS[1h])', eval_time: 1h, exp_samples: []}

  # An acknowledged node hides no other. A fault with a rule of its own fires no second alert, also while it ends.
  - interval: 1m
    input_series:
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_is_leader{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="nodes", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="nodes", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_node_problems{job="c", name="lab", kind="nodes", acknowledged="true"}', values: 1x60}
      - {series: 'croncord_node_problems{job="c", name="w2", kind="nodes", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_node_up{job="c", instance="a", name="lab"}', values: 0x60}
      - {series: 'croncord_node_up{job="c", instance="a", name="w2"}', values: 0x60}
      - {series: 'croncord_problems{job="c", kind="disk", acknowledged="false"}', values: 0x4 1x30 0x24}
      - {series: 'croncord_node_disk_free_bytes{job="c", instance="a", name="n1"}', values: 2x29 50x30}
      - {series: 'croncord_node_disk_size_bytes{job="c", instance="a", name="n1"}', values: 100x60}
    promql_expr_test:
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CronCordNodeDown", name="w2", kind="nodes"}', value: 1}
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CronCordNodeDown", name="w2", kind="nodes"}', value: 1}
          - {labels: '{alertname="CronCordDiskFilling", name="n1", kind="disk"}', value: 1}
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="CronCordNodeDown", name="w2", kind="nodes"}', value: 1}

  # The last rule covers a later release's kind, a disk that has space but cannot be written, and
  # the failures on nodes that lack `croncord_job_problems`.
  - interval: 1m
    input_series:
      - {series: 'croncord_info{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_is_leader{job="c", instance="a"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="later_kind", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="disk", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_node_disk_free_bytes{job="c", instance="a", name="n1"}', values: 50x60}
      - {series: 'croncord_node_disk_size_bytes{job="c", instance="a", name="n1"}', values: 100x60}
      - {series: 'croncord_problems{job="c", kind="failure", acknowledged="false"}', values: 1x60}
      - {series: 'croncord_problems{job="c", kind="token", acknowledged="false"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname, job_name, name, kind) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CronCordProblem", kind="later_kind"}', value: 1}
          - {labels: '{alertname="CronCordProblem", kind="disk"}', value: 1}
          - {labels: '{alertname="CronCordProblem", kind="failure"}', value: 1}
