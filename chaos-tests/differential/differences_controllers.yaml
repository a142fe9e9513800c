# The differences from kube-controller-manager that do not fail the test. README.md describes the format, and docs/differential.md
# the differences that users can notice. Patterns match the keys of workload_state.py; conditions are in controller_conditions.py.

intended:
  ceiling: 7
  entries:
    - reason: raftsman's controllers keep their own annotations
      patterns: ['raftsman\.io/']
    - reason: A Job that its suspension completes is also marked as suspended
      patterns: ['^jobs web Suspended$']
      condition: is_completed_by_suspension
    - reason: Returning to an earlier template starts the progress deadline
      patterns: ['^deployments web Progressing$']
      condition: is_rollback_in_progress
    - reason: The reason of a rollout in progress depends on timing
      patterns: ['^deployments web Progressing$']
      condition: is_in_progress_in_both
    - reason: A budget that cannot be computed is still observed
      patterns: ['^poddisruptionbudgets web observedGeneration$']
      condition: is_observed_despite_failure
    - reason: Claims follow the retention policy without waiting for their pods
      patterns: ['^persistentvolumeclaims.*owners$']
      condition: follows_retention_policy
    - reason: A parallel StatefulSet update counts all unavailable pods
      patterns: ['.*']
      condition: is_parallel_update_order

known:
  ceiling: 0
  entries: []

older_peers:
  '1.34':
    ceiling: 1
    entries:
      - reason: A suspended Job has no start time
        patterns: ['^jobs web startTime$']
        condition: is_cleared_by_suspension
