cluster: three
ssh: { user: admin, configFile: ssh_config }
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
- { name: m2, address: 192.0.2.12, roles: [master, node] }
- { name: m3, address: 192.0.2.13, roles: [master, node] }
network:
  loadBalancer: { pools: [192.0.2.200-192.0.2.210] }
# On an emulated CPU, a heartbeat and a restart take longer than the defaults allow.
timing: { raft: wan, nodeGraceSeconds: 90, fencingDeadlineSeconds: 180 }
