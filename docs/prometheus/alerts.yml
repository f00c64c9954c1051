# Alert rules for CronCord. See docs/operate/monitoring.md.
#
# Together they cover every open problem that is not acknowledged. The last rule reports each kind
# that no other rule does, also those of later releases. Keep the order: some rules read `ALERTS`.
#
# A rule with a `kind` label stands for that kind of problem. Most of these have a threshold of their
# own and can fire before the problem is listed. Acknowledging the problem resolves them.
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
        expr: >-
          croncord_node_up == 0 and on (job, instance) croncord_is_leader == 1
          unless on (job, name) croncord_node_problems{kind=~"nodes|drained_node", acknowledged="true"}
        for: 2m
        labels: {severity: warning, kind: nodes}
        annotations:
          summary: Node {{ $labels.name }} is unreachable from the leader

      - alert: CronCordOneLossAway
        expr: >-
          croncord_voters_spare < 1 and on (job, instance) croncord_voters > 2
          and on (job, instance) croncord_is_leader == 1
          unless on (job) (croncord_problems{kind=~"nodes|drained_node", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind=~"nodes|drained_node", acknowledged="false"} > 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: CronCord will lose quorum if one more voter fails

      - alert: CronCordSchedulingLate
        expr: >-
          max by (job) (croncord_scheduling_lag_seconds) > 30
          unless on (job) (croncord_problems{kind="scheduler", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="scheduler", acknowledged="false"} > 0)
        for: 1m
        labels: {severity: critical, kind: scheduler}
        annotations:
          summary: A run was due {{ $value | humanizeDuration }} ago, but the leader has not scheduled it

      - alert: CronCordDelayingRuns
        expr: max by (job) (croncord_problems{kind="delay", acknowledged="false"}) > 0
        labels: {severity: warning, kind: delay}
        annotations:
          summary: The cluster has repeatedly delayed or skipped scheduled runs

      # A job has one of the next five alerts at a time. The counters cover runs that were repaired
      # before the next scrape; those alerts have no `job_name`.
      - alert: CronCordJobFailing
        expr: >-
          max by (job, job_name) (croncord_job_consecutive_failures) >= 3
          and on (job, job_name) croncord_job_problems{kind="failure", acknowledged="false"}
          or max by (job, job_name) (croncord_job_problems{kind="auto_pause", acknowledged="false"}) * 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Job {{ $labels.job_name }}
            {{ if $value }}failed {{ $value }} times in a row{{ else }}was paused after too many failures{{ end }}

      - alert: CronCordTickMissed
        expr: >-
          max by (job, job_name) (croncord_job_problems{state="missed", acknowledged="false"})
          unless on (job, job_name) ALERTS{alertname="CronCordJobFailing"}
          unless on (job, job_name) croncord_job_problems{kind="no_node", acknowledged="false"}
          or max by (job) (
          increase(croncord_runs_ended_total{state="missed"}[10m]) > 0
          or croncord_runs_ended_total{state="missed"} > 0
          unless on (job, instance) time() - process_start_time_seconds > 600)
          unless on (job) last_over_time(croncord_job_problems{state="missed"}[10m])
        labels: {severity: warning}
        annotations:
          summary: Scheduled runs {{ with $labels.job_name }}of {{ . }} {{ end }}were missed because they could not start in time

      - alert: CronCordRunLost
        expr: >-
          max by (job, job_name) (croncord_job_problems{state="lost", acknowledged="false"})
          unless on (job, job_name) ALERTS{alertname="CronCordJobFailing"}
          or max by (job) (
          increase(croncord_runs_ended_total{state="lost"}[10m]) > 0
          or croncord_runs_ended_total{state="lost"} > 0
          unless on (job, instance) time() - process_start_time_seconds > 600)
          unless on (job) last_over_time(croncord_job_problems{state="lost"}[10m])
        labels: {severity: warning}
        annotations:
          summary: Runs {{ with $labels.job_name }}of {{ . }} {{ end }}were lost because their node became unreachable; check their results

      - alert: CronCordOpenFailures
        expr: >-
          max by (job, job_name) (croncord_job_problems{kind="failure", state!~"missed|lost", acknowledged="false"})
          unless on (job, job_name) ALERTS{alertname="CronCordJobFailing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} has had open failures for 15 minutes

      - alert: CronCordJobLate
        expr: >-
          max by (job, job_name) (croncord_job_problems{kind=~"late|deadline|too_long", acknowledged="false"})
          unless on (job, job_name) croncord_job_problems{kind=~"failure|auto_pause|no_node", acknowledged="false"}
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} is late, misses its deadline or runs too long

      # Add one rule per schedule interval. This rule is for jobs that should succeed once a day.
      - alert: CronCordNoSuccess
        expr: >-
          time() - max by (job, job_name)
          (croncord_job_last_success_timestamp_seconds{job_name=~"backup.*"}) > 26 * 3600
          unless on (job, job_name) max by (job, job_name) (croncord_job_paused) == 1
          unless on (job, job_name) croncord_job_problems{kind!="adoption"}
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} last succeeded {{ $value | humanizeDuration }} ago

      - alert: CronCordClockOff
        expr: >-
          abs(croncord_node_clock_offset_seconds) > 0.5
          and on (job, instance) croncord_is_leader == 1
          unless on (job, name) croncord_node_problems{kind="clock_skew", acknowledged="true"}
        for: 5m
        labels: {severity: warning, kind: clock_skew}
        annotations:
          summary: The clock of {{ $labels.name }} is {{ $value }} s off from the leader's clock

      - alert: CronCordDiskFilling
        expr: >-
          croncord_node_disk_free_bytes / croncord_node_disk_size_bytes < 0.1
          and on (job, instance) croncord_is_leader == 1
          unless on (job, name) croncord_node_problems{kind="disk", acknowledged="true"}
        for: 10m
        labels: {severity: warning, kind: disk}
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
        expr: >-
          croncord_output_copies_missing > 0
          unless on (job) (croncord_problems{kind="logs", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="logs", acknowledged="false"} > 0)
        for: 30m
        labels: {severity: warning, kind: logs}
        annotations:
          summary: '{{ $labels.instance }} is missing {{ $value }} run log replicas'

      - alert: CronCordLogsLost
        expr: >-
          croncord_output_given_up{reason="lost"}
          > min_over_time(croncord_output_given_up{reason="lost"}[1d])
          unless on (job) (croncord_problems{kind="logs", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="logs", acknowledged="false"} > 0)
        for: 10m
        labels: {severity: warning, kind: logs}
        annotations:
          summary: '{{ $labels.instance }} found that no node has the logs of {{ $value }} runs'

      - alert: CronCordLeaderStalled
        expr: increase(croncord_leader_stall_transfers_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} gave up leadership because its event loop stalled'

      - alert: CronCordOutputDropped
        expr: >-
          (increase(croncord_output_dropped_bytes_total[1h]) > 0
          or croncord_output_dropped_bytes_total > 0
          unless on (job, instance) time() - process_start_time_seconds > 3600)
          unless on (job) (croncord_problems{kind="disk", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="disk", acknowledged="false"} > 0)
        labels: {severity: warning, kind: disk}
        annotations:
          summary: '{{ $labels.instance }} dropped run logs because it ran out of space for them'

      - alert: CronCordOutputDamaged
        expr: croncord_output_damaged > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has corrupted run logs that it could not repair from a replica'

      - alert: CronCordNoticesWaiting
        expr: >-
          max by (job) (croncord_notifications_pending) > 0
          unless on (job) (croncord_problems{kind="channel", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="channel", acknowledged="false"} > 0)
        for: 15m
        labels: {severity: warning, kind: channel}
        annotations:
          summary: '{{ $value }} notifications are pending, and the queue has not been empty for 15 minutes'

      - alert: CronCordTaskFailing
        expr: >-
          croncord_task_failing == 1
          unless on (job) (croncord_problems{kind="task", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="task", acknowledged="false"} > 0)
        for: 1m
        labels: {severity: warning, kind: task}
        annotations:
          summary: The background task {{ $labels.task }} is failing on {{ $labels.instance }}

      - alert: CronCordCertificateEnds
        expr: >-
          croncord_certificate_expires_seconds < 14 * 86400
          unless on (job) (croncord_problems{kind="certificate", acknowledged="true"} > 0
          unless on (job) croncord_problems{kind="certificate", acknowledged="false"} > 0)
        for: 1h
        labels: {severity: warning, kind: certificate}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}

      # A problem can stay listed for some minutes after its cause has gone, hence the 10 minutes.
      - alert: CronCordProblem
        expr: >-
          max by (job, kind, job_name)
          (croncord_job_problems{kind!~"failure|auto_pause|late|deadline|too_long", acknowledged="false"})
          or max by (job, kind) (
          croncord_problems{kind!="drained_node", acknowledged="false"} > 0
          unless on (job, kind, acknowledged) croncord_job_problems)
          unless on (job, kind) (ALERTS{alertname=~"CronCord.+", alertname!="CronCordProblem"}
          or last_over_time(ALERTS{alertname=~"CronCord.+", alertname!="CronCordProblem", alertstate="firing"}[10m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.job_name }}Job {{ . }}{{ else }}CronCord{{ end }} has an open problem of the kind {{ $labels.kind }}'
          description: 'Run: croncord problem list --kind {{ $labels.kind }}'
