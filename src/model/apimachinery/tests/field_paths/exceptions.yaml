# The strings that reach an accessor, and are rightly in no schema. A file or a path that excuses nothing fails the test.
#
# files: prefixes of the files in which the strings stand, relative to src.
# paths: the strings. Leave them out only for files that read no Kubernetes objects.

# Built-in kinds, spelled differently on purpose.

- reason: upstream's spelling in validation errors and in a field selector
  files: [model/resources/kinds/]
  paths:
    - metadata.nodeSwapStatus.capacity
    - metadata.taints[{index}]
    - spec.LoadBalancerSourceRanges
    - spec.attachedRequired
    - spec.persistentvolumesource
    - status.Phase
    - status.conditions[{index}].Type
    - status.successful
- reason: the downward API's former name of spec.nodeName
  files: [model/resources/kinds/pod/downward_api.rs, node/objects/pod/downward.rs]
  paths: [spec.host]
- reason: removed from a copy of spec.dataSourceRef, which has this field
  files: [model/resources/kinds/claim/data_source.rs]
  paths: [spec.dataSource.namespace]
- reason: the annotations of autoscaling/v1, in which % stands for a prefix
  files: [model/resources/kinds/horizontal_pod_autoscaler/v1.rs]
  paths: ["%AverageUtilization", "%AverageValue", "%Value", ScaleDown, ScaleUp, metricName, metricSelector]
- reason: the keys of managed fields, and a directive of strategic merge patches
  files: [control/]
  paths:
    - $patch
    - /fieldsV1/f:spec/f:nodeName
    - f:binaryData
    - f:data
    - f:nodePort
    - f:spec
    - f:spec.f:template.f:spec
    - fieldsV1.f:spec.f:ports

# Kubernetes' types that types.txt lacks.

- reason: AdmissionReview and ConversionReview
  files: [control/apiserver/admission/webhook/, control/apiserver/write/convert.rs, tools/bench/scenario/jobs/catalog/admission.rs]
  paths:
    [auditAnnotations, object, oldObject, requestSubResource, response, response.uid, status.code, status.details, subResource, uid, warnings]
- reason: Table
  files: [control/apiserver/, tools/cli/]
  paths: [cells, columnDefinitions, rows]
- reason: aggregated discovery
  files: [tools/cli/resources/discovery.rs]
  paths: [resources]
- reason: metrics.k8s.io with our history of samples, and the kubelet's summary
  files: [control/apiserver/usage/, tools/cli/top/, tools/cli/volume/replicated/usage.rs]
  paths: [past, timestamp, usage, volume]
- reason: a terminal's size in a stream, and kube-proxy's health check
  files: [control/apiserver/stream/channels.rs, node/monitoring/proxy_status.rs]
  paths: [Height, Width, nodeEligible]
- reason: kubeconfig files and ExecCredential
  files:
    - control/apiserver/audit/kubeconfig.rs
    - tools/client/connect/credential_plugin.rs
    - tools/client/kubeconfig/
    - tools/local/command/cluster_dir.rs
    - tools/local/command/kubeconfig.rs
- reason: OpenAPI documents
  files: [model/resources/openapi/]

# Other projects' documents.

- reason: the Gateway API, whose CRDs users install
  files: [addons/gateway/plan/, tools/cli/check/upgrade/rules/gateway_]
  paths:
    - ancestors
    - attachedListenerSets
    - controllerName
    - listeners
    - matches
    - parents
    - sectionName
    - spec.addresses
    - spec.gatewayClassName
    - spec.infrastructure.annotations[{key}]
    - spec.infrastructure.labels[{key}]
    - spec.infrastructure.parametersRef
    - spec.options
    - spec.parametersRef
    - spec.targetRefs
    - status.ancestors
    - status.parents
- reason: OIDC claims
  files: [control/apiserver/auth/oidc/]
- reason: OCI runtime configurations, and an image registry's errors
  files: [node/runtime/pods/oci/, node/runtime/pods/staging.rs, node/runtime/images/registry/]
- reason: OpenSearch and OTLP
  files: [diagnostics/logs/search/archive.rs, diagnostics/logs/ship/]
- reason: the benchmarks' own CRDs and kubeconfig, and fio's results
  files: [tools/bench/scenario/jobs/, tools/bench/scenario/volumes/]
  paths:
    - /clusters/0/cluster/certificate-authority-data
    - /clusters/0/cluster/server
    - /users/0/user/client-certificate-data
    - /users/0/user/client-key-data
    - backends
    - data
    - jobs
    - path
    - synced
    - value
    - write

# raftsman's own documents.

- reason: a CSI volume's record on a node
  files: [node/volumes/csi/record.rs]
  paths: [targetPath]
- reason: the responses of /raftsman/v1
  files: [control/apiserver/http/handler.rs, master/admin/, master/problems/, tools/]
  paths:
    [advice, already, applied, authorityDays, backups, caNotice, certificateDays, clusterLevel, committed, config, controllersDown,
     diskFree, diskTotal, epoch, full, fullDisks, issuedUntil, lag, lastSeenMillis, last_log, leader, level, lowDisks, masters,
     member, members, outOfDisk, quotaBytes, registered, removed, replaces, retired, signing, signs, store, term, tiebreaker,
     unknownResources, usedBytes, virtualAddress, voter, warnings]
- reason: the output of `raftsman status`, and the summary of pods that it reads
  files: [tools/cli/status/]
  paths: [controlPlane, federation, hidden, kubeconfigDays, lastKnown, omittedProblems, phases, problem, process, total, waitingMasters]
- reason: configuration files and fault schedules
  files: [diagnostics/support/, tools/chaos/schedule/, tools/cli/check/upgrade/rules/backup_directory.rs, tools/deploy/input/]
  paths: [backup, dataDir, dir, enabled, fault, passphraseFile, timing]
- reason: a pod CIDR's reservation, the journal of a moved volume, and the gateway's record of hosts
  files: [control/apiserver/allocator/pod_cidrs.rs, master/backups/volumes/coverage.rs, master/problems/rules/gateway.rs]
  paths: [claim, conflicts, node, range]

# No fields at all.

- reason: keys of resource lists
  files: [control/, model/api/, node/, tools/cli/]
  paths: [cpu, memory]
- reason: keys of Secrets, and annotations of ingress-nginx
  files: [addons/gateway/plan/ingress/, model/resources/kinds/secret.rs]
  paths: [auth, auth-secret-type, auth-tls-verify-client, password]
- reason: names of resources and files in the CLI's own maps
  files: [tools/cli/backup/volumes.rs, tools/cli/check/tenants/findings.rs, tools/cli/support/remote.rs]
  paths: [events, persistentvolumeclaims, services, status.txt]
- reason: a query parameter, the labels of a metric, a directory of a repository, and a DNS label in a slice pattern
  files: [control/apiserver/http/params.rs, control/scheduler/metrics.rs, master/backups/volumes/session.rs, node/network/dns/lookup.rs]
  paths: [backoff, dns, gated, keys, timeout]
