# Two machines that are both master and node, and a small tiebreaker that votes and stores the state.
# The cluster tolerates the loss of any one of the three.
#   raftsman deploy -f two-machines.yaml
# See "Two machines and a tiebreaker" in docs/installing.md.
cluster: prod
vip: 192.0.2.10
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
- { name: m2, address: 192.0.2.12, roles: [master, node] }
- { name: m3, address: 192.0.2.13, roles: [master], tiebreaker: true }
