# Loss of quorum, then each disaster recovery procedure once: scripts/chaos.sh --replay chaos-tests/disasters.yaml
scenario: disasters
seconds: 160
steps:
- {atMs: 5000, forMs: 45000, fault: quorum-loss, who: [m1, m3]}
- {atMs: 60000, forMs: 15000, fault: restore}
- {atMs: 95000, forMs: 4000, fault: recover, who: m2}
- {atMs: 120000, forMs: 20000, fault: roll-back-disks}
