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
          - exp_labels: {severity: warning, job: c, instance: a, name: n3}
            exp_annotations: {summary: Node n3 is unreachable from the leader}
      - alertname: CronCordOneLossAway
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations: {summary: CronCord will lose quorum if one more voter fails}
      - alertname: CronCordDiskFilling
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, name: n1}
            exp_annotations: {summary: The disk of n1 has 5% free space left}
      - alertname: CronCordClockOff
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, name: n2}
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
          - exp_labels: {severity: warning, job: d, instance: a}
            exp_annotations: {summary: a dropped run logs because it ran out of space for them}
      - {alertname: CronCordTickMissed, eval_time: 30m, exp_alerts: []}
      - {alertname: CronCordRunLost, eval_time: 30m, exp_alerts: []}

  # A failover delays runs in two minutes; later the delay lasts.
  - interval: 1m
    input_series:
      - {series: 'croncord_delayed_ratio{job="c", instance="a"}', values: 0.2x9 0.4x10}
    alert_rule_test:
      - {alertname: CronCordDelayingRuns, eval_time: 5m, exp_alerts: []}
      - alertname: CronCordDelayingRuns
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: c}
            exp_annotations: {summary: The cluster delayed or skipped scheduled runs in 40% of the last 10 minutes}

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
          - exp_labels: {severity: warning, job: c, instance: a, reason: lost}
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
      - {series: 'croncord_job_open_failures{job="c", job_name="new"}', values: _x10 1x1600}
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
        eval_time: 24h10m
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: new}
            exp_annotations: {summary: Job new has had open failures for a day}
      - alertname: CronCordNoSuccess
        eval_time: 27h
        exp_alerts:
          - exp_labels: {severity: warning, job: c, job_name: backup-a}
            exp_annotations: {summary: Job backup-a last succeeded 1d 3h 0m 0s ago}
