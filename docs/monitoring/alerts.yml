# Prometheus alert rules for picodata: see docs/monitoring.md. They expect one job for each cluster.
groups:
  - name: picodata
    rules:
      - alert: PicodataInstanceDown
        # A job is known as a cluster by any of its instances. When all are down, the alert keeps itself firing.
        expr: |
          up == 0 and on (job) (
            present_over_time(picodata_ready[1d]) or ALERTS{alertname="PicodataInstanceDown"}
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check that the process runs, and that the password and the certificate are valid.

      - alert: PicodataInstanceUnready
        expr: picodata_unready{reason!~"starting|stopping"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready: {{ $labels.reason }}"
          description: Its /health/ready says what to do.

      - alert: PicodataInstanceStuckStarting
        expr: picodata_unready{reason="starting"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been starting for 30 minutes"
          description: Its log says what it waits for.

      - alert: PicodataNoLeader
        expr: max by (job) (picodata_raft_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no Raft leader, and serves no rows"
          description: Start the voters that are down. If they are lost for good, use picodata recover.

      - alert: PicodataFrequentElections
        expr: max by (job) (changes(picodata_raft_term[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps electing Raft leaders"
          description: Check the network between the voters, and their load.

      - alert: PicodataBucketsUnserved
        expr: min by (job) (picodata_buckets_unserved) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Buckets of {{ $labels.job }} that are not served: {{ $value }}"
          description: picodata status names the replicaset and the reason.

      - alert: PicodataInstanceOffline
        expr: min by (job) (picodata_instances{state="Offline"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Offline instances in {{ $labels.job }}: {{ $value }}"
          description: picodata status names them. Start them, or expel them.

      - alert: PicodataReplicaOutOfSync
        expr: picodata_replicaset_members_in_sync < picodata_replicaset_members and picodata_master == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The replicaset of {{ $labels.instance }} has members that are not in sync"
          description: It has fewer copies of new rows than intended. Check picodata status and the members' logs.

      - alert: PicodataReplicationLag
        expr: picodata_replication_lag_seconds > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind its master"
          description: Check its load, its disk, the network, and the clocks of both machines.

      - alert: PicodataRaftApplyLag
        expr: picodata_raft_commit_index - picodata_raft_applied_index > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lags behind the Raft log"
          description: picodata status shows the error that stops it.

      - alert: PicodataMoveStalled
        expr: picodata_bucket_moves_stalled > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A move of buckets fails on {{ $labels.instance }}"
          description: picodata status on that instance shows the reason.

      - alert: PicodataMemoryLow
        expr: picodata_memtx_used_bytes / picodata_memtx_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of memtx_memory"
          description: Delete rows, add replicasets, or restart it with more memtx_memory.

      - alert: PicodataMemoryTaken
        expr: >-
          picodata_memtx_taken_bytes / picodata_memtx_limit_bytes > 0.85
          unless picodata_memtx_used_bytes / picodata_memtx_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Slabs take {{ $value | humanizePercentage }} of memtx_memory on {{ $labels.instance }}"
          description: Their free space fits only rows of the same sizes. Restart it with more memtx_memory.

      - alert: PicodataMemoryFull
        expr: picodata_memory_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses rows for lack of memory"
          description: Delete rows, add replicasets, or restart it with more memtx_memory.

      - alert: PicodataDiskLow
        expr: picodata_disk_available_bytes / picodata_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          description: Free some space on the file system of data_dir, or enlarge it.

      - alert: PicodataTxThreadSaturated
        expr: rate(picodata_tx_cpu_seconds_total[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The tx thread of {{ $labels.instance }} is saturated"
          description: Spread the clients over more instances, or add replicasets.

      - alert: PicodataServerErrors
        expr: |
          sum by (job, code) (rate(picodata_errors_total{
            code=~"INTERNAL|CORRUPTED|STORAGE|UNKNOWN|UNREACHABLE|NO_MASTER|NO_LEADER|TOO_FEW_IN_SYNC"
          }[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.job }} keep failing with {{ $labels.code }}"
          description: docs/errors.md explains the code.

      - alert: PicodataTransactionsInDoubt
        expr: picodata_transactions_in_doubt > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Transactions in doubt keep rows locked on {{ $labels.instance }}"
          description: picodata status names the replicaset that needs a master.

      - alert: PicodataCommitStuck
        expr: picodata_commits_stuck > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the rows of a commit, and keeps them locked"
          description: picodata status shows the cause. Free disk space or memory.

      - alert: PicodataLongTransaction
        expr: picodata_transaction_oldest_age_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}"
          description: Find it in _pico_transaction, and end it with picodata cancel.

      - alert: PicodataTaskBacklog
        expr: max by (job, queue) (picodata_task_queue_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tasks of the queue {{ $labels.queue }} have been due for {{ $value | humanizeDuration }}"
          description: Check that the queue is not paused, and that its role or its workers run.

      - alert: PicodataTasksFailed
        # The series of a queue without settings may begin above 0, which increase() does not count.
        expr: |
          sum by (job, queue) (
            increase(picodata_tasks_failed_total[15m]) > 0
            or (picodata_tasks_failed_total > 0 unless last_over_time(picodata_tasks_failed_total[1h] offset 15m) > 0)
          )
        labels: {severity: warning}
        annotations:
          summary: "Tasks of the queue {{ $labels.queue }} are dead or lost"
          description: _pico_task has their errors, and picodata.task.retry runs them again.

      - alert: PicodataRoleUnhealthy
        expr: picodata_role_healthy == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The role {{ $labels.role }} is unhealthy on {{ $labels.instance }}"
          description: picodata role status shows the error.

      - alert: PicodataCertificateStale
        expr: picodata_http_certificate_stale == 1 or picodata_pg_certificate_stale == 1 or picodata_tls_certificate_stale == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its certificate, and would not start again"
          description: Its log says why.

      - alert: PicodataCertificateExpires
        expr: picodata_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the option {{ $labels.option }} of {{ $labels.instance }} expires within 14 days"
          description: Replace its files. No restart is needed.

      - alert: PicodataSeriesDropped
        expr: picodata_metrics_dropped_series > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has too many series, so alerts may miss problems"
          description: Use fewer queues, or fewer label values in the metrics of roles.
