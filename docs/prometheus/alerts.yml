# Example alert rules for CronCord. Copy the rules that you need. See docs/operate/monitoring.md.
#
# Every node reports the same cluster-wide metrics, so the expressions either take the maximum per
# cluster or use only the leader's value. The `job` label is the Prometheus scrape job (one per
# cluster). The name of a CronCord job is in the `job_name` label.
#
# Beyond the 1,000 oldest jobs, a per-job series is absent while its value is 0. Compare its value, as the
# rules below do: `increase` and `changes` miss a series that appears with the failure.
#
# `increase` needs two samples, so it ignores events that a node counted before its first scrape, such
# as runs that were missed while all nodes were down. The `unless … process_start_time_seconds` clauses
# cover these events.
groups:
  - name: croncord
    rules:
      - alert: CronCordNoLeader
        expr: max by (job) (croncord_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: CronCord has no leader, so no new runs can start
          description: No node reports a leader. A majority of the voters must be up and able to reach each other.

      - alert: CronCordNotScraped
        expr: >-
          max by (job) (up) == 0 and on (job) group by (job) (last_over_time(croncord_info[1w]))
          or absent(croncord_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any CronCord node

      - alert: CronCordNodeDown
        expr: croncord_node_up == 0 and on (job, instance) croncord_is_leader == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.name }} is unreachable from the leader

      - alert: CronCordOneLossAway
        expr: >-
          croncord_voters_spare < 1 and on (job, instance) croncord_voters > 2
          and on (job, instance) croncord_is_leader == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: CronCord will lose quorum if one more voter fails

      - alert: CronCordSchedulingLate
        expr: max by (job) (croncord_scheduling_lag_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A run was due {{ $value | humanizeDuration }} ago, but the leader has not scheduled it

      - alert: CronCordDelayingRuns
        expr: max by (job) (croncord_delayed_ratio) >= 0.3
        labels: {severity: warning}
        annotations:
          summary: The cluster delayed or skipped scheduled runs in {{ $value | humanizePercentage }} of the last 10 minutes

      - alert: CronCordTickMissed
        expr: >-
          max by (job) (
          increase(croncord_runs_ended_total{state="missed"}[10m]) > 0
          or croncord_runs_ended_total{state="missed"} > 0
          unless on (job, instance) time() - process_start_time_seconds > 600)
        labels: {severity: warning}
        annotations:
          summary: Scheduled runs were missed because they could not start in time

      - alert: CronCordRunLost
        expr: >-
          max by (job) (
          increase(croncord_runs_ended_total{state="lost"}[10m]) > 0
          or croncord_runs_ended_total{state="lost"} > 0
          unless on (job, instance) time() - process_start_time_seconds > 600)
        labels: {severity: warning}
        annotations:
          summary: Runs were lost because their node became unreachable; check their results

      - alert: CronCordJobFailing
        expr: max by (job, job_name) (croncord_job_consecutive_failures) >= 3
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} failed {{ $value }} times in a row

      - alert: CronCordOpenFailures
        expr: max by (job, job_name) (croncord_job_open_failures) > 0
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} has had open failures for a day

      # Add one rule per schedule interval. This rule is for jobs that should succeed once a day.
      - alert: CronCordNoSuccess
        expr: >-
          time() - max by (job, job_name)
          (croncord_job_last_success_timestamp_seconds{job_name=~"backup.*"}) > 26 * 3600
          unless on (job, job_name) max by (job, job_name) (croncord_job_paused) == 1
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} last succeeded {{ $value | humanizeDuration }} ago

      - alert: CronCordClockOff
        expr: >-
          abs(croncord_node_clock_offset_seconds) > 0.5
          and on (job, instance) croncord_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.name }} is {{ $value }} s off from the leader's clock

      - alert: CronCordDiskFilling
        expr: >-
          croncord_node_disk_free_bytes / croncord_node_disk_size_bytes < 0.1
          and on (job, instance) croncord_is_leader == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.name }} has {{ $value | humanizePercentage }} free space left

      - alert: CronCordDiskSlow
        expr: >-
          histogram_quantile(0.99, rate(croncord_journal_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Flushing the Raft journal to disk takes {{ $value | humanizeDuration }} on {{ $labels.instance }}

      - alert: CronCordCopiesMissing
        expr: croncord_output_copies_missing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is missing {{ $value }} run log replicas'

      - alert: CronCordLogsLost
        expr: >-
          croncord_output_given_up{reason="lost"}
          > min_over_time(croncord_output_given_up{reason="lost"}[1d])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} found that no node has the logs of {{ $value }} runs'

      - alert: CronCordLeaderStalled
        expr: increase(croncord_leader_stall_transfers_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} gave up leadership because its event loop stalled'

      - alert: CronCordOutputDropped
        expr: >-
          increase(croncord_output_dropped_bytes_total[1h]) > 0
          or croncord_output_dropped_bytes_total > 0
          unless on (job, instance) time() - process_start_time_seconds > 3600
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} dropped run logs because it ran out of space for them'

      - alert: CronCordOutputDamaged
        expr: croncord_output_damaged > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has corrupted run logs that it could not repair from a replica'

      - alert: CronCordNoticesWaiting
        expr: max by (job) (croncord_notifications_pending) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} notifications are pending, and the queue has not been empty for 15 minutes'

      - alert: CronCordTaskFailing
        expr: croncord_task_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The background task {{ $labels.task }} is failing on {{ $labels.instance }}

      - alert: CronCordCertificateEnds
        expr: croncord_certificate_expires_seconds < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
