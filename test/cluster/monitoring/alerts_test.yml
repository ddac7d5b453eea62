# Unit tests of the alert rules, for `promtool test rules`. Instance a is healthy, and each other one has a problem.
rule_files: [../../../docs/monitoring/alerts.yml]
tests:
  - name: problems of single instances
    interval: 1m
    input_series:
      - {series: 'up{job="p", instance="a"}', values: 1x20}
      - {series: 'picodata_ready{job="p", instance="a"}', values: 1x20}
      - {series: 'picodata_raft_has_leader{job="p", instance="a"}', values: 1x20}
      - {series: 'picodata_buckets_unserved{job="p", instance="a"}', values: 0x20}
      - {series: 'up{job="other", instance="not picodata"}', values: 0x20}
      - {series: 'up{job="p", instance="down"}', values: 1 0x19}
      - {series: 'picodata_ready{job="p", instance="down"}', values: 1 stale}
      - {series: 'picodata_unready{job="p", instance="cut off", reason="no_leader"}', values: 1x20}
      - {series: 'picodata_raft_has_leader{job="p", instance="cut off"}', values: 0x20}
      - {series: 'picodata_buckets_unserved{job="p", instance="cut off"}', values: 3000x20}
      - {series: 'picodata_unready{job="p", instance="loading", reason="starting"}', values: 1x20}
      - {series: 'picodata_master{job="p", instance="alone"}', values: 1x20}
      - {series: 'picodata_replicaset_members{job="p", instance="alone"}', values: 2x20}
      - {series: 'picodata_replicaset_members_in_sync{job="p", instance="alone"}', values: 1x20}
      - {series: 'picodata_memtx_used_bytes{job="p", instance="large"}', values: 85x20}
      - {series: 'picodata_memtx_limit_bytes{job="p", instance="large"}', values: 100x20}
      - {series: 'picodata_memtx_used_bytes{job="p", instance="sparse"}', values: 5x20}
      - {series: 'picodata_memtx_taken_bytes{job="p", instance="sparse"}', values: 90x20}
      - {series: 'picodata_memtx_limit_bytes{job="p", instance="sparse"}', values: 100x20}
      - {series: 'picodata_commits_stuck{job="p", instance="full"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="PicodataInstanceDown", instance="down"}', value: 1}
          - {labels: '{alertname="PicodataInstanceUnready", instance="cut off"}', value: 1}
          - {labels: '{alertname="PicodataReplicaOutOfSync", instance="alone"}', value: 1}
          - {labels: '{alertname="PicodataMemoryLow", instance="large"}', value: 1}
          - {labels: '{alertname="PicodataMemoryTaken", instance="sparse"}', value: 1}
          - {labels: '{alertname="PicodataCommitStuck", instance="full"}', value: 1}

  - name: problems of the cluster
    interval: 1m
    input_series:
      - {series: 'picodata_raft_has_leader{job="p", instance="b"}', values: 0x20}
      - {series: 'picodata_buckets_unserved{job="p", instance="b"}', values: 3000x20}
      - {series: 'picodata_errors_total{job="p", instance="b", code="NO_LEADER"}', values: 0+10x20}
      - {series: 'picodata_errors_total{job="p", instance="b", code="DUPLICATE_KEY"}', values: 0+10x20}
      - {series: 'picodata_tasks_failed_total{job="p", instance="b", queue="mail"}', values: 0x15 1x5}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="PicodataNoLeader"}', value: 1}
          - {labels: '{alertname="PicodataBucketsUnserved"}', value: 1}
          - {labels: '{alertname="PicodataServerErrors"}', value: 1}
          - {labels: '{alertname="PicodataTasksFailed"}', value: 1}

  - name: series that begin late, end early or never exist
    interval: 1m
    input_series:
      - {series: 'picodata_ready{job="p", instance="a"}', values: 1x1500}
      - {series: 'up{job="p", instance="never scraped"}', values: 0x1500}
      - {series: 'up{job="all down", instance="for a day"}', values: 1 0x1500}
      - {series: 'picodata_ready{job="all down", instance="for a day"}', values: 1 stale}
      - {series: 'up{job="back", instance="b"}', values: 1 0x1480 1x20}
      - {series: 'picodata_ready{job="back", instance="b"}', values: 1 stale}
      - {series: 'picodata_tasks_failed_total{job="p", instance="a", queue="new"}', values: _x1495 1x5}
      - {series: 'picodata_tasks_failed_total{job="p", instance="a", queue="old"}', values: _x1470 1x30}
      - {series: 'picodata_metrics_dropped_series{job="p", instance="a"}', values: _x1480 7x20}
    promql_expr_test:
      - expr: count by (alertname, instance, queue) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="PicodataInstanceDown", instance="never scraped"}', value: 1}
          - {labels: '{alertname="PicodataInstanceDown", instance="for a day"}', value: 1}
          - {labels: '{alertname="PicodataTasksFailed", queue="new"}', value: 1}
          - {labels: '{alertname="PicodataSeriesDropped", instance="a"}', value: 1}
