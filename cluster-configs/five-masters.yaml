# Five masters in three zones. The cluster tolerates the loss of a whole zone, or of any two masters.
#   raftsman deploy -f five-masters.yaml
cluster: prod
timing:
  raft: wan # for distant masters; use `lan` if they are within a millisecond or two of each other
hosts:
- { name: m1, address: 192.0.2.11, roles: [master] }
- { name: m2, address: 198.51.100.12, roles: [master] }
- { name: m3, address: 203.0.113.13, roles: [master] }
- { name: m4, address: 192.0.2.14, roles: [master] }
- { name: m5, address: 198.51.100.15, roles: [master] }
- { name: n1, address: 192.0.2.21, roles: [node], labels: { topology.kubernetes.io/zone: a } }
- { name: n2, address: 198.51.100.22, roles: [node], labels: { topology.kubernetes.io/zone: b } }
- { name: n3, address: 203.0.113.23, roles: [node], labels: { topology.kubernetes.io/zone: c } }
# The default backend, host-gw, needs all nodes on one layer 2 network. If your zones are separate networks, uncomment this:
# network: { backend: wireguard }
