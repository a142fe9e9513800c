# Pods keep running through a quorum loss that outlasts their fencing deadline, and nodes keep the volumes that a restore
# forgets. This is a run of its own, because a restore turns off the checks of the API's history.
# scripts/chaos.sh --replay chaos-tests/quorum-and-restore.yaml
scenario: quorum-and-restore
seconds: 72
steps:
- {atMs: 2000, forMs: 45000, fault: quorum-loss, who: [m1, m3]}
- {atMs: 52000, forMs: 20000, fault: restore}
