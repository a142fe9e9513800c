# One machine that is master and node: to try things, not for what must not be lost.
#   raftsman deploy -f single.yaml
cluster: single
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
