# Unit tests of alerts.yaml. Each has series that must fire beside series that must not. Samples are a minute apart.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: nothing is scraped
  interval: 1m
  input_series:
  - {series: 'raftsman_raft_has_leader{instance="m1"}', values: 1+0x9 stale}
  promql_expr_test:
  - {expr: ALERTS, eval_time: 9m, exp_samples: []}
  alert_rule_test:
  - alertname: RaftsmanMetricsAbsent
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: No master is scraped.
        description: Check that masters run, and that Prometheus may get /metrics.

- name: Raft
  interval: 1m
  input_series:
  - {series: 'raftsman_raft_has_leader{instance="m1"}', values: 1+0x19 0}
  - {series: 'raftsman_raft_has_leader{instance="m2"}', values: 1+0x10 0+0x9}
  - {series: 'raftsman_raft_has_quorum{instance="m1"}', values: 1+0x20}
  - {series: 'raftsman_raft_has_leader{instance="last-leader"}', values: 1+0x20}
  - {series: 'raftsman_raft_has_quorum{instance="last-leader"}', values: 1+0x10 0+0x9}
  # Member 2 is down. Member 3 has a constant lag of less than a minute of writes.
  - {series: 'raftsman_raft_log_index{instance="m1",stage="last"}', values: 0+1000x20}
  - {series: 'raftsman_raft_log_index{instance="m1",stage="purged"}', values: 0+0x20}
  - {series: 'raftsman_raft_follower_lag_entries{instance="m1",member="2"}', values: 0+1000x20}
  - {series: 'raftsman_raft_follower_lag_entries{instance="m1",member="3"}', values: 500+0x20}
  - {series: 'raftsman_raft_leader_changes_total{instance="m1",job="unstable"}', values: 0+1x20}
  - {series: 'raftsman_raft_leader_changes_total{instance="m1",job="restarted"}', values: 0+0x9 1 2 3+0x8}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m1",le="0.25"}', values: 0+100x20}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m1",le="1"}', values: 0+100x20}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m1",le="+Inf"}', values: 0+100x20}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m2",le="0.25"}', values: 0+90x20}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m2",le="1"}', values: 0+100x20}
  - {series: 'raftsman_raft_log_fsync_duration_seconds_bucket{instance="m2",le="+Inf"}', values: 0+100x20}
  - {series: 'raftsman_raft_commit_duration_seconds_bucket{instance="m1",le="0.5"}', values: 0+100x20}
  - {series: 'raftsman_raft_commit_duration_seconds_bucket{instance="m1",le="+Inf"}', values: 0+100x20}
  - {series: 'raftsman_raft_commit_duration_seconds_bucket{instance="m2",le="0.5"}', values: 0+90x20}
  - {series: 'raftsman_raft_commit_duration_seconds_bucket{instance="m2",le="1"}', values: 0+100x20}
  - {series: 'raftsman_raft_commit_duration_seconds_bucket{instance="m2",le="+Inf"}', values: 0+100x20}
  promql_expr_test:
  - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="RaftsmanNoQuorum",instance="m2"}', value: 1}
    - {labels: '{alertname="RaftsmanNoQuorum",instance="last-leader"}', value: 1}
    - {labels: '{alertname="RaftsmanMemberBehind",instance="m1",member="2"}', value: 1}
    - {labels: '{alertname="RaftsmanFrequentLeaderChanges",job="unstable"}', value: 1}
    - {labels: '{alertname="RaftsmanSlowFsync",instance="m2"}', value: 1}
    - {labels: '{alertname="RaftsmanSlowCommits",instance="m2"}', value: 1}

- name: store, leader and backups
  interval: 1m
  input_series:
  - {series: 'raftsman_raft_has_leader{instance="m1"}', values: 1+0x20}
  - {series: 'raftsman_store_used_bytes{instance="m1",job="full"}', values: 90+0x20}
  - {series: 'raftsman_store_quota_bytes{instance="m1",job="full"}', values: 100+0x20}
  - {series: 'raftsman_store_used_bytes{instance="m1",job="healthy"}', values: 70+0x20}
  - {series: 'raftsman_store_quota_bytes{instance="m1",job="healthy"}', values: 100+0x20}
  - {series: 'raftsman_store_full{instance="m1",job="full"}', values: 1+0x20}
  - {series: 'raftsman_store_full{instance="m2",job="full"}', values: 1+0x20}
  - {series: 'raftsman_store_full{instance="m1",job="healthy"}', values: 0+0x20}
  - {series: 'raftsman_store_low_disks{instance="m1",job="full"}', values: 1+0x20}
  - {series: 'raftsman_store_low_disks{instance="m1",job="healthy"}', values: 0+0x20}
  - {series: 'raftsman_store_requests_refused_total{instance="m1",queue="reads"}', values: 0+5x20}
  - {series: 'raftsman_store_requests_refused_total{instance="m2",queue="reads"}', values: 0+0x16 9+0x3}
  - {series: 'raftsman_leader_controllers_down{instance="m1"}', values: 1+0x20}
  - {series: 'raftsman_leader_controllers_down{instance="m2"}', values: 0+0x20}
  - {series: 'raftsman_leader_failing_tasks{instance="m1"}', values: 2+0x20}
  - {series: 'raftsman_leader_failing_tasks{instance="m2"}', values: 0+0x17 1+0x2}
  - {series: 'raftsman_backup_overdue{instance="m1",destination="s3"}', values: 1+0x20}
  - {series: 'raftsman_backup_overdue{instance="m1",destination="local"}', values: 0+0x20}
  promql_expr_test:
  - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="RaftsmanStoreNearQuota",job="full"}', value: 1}
    - {labels: '{alertname="RaftsmanStoreFull",job="full"}', value: 1}
    - {labels: '{alertname="RaftsmanDiskNearlyFull",job="full"}', value: 1}
    - {labels: '{alertname="RaftsmanStoreOverloaded",instance="m1",queue="reads"}', value: 1}
    - {labels: '{alertname="RaftsmanControllersDown",instance="m1"}', value: 1}
    - {labels: '{alertname="RaftsmanLeaderTaskFailing",instance="m1"}', value: 1}
    - {labels: '{alertname="RaftsmanBackupOverdue",instance="m1",destination="s3"}', value: 1}

# The test's clock starts at 0. The certificates expire after 5, 20, 100 and 400 days.
- name: certificates
  interval: 1m
  input_series:
  - {series: 'raftsman_raft_has_leader{instance="m1"}', values: 1+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="node",name="n1"}', values: 432000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m2",kind="node",name="n1"}', values: 432000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="node",name="n2"}', values: 1728000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="node",name="n3"}', values: 8640000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="ca",name="old"}', values: 8640000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="ca",name="new"}', values: 34560000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="administrator",name="renewed"}', values: 34560000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m2",kind="administrator",name="renewed"}', values: 432000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="administrator",name="gone"}', values: 60+0x20}
  promql_expr_test:
  - expr: sum by (alertname, name) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="RaftsmanCertificateAboutToExpire",name="n1"}', value: 1}
    - {labels: '{alertname="RaftsmanCertificateExpiring",name="n1"}', value: 1}
    - {labels: '{alertname="RaftsmanCertificateExpiring",name="n2"}', value: 1}
    - {labels: '{alertname="RaftsmanCAExpiring",name="old"}', value: 1}
