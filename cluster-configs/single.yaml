# One machine that is both master and node. It has no redundancy, so use it only for evaluation.
#   raftsman deploy -f single.yaml
cluster: single
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
