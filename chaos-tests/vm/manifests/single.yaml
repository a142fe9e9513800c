cluster: single
ssh: { user: admin, configFile: ssh_config }
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
network:
  loadBalancer: { pools: [192.0.2.200-192.0.2.210] }
# An emulated CPU cannot keep the default heartbeat intervals.
timing: { raft: wan, nodeGraceSeconds: 90 }
