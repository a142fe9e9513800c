# Three masters and three nodes. The cluster tolerates the loss of any one master.
# Replace the addresses with those of your machines, then run:
#   raftsman deploy -f three-masters.yaml
# docs/configuration.md describes every field.
cluster: prod
# Virtual IP of the API, held by the leader. It must be an unused address in the masters' network.
vip: 192.0.2.10
hosts:
- { name: m1, address: 192.0.2.11, roles: [master] }
- { name: m2, address: 192.0.2.12, roles: [master] }
- { name: m3, address: 192.0.2.13, roles: [master] }
- { name: n1, address: 192.0.2.21, roles: [node] }
- { name: n2, address: 192.0.2.22, roles: [node] }
- { name: n3, address: 192.0.2.23, roles: [node] }
network:
  # The backend carries pod traffic between nodes. The default, host-gw, needs one layer 2 network. vxlan encapsulates the
  # traffic, wireguard and tunnel encrypt it, and cloud uses the cloud's route tables.
  # backend: vxlan
  # Addresses for Services of type LoadBalancer. They must be unused addresses in the nodes' network. A pool can have a name, by
  # which a Service selects it: { name: inner, addresses: [192.0.2.160/28, '2001:db8::200-2001:db8::2ff'] }
  loadBalancer: { pools: [192.0.2.200-192.0.2.250] }

# The remaining sections are optional. Uncomment those that you need.

# Failure detection, with the default values.
# With `fencing: auto` and more than one master, a partitioned node freezes its StatefulSet pods and its pods with a claim, which
# are then replaced on another node. With `kubernetes`, they are neither frozen nor replaced. A pod can override this with the
# annotation raftsman.io/fencing (`freeze` or `kubernetes`). See docs/fencing.md.
# timing:
#   nodeGraceSeconds: 5           # time without a heartbeat until a node is lost; if unset, it grows above 300 nodes
#   defaultTolerationSeconds: 0   # time on a lost node for pods that can fail over and have no tolerations of their own
#   reads: quorum                 # `lease` saves a round trip, but is unsafe if masters are VMs that can be suspended or migrated
#   fencing: auto
#   fencingDeadlineSeconds: 30    # time from the last acknowledged renewal until pods are frozen; change it on the masters first

# Every master keeps backups in its dataDir. This section also uploads them to an S3-compatible store.
# backup:
#   passphraseFile: /etc/raftsman/passphrase
#   s3: { endpoint: "https://s3.example.com", bucket: backups, prefix: prod, credentialsFile: /etc/raftsman/s3-credentials }

# OpenID Connect issuers, as in Kubernetes' AuthenticationConfiguration. The additional field `tokenFile` names a static token file.
# authentication:
#   jwt:
#   - issuer: { url: https://login.example.com, audiences: [kubernetes] }
#     claimMappings: { username: { claim: sub, prefix: "example:" }, groups: { claim: groups, prefix: "example:" } }

# Audit log. The policy file holds an audit.k8s.io/v1 Policy, and must exist on every master.
# audit: { policyFile: /etc/raftsman/audit-policy.yaml, log: { path: /var/log/raftsman/audit.log, maxSize: 100, maxBackups: 10 } }

# Encryption at rest. By default, masters encrypt only Secrets, and store the key with their other keys.
# encryption: { resources: [secrets, configmaps], keyFile: /run/keys/disk.key }

# Node settings, named as in a KubeletConfiguration.
# kubelet:
#   evictionHard: { memory.available: 100Mi, nodefs.available: 5% }
#   systemReserved: { cpu: 100m }
#   shutdownGracePeriod: 30s
#   imageGCHighThresholdPercent: 85   # unused images are deleted when the disk is this full
#   imageGCLowThresholdPercent: 80    # deletion stops at this usage
#   imageMaximumGCAge: 720h
#   maxParallelImagePulls: 4

# Image registries, in the format of k3s' registries.yaml. The credentials apply to all pods of a node, and are tried after a
# pod's own imagePullSecrets.
# registries:
#   mirrors:
#     docker.io: { endpoint: ["https://mirror.example.com:5000"] }    # tried before the registry; "*" matches all other registries
#     "10.0.0.9:5000": { endpoint: ["http://10.0.0.9:5000"] }         # a registry without TLS
#   configs:
#     "mirror.example.com:5000":
#       auth: { username: me, password: secret }
#       tls: { ca_file: /etc/raftsman/registry-ca.crt }               # or insecure_skip_verify: true
#   credentialsFile: /etc/raftsman/docker-config.json                 # as written by `docker login`; credential helpers work
#   # Kubelet credential provider plugins.
#   credentialProviders: { config: /etc/raftsman/providers.yaml, binDir: /usr/local/lib/credential-providers }
