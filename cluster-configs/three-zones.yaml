# Three machines in three zones, each both master and node. The cluster tolerates the loss of any one zone.
#   raftsman deploy -f three-zones.yaml
cluster: prod
ssh: { user: admin, identityFile: ~/.ssh/id_ed25519 }
# Hosts reach each other at `address`, and `raftsman deploy` connects to `ssh.host`. The zone label lets the scheduler spread pods.
hosts:
- { name: m1, address: 10.0.1.10, roles: [master, node], ssh: { host: m1.example.com }, labels: { topology.kubernetes.io/zone: a } }
- { name: m2, address: 10.0.2.10, roles: [master, node], ssh: { host: m2.example.com }, labels: { topology.kubernetes.io/zone: b } }
- { name: m3, address: 10.0.3.10, roles: [master, node], ssh: { host: m3.example.com }, labels: { topology.kubernetes.io/zone: c } }
network:
  backend: wireguard # the zones are separate layer 2 networks
kubelet:
  systemReserved: { cpu: 100m, memory: 256Mi }
# Manifests that the leader applies as add-ons. Paths are relative to this file.
# manifests: [addons/]
