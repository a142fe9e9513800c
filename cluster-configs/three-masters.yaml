# Three masters, three nodes: one master may be lost at any time.
#   raftsman deploy -f three-masters.yaml
# Put your machines' addresses here.
cluster: prod
# One address that always answers, carried by whichever master leads: one of the masters' network that nobody has.
vip: 192.0.2.10
hosts:
- { name: m1, address: 192.0.2.11, roles: [master] }
- { name: m2, address: 192.0.2.12, roles: [master] }
- { name: m3, address: 192.0.2.13, roles: [master] }
- { name: n1, address: 192.0.2.21, roles: [node] }
- { name: n2, address: 192.0.2.22, roles: [node] }
- { name: n3, address: 192.0.2.23, roles: [node] }
network:
  # How nodes reach each other's pods: host-gw needs them on one layer 2 network; vxlan wraps packets up, wireguard and tunnel seal them,
  # and with cloud the cloud's own routes lead there.
  # backend: vxlan
  # What Services of type LoadBalancer are given: addresses of the nodes' network that nobody has. A pool may have a name, by which
  # Services ask for it: { name: inner, addresses: [192.0.2.160/28, '2001:db8::200-2001:db8::2ff'] }
  loadBalancer: { pools: [192.0.2.200-192.0.2.250] }
# What follows is how it is without it.
# timing:
#   nodeGraceSeconds: 5           # a node without a heartbeat for so long is lost; if unset, it grows above 300 nodes
#   defaultTolerationSeconds: 0   # so long its stateless pods wait for it before they move, unless they say otherwise
#   leaseReads: true              # false where masters are virtual machines that are suspended or migrated: a round per read
#   fencing: auto                 # pods with an identity are frozen on a node that reaches no leader, and given away later
#   fencingDeadlineSeconds: 30    # so long after the last renewal that a leader answered
# `kubernetes` instead of `auto`: never frozen, never given away. A pod chooses for itself by the annotation
# raftsman.io/fencing: freeze | kubernetes. To change the deadline, change it on the masters first.
# Every master keeps backups below its dataDir. To also keep them in an S3-compatible store:
# backup:
#   passphraseFile: /etc/raftsman/passphrase
#   s3: { endpoint: "https://s3.example.com", bucket: backups, prefix: prod, credentialsFile: /etc/raftsman/s3-credentials }
# Who may sign in with tokens of an issuer elsewhere, as in an AuthenticationConfiguration of upstream; `tokenFile` besides names a file of
# tokens. And what is recorded of requests: the policy is an `audit.k8s.io/v1 Policy`, in a file on every master.
# authentication:
#   jwt:
#   - issuer: { url: https://login.example.com, audiences: [kubernetes] }
#     claimMappings: { username: { claim: sub, prefix: "example:" }, groups: { claim: groups, prefix: "example:" } }
# audit: { policyFile: /etc/raftsman/audit-policy.yaml, log: { path: /var/log/raftsman/audit.log, maxSize: 100, maxBackups: 10 } }
# What masters encrypt on their disks, and where each keeps the key for it; without keyFile beside its other keys.
# encryption: { resources: [secrets, configmaps], keyFile: /run/keys/disk.key }
# When a node evicts pods, and what it keeps for itself, in the words of a KubeletConfiguration.
# kubelet: { evictionHard: { memory.available: 100Mi, nodefs.available: 5% }, systemReserved: { cpu: 100m }, shutdownGracePeriod: 30s }
# Where a node gets images from. What is below `registries` is as in the registries.yaml of k3s. A pod's own
# imagePullSecrets come first; what is said here is for all pods of the node.
# registries:
#   mirrors:
#     docker.io: { endpoint: ["https://mirror.example.com:5000"] }    # asked before the registry itself; "*": for all others
#     "10.0.0.9:5000": { endpoint: ["http://10.0.0.9:5000"] }         # a registry without TLS
#   configs:
#     "mirror.example.com:5000":
#       auth: { username: me, password: secret }
#       tls: { ca_file: /etc/raftsman/registry-ca.crt }               # or insecure_skip_verify: true
#   credentialsFile: /etc/raftsman/docker-config.json                 # what `docker login` writes, helpers included
#   credentialProviders: { config: /etc/raftsman/providers.yaml, binDir: /usr/local/lib/credential-providers }   # the kubelet's
# Images that nobody uses go when their disk is full to 85%, until it is to 80%, and how many are pulled
# at a time.
# kubelet: { imageGCHighThresholdPercent: 85, imageGCLowThresholdPercent: 80, imageMaximumGCAge: 720h, maxParallelImagePulls: 4 }
