# The VM is only a node: an emulated CPU cannot serve a volume and be a master too.
cluster: nodes
ssh: { user: admin, configFile: ssh_config }
hosts:
- { name: m1, address: 192.0.2.11, roles: [node] }
- { name: m2, address: 192.0.2.12, roles: [master, node] }
- { name: m3, address: 192.0.2.13, roles: [node] }
# On an emulated CPU, a heartbeat and a restart take longer than the defaults allow.
timing: { raft: wan, nodeGraceSeconds: 90, fencingDeadlineSeconds: 180 }
