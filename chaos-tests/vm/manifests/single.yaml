cluster: single
ssh: { user: admin, configFile: ssh_config }
hosts:
- { name: m1, address: 192.0.2.11, roles: [master, node] }
network:
  loadBalancer: { pools: [192.0.2.200-192.0.2.210] }
# The default heartbeat would keep an emulated CPU busy.
timing: { raft: wan }
