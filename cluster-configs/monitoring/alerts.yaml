# Prometheus alert rules for raftsman's masters. They select no job, so any scrape configuration works.
# See docs/monitoring.md. Test with: promtool test rules alerts.test.yaml
groups:
# The list of problems that `raftsman status` shows. Only masters with a current list count.
- name: raftsman-problems
  rules:
  - alert: RaftsmanMetricsAbsent
    expr: absent(raftsman_problems_unknown)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No master is scraped.
      description: Check that masters run, and that Prometheus may get /metrics.
  - alert: RaftsmanStateUnknown
    expr: raftsman_problems_unknown > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Master {{ $labels.instance }} does not know the cluster's state.
      description: Most masters are down, or this one is cut off or catching up. Run `raftsman status`.
  - alert: RaftsmanClusterProblem
    expr: |
      max without (instance, severity) (
        raftsman_problems{severity="problem", scope="cluster"}
          unless ignoring (reason, severity, scope) raftsman_problems_unknown > 0
      )
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "Problems of the cluster, {{ $labels.reason }}: {{ $value }}."
      description: Run `raftsman status`.
  - alert: RaftsmanWorkloadProblem
    expr: |
      max without (instance, severity) (
        raftsman_problems{severity="problem", scope="workload"}
          unless ignoring (reason, severity, scope) raftsman_problems_unknown > 0
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Problems of workloads, {{ $labels.reason }}: {{ $value }}."
      description: Run `raftsman status`.
  - alert: RaftsmanClusterNotice
    expr: |
      max without (instance, severity) (
        raftsman_problems{severity="notice", scope="cluster", reason!="WarningEvent"}
          unless ignoring (reason, severity, scope) raftsman_problems_unknown > 0
      )
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "Notices of the cluster, {{ $labels.reason }}: {{ $value }}."
      description: Run `raftsman status`.

# What only a history of metrics shows.
- name: raftsman-trends
  rules:
  - alert: RaftsmanFrequentLeaderChanges
    expr: max without (instance) (increase(raftsman_raft_leader_changes_total[15m])) > 4
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The leader changed more than 4 times in 15 minutes.
      description: Check the masters' network, disks and CPU load.
  - alert: RaftsmanSlowFsync
    expr: histogram_quantile(0.99, rate(raftsman_raft_log_fsync_duration_seconds_bucket[5m])) > 0.25
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of master {{ $labels.instance }} is slow.
      description: More than 1% of its Raft log writes take longer than 250 ms.
  - alert: RaftsmanSlowCommits
    expr: histogram_quantile(0.99, rate(raftsman_raft_commit_duration_seconds_bucket[5m])) > 0.5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Commits are slow on master {{ $labels.instance }}.
      description: More than 1% take longer than 500 ms. Check the network and the disks of all masters.
  - alert: RaftsmanStoreOverloaded
    expr: rate(raftsman_store_requests_refused_total[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Master {{ $labels.instance }} refuses requests.
      description: Its {{ $labels.queue }} queue is full.
  # A master remembers an administrator's last certificate until it restarts, even one that was replaced or is no longer
  # used. So the newest on any master counts, and only until it expires.
  - alert: RaftsmanAdminCertificateExpiring
    expr: max without (instance) (raftsman_certificate_expiration_timestamp_seconds{kind="administrator"}) - time() > 0 < 30 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The certificate of administrator {{ $labels.name }} expires in less than 30 days.
      description: Run `raftsman pki renew-admin`.
