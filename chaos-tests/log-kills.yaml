# Kills containers, supervisors, agents and a master, and loses two nodes with no other fault near, so that the log invariant
# applies its bound of two seconds. With `--opensearch IP:PORT`, the sink fails periodically too.
# scripts/chaos.sh --replay chaos-tests/log-kills.yaml
scenario: log-kills
seconds: 92
steps:
- {atMs: 2000, forMs: 1000, fault: kill-container, who: n1, pick: 3}
- {atMs: 4000, forMs: 8000, fault: kill, who: n2}
- {atMs: 6000, forMs: 1000, fault: kill-supervisor, who: n3, pick: 5}
- {atMs: 18000, forMs: 16000, fault: host-loss, who: n1}
- {atMs: 38000, forMs: 9000, fault: kill, who: n3}
- {atMs: 39000, forMs: 4000, fault: kill, who: leader}
- {atMs: 58000, forMs: 16000, fault: host-loss, who: n2}
- {atMs: 80000, forMs: 6000, fault: kill, who: n1}
