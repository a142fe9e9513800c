# Unit tests of alerts.yaml. Each has series that must fire beside series that must not. Samples are a minute apart.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: nothing is scraped
  interval: 1m
  input_series:
  - {series: 'raftsman_problems_unknown{instance="m1"}', values: 0+0x9 stale}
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

- name: problems
  interval: 1m
  input_series:
  - {series: 'raftsman_problems_unknown{instance="m1"}', values: 0+0x20}
  - {series: 'raftsman_problems_unknown{instance="m2"}', values: 0+0x19 1}
  - {series: 'raftsman_problems{instance="m1",reason="NodeNotReady",severity="problem",scope="cluster"}', values: 1+0x20}
  - {series: 'raftsman_problems{instance="m2",reason="NodeNotReady",severity="problem",scope="cluster"}', values: 1+0x20}
  - {series: 'raftsman_problems{instance="m1",reason="VolumeLost",severity="problem",scope="workload"}', values: 1+0x20}
  - {series: 'raftsman_problems{instance="m1",reason="PodFailing",severity="problem",scope="workload"}', values: _x18 1 1 1}
  - {series: 'raftsman_problems{instance="m1",reason="CAExpiring",severity="notice",scope="cluster"}', values: 1+0x20}
  - {series: 'raftsman_problems{instance="m1",reason="WarningEvent",severity="notice",scope="cluster"}', values: 1+0x20}
  # A master that is cut off takes the others for dead.
  - {series: 'raftsman_problems_unknown{instance="m3"}', values: 1+0x20}
  - {series: 'raftsman_problems{instance="m3",reason="MasterNotReady",severity="problem",scope="cluster"}', values: 2+0x20}
  promql_expr_test:
  - expr: sum without (alertstate, scope) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="RaftsmanStateUnknown",instance="m3",severity="critical"}', value: 1}
    - {labels: '{alertname="RaftsmanClusterProblem",reason="NodeNotReady",severity="critical"}', value: 1}
    - {labels: '{alertname="RaftsmanWorkloadProblem",reason="VolumeLost",severity="warning"}', value: 1}
    - {labels: '{alertname="RaftsmanClusterNotice",reason="CAExpiring",severity="warning"}', value: 1}

- name: trends
  interval: 1m
  input_series:
  - {series: 'raftsman_problems_unknown{instance="m1"}', values: 0+0x20}
  - {series: 'raftsman_store_requests_refused_total{instance="m1",queue="reads"}', values: 0+5x20}
  - {series: 'raftsman_store_requests_refused_total{instance="m2",queue="reads"}', values: 0+0x16 9+0x3}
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
    - {labels: '{alertname="RaftsmanStoreOverloaded",instance="m1",queue="reads"}', value: 1}
    - {labels: '{alertname="RaftsmanFrequentLeaderChanges",job="unstable"}', value: 1}
    - {labels: '{alertname="RaftsmanSlowFsync",instance="m2"}', value: 1}
    - {labels: '{alertname="RaftsmanSlowCommits",instance="m2"}', value: 1}

# The test's clock starts at 0. The certificates expire after 5 and 400 days.
- name: administrators' certificates
  interval: 1m
  input_series:
  - {series: 'raftsman_problems_unknown{instance="m1"}', values: 0+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="administrator",name="expiring"}', values: 432000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="administrator",name="renewed"}', values: 34560000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m2",kind="administrator",name="renewed"}', values: 432000+0x20}
  - {series: 'raftsman_certificate_expiration_timestamp_seconds{instance="m1",kind="administrator",name="gone"}', values: 60+0x20}
  promql_expr_test:
  - expr: sum by (alertname, name) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="RaftsmanAdminCertificateExpiring",name="expiring"}', value: 1}
