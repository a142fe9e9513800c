# The leader is partitioned while another master is down, so no successor is elected and it keeps its term. When the
# quorum returns, it must not have marked any node as lost.
# scripts/chaos.sh --replay chaos-tests/isolated-leader.yaml
scenario: isolated-leader
seconds: 45
steps:
- {atMs: 10000, forMs: 18000, fault: kill, who: follower-1}
- {atMs: 14000, forMs: 8000, fault: partition, from: [leader], to: [m1, m2, m3, n1, n2, n3], oneWay: false}
