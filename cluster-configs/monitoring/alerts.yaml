# Prometheus alert rules for raftsman's masters. They select no job, so any scrape configuration works.
# See docs/monitoring.md. Test with: promtool test rules alerts.test.yaml
groups:
- name: raftsman-raft
  rules:
  - alert: RaftsmanMetricsAbsent
    expr: absent(raftsman_raft_has_leader)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No master is scraped.
      description: Check that masters run, and that Prometheus may get /metrics.
  # A leader that has lost its followers still reports itself as the leader, so the quorum is checked too.
  - alert: RaftsmanNoQuorum
    expr: raftsman_raft_has_quorum == 0 or raftsman_raft_has_leader == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Master {{ $labels.instance }} has no quorum.
      description: Most masters are down, or this one is cut off or catching up. Run `raftsman status`.
  # Compared with the recent write rate, so that it also fires in an idle cluster. A master that is down leaves the
  # Endpoints of `kubernetes`, so `up` does not report it.
  - alert: RaftsmanMemberBehind
    expr: |
      raftsman_raft_follower_lag_entries
        > ignoring (member, stage) group_left delta(raftsman_raft_log_index{stage="last"}[2m])
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.member }} is more than 2 minutes behind the leader.
      description: It is down, cut off or slow. Run `raftsman status`.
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

- name: raftsman-store
  rules:
  - alert: RaftsmanStoreNearQuota
    expr: max without (instance) (raftsman_store_used_bytes / (raftsman_store_quota_bytes > 0)) > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The store uses {{ $value | humanizePercentage }} of its quota.
      description: Delete objects or raise the quota.
  - alert: RaftsmanStoreFull
    expr: max without (instance) (raftsman_store_full) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The store refuses new objects.
      description: Its quota is reached or disks are full. Run `raftsman status`.
  - alert: RaftsmanDiskNearlyFull
    expr: max without (instance) (raftsman_store_low_disks) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A master's disk is nearly full.
      description: Run `raftsman status` to see which.
  - alert: RaftsmanStoreOverloaded
    expr: rate(raftsman_store_requests_refused_total[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Master {{ $labels.instance }} refuses requests.
      description: Its {{ $labels.queue }} queue is full.

- name: raftsman-leader
  rules:
  - alert: RaftsmanControllersDown
    expr: raftsman_leader_controllers_down > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The leader {{ $labels.instance }} runs no scheduler and no controllers.
      description: Run `raftsman status`, and read the leader's log.
  - alert: RaftsmanLeaderTaskFailing
    expr: raftsman_leader_failing_tasks > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A task of the leader {{ $labels.instance }} keeps failing.
      description: Run `raftsman status` to see its error.

- name: raftsman-backups
  rules:
  - alert: RaftsmanBackupOverdue
    expr: raftsman_backup_overdue > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.destination }} backup of master {{ $labels.instance }} is overdue.
      description: Run `raftsman status` to see the error.

- name: raftsman-certificates
  rules:
  # A master remembers an administrator's last certificate until it restarts, even one that was replaced or is no longer
  # used. So the newest on any master counts, and only until it expires.
  - alert: RaftsmanCertificateExpiring
    expr: max without (instance) (raftsman_certificate_expiration_timestamp_seconds{kind!="ca"}) - time() > 0 < 30 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.kind }} certificate of {{ $labels.name }} expires in less than 30 days.
      description: Run `raftsman status` to see how to renew it.
  - alert: RaftsmanCAExpiring
    expr: min without (instance) (raftsman_certificate_expiration_timestamp_seconds{kind="ca"}) - time() < 365 * 86400
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The CA of cluster {{ $labels.name }} expires in less than a year.
      description: Run `raftsman pki rotate-ca`.
  - alert: RaftsmanCertificateAboutToExpire
    expr: min without (instance) (raftsman_certificate_expiration_timestamp_seconds{kind!="administrator"}) - time() < 7 * 86400
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: The {{ $labels.kind }} certificate of {{ $labels.name }} expires in less than 7 days, or has expired.
      description: Run `raftsman status` to see how to renew it.
