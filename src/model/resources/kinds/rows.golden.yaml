# Objects and the rows that upstream prints for them, at 2026-03-04T05:06:07Z; cells are joined by ' | '.
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Pending"}}
row: "x | 0/1 | Pending | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "nodeName": "n1", "readinessGates": [{"conditionType": "g/a"}, {"conditionType": "g/b"}]}, "status": {"phase": "Running", "podIP": "10.244.0.5", "podIPs": [{"ip": "10.244.0.5"}], "nominatedNodeName": "n2", "conditions": [{"type": "g/a", "status": "True"}], "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": true, "restartCount": 2, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}, "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-03-04T05:01:07Z"}}}]}}
row: "x | 1/1 | Running | 2 (5m ago) | 6m | 10.244.0.5 | n1 | n2 | 1/2"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Running", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-03-04T05:06:00Z"}}}]}}
row: "x | 0/1 | CrashLoopBackOff | 3 (7s ago) | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Pending", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"waiting": {"reason": "ImagePullBackOff"}}}]}}
row: "x | 0/1 | ImagePullBackOff | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Succeeded", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}]}}
row: "x | 0/1 | Completed | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Failed", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 1, "reason": "Error"}}}]}}
row: "x | 0/1 | Error | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Failed", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 3}}}]}}
row: "x | 0/1 | ExitCode:3 | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Failed", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 137, "signal": 9}}}]}}
row: "x | 0/1 | Signal:9 | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Failed", "reason": "Evicted"}}
row: "x | 0/1 | Evicted | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "deletionTimestamp": "2026-03-04T05:06:30Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Running", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}]}}
row: "x | 1/1 | Terminating | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "deletionTimestamp": "2026-03-04T05:06:30Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Succeeded", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}]}}
row: "x | 0/1 | Completed | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "deletionTimestamp": "2026-03-04T05:06:30Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Running", "reason": "NodeLost"}}
row: "x | 0/1 | Unknown | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}]}, "status": {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated"}]}}
row: "x | 0/1 | SchedulingGated | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}, {"name": "b", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}]}}
row: "x | 1/2 | Running | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]}, "status": {"phase": "Running", "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}, {"name": "b", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}]}}
row: "x | 1/2 | NotReady | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i"}, {"name": "q", "image": "i"}]}, "status": {"phase": "Pending", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}, {"name": "q", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"waiting": {"reason": "PodInitializing"}}}], "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"waiting": {"reason": "PodInitializing"}}}]}}
row: "x | 0/1 | Init:0/2 | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i"}, {"name": "q", "image": "i"}]}, "status": {"phase": "Pending", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}, {"name": "q", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}]}}
row: "x | 0/1 | Init:1/2 | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i"}, {"name": "q", "image": "i"}]}, "status": {"phase": "Pending", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": false, "restartCount": 4, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-03-04T05:05:07Z"}}}]}}
row: "x | 0/1 | Init:CrashLoopBackOff | 4 (60s ago) | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i"}, {"name": "q", "image": "i"}]}, "status": {"phase": "Pending", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 2}}}]}}
row: "x | 0/1 | Init:ExitCode:2 | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i"}, {"name": "q", "image": "i"}]}, "status": {"phase": "Pending", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 1, "reason": "Error"}}}]}}
row: "x | 0/1 | Init:Error | 0 | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"containers": [{"name": "a", "image": "i"}], "initContainers": [{"name": "p", "image": "i", "restartPolicy": "Always"}]}, "status": {"phase": "Running", "initContainerStatuses": [{"name": "p", "image": "i", "imageID": "", "ready": true, "restartCount": 1, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}, "lastState": {"terminated": {"exitCode": 1, "finishedAt": "2026-03-04T05:05:07Z"}}, "started": true}], "containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {"startedAt": "2026-03-04T05:00:07Z"}}}]}}
row: "x | 2/2 | Running | 1 (60s ago) | 6m | <none> | <none> | <none> | <none>"
---
object: {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "j"}]}}}, "status": {"replicas": 3, "readyReplicas": 1, "updatedReplicas": 2, "availableReplicas": 1}}
row: "x | 1/3 | 2 | 1 | 6m | a,b | i:1,j | app=web"
---
object: {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"replicas": 3, "selector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "api"]}]}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "j"}]}}}, "status": {"replicas": 2, "readyReplicas": 1}}
row: "x | 3 | 2 | 1 | 6m | a,b | i:1,j | app in (api,web)"
---
object: {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"replicas": 3, "selector": {"app": "web", "tier": "f"}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "j"}]}}}, "status": {"replicas": 3, "readyReplicas": 3}}
row: "x | 3 | 3 | 3 | 6m | a,b | i:1,j | app=web,tier=f"
---
object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"type": "NodePort", "clusterIP": "10.96.0.7", "selector": {"app": "web"}, "ports": [{"port": 8080, "nodePort": 30001, "protocol": "TCP"}, {"name": "u", "port": 53, "protocol": "UDP"}]}}
row: "x | NodePort | 10.96.0.7 | <none> | 8080:30001/TCP,53/UDP | 6m | app=web"
---
object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"type": "ClusterIP", "clusterIP": "None", "externalIPs": ["1.2.3.4", "1.2.3.5"]}}
row: "x | ClusterIP | None | 1.2.3.4,1.2.3.5 | <none> | 6m | <none>"
---
object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.7", "ports": [{"port": 80, "protocol": "TCP"}]}}
row: "x | LoadBalancer | 10.96.0.7 | <pending> | 80/TCP | 6m | <none>"
---
object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"type": "ExternalName", "externalName": "example.com"}}
row: "x | ExternalName | <none> | example.com | <none> | 6m | <none>"
---
object: {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}}
row: "x | <none> | 6m"
---
object: {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "subsets": [{"addresses": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}], "ports": [{"port": 80}, {"port": 443}]}]}
row: "x | 10.0.0.1:80,10.0.0.2:80,10.0.0.1:443 + 1 more... | 6m"
---
object: {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "addressType": "IPv4", "ports": [{"name": "", "port": 80, "protocol": "TCP"}], "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"]}]}
row: "x | IPv4 | 80 | 10.0.0.1,10.0.0.2 | 6m"
---
object: {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "addressType": "IPv4", "endpoints": []}
row: "x | IPv4 | <unset> | <unset> | 6m"
---
object: {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "labels": {"node-role.kubernetes.io/control-plane": "", "kubernetes.io/role": "edge"}}, "spec": {"unschedulable": true}, "status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.89.0.11"}], "nodeInfo": {"kubeletVersion": "v1.36.0", "osImage": "Debian GNU/Linux 12", "kernelVersion": "6.1.0", "containerRuntimeVersion": "raftsman://0.1", "architecture": "", "bootID": "", "kubeProxyVersion": "", "machineID": "", "operatingSystem": "", "systemUUID": ""}}}
row: "x | Ready,SchedulingDisabled | control-plane,edge | 6m | v1.36.0 | 10.89.0.11 | <none> | Debian GNU/Linux 12 | 6.1.0 | raftsman://0.1"
---
object: {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
row: "x | NotReady | <none> | 6m |  | <none> | <none> | <unknown> | <unknown> | <unknown>"
---
object: {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "status": {"phase": "Terminating"}}
row: "x | Terminating | 6m"
---
object: {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "data": {"a": "1", "b": "2"}, "binaryData": {"c": "AA=="}}
row: "x | 3 | 6m"
---
object: {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "type": "Opaque", "data": {"a": "AA=="}}
row: "x | Opaque | 1 | 6m"
---
object: {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}}
row: "x | 0 | 6m"
---
object: {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "type": "Warning", "reason": "BackOff", "message": " it failed\n", "count": 3, "involvedObject": {"kind": "Pod", "name": "web", "fieldPath": "spec.containers{a}"}, "source": {"component": "kubelet", "host": "n1"}, "firstTimestamp": "2026-03-04T05:00:07Z", "lastTimestamp": "2026-03-04T05:06:00Z"}
row: "7s | Warning | BackOff | pod/web | spec.containers{a} | kubelet, n1 | it failed | 6m | 3 | x"
---
object: {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "type": "Normal", "reason": "Scheduled", "message": "m", "involvedObject": {"kind": "Pod", "name": "web"}, "reportingComponent": "default-scheduler", "reportingInstance": "m1", "eventTime": "2026-03-04T05:05:57.000000Z"}
row: "10s | Normal | Scheduled | pod/web |  | default-scheduler, m1 | m | 10s | 1 | x"
---
object: {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"holderIdentity": "n1"}}
row: "x | n1 | 6m"
---
object: {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"maxUnavailable": "30%"}, "status": {"disruptionsAllowed": 2}}
row: "x | N/A | 30% | 2 | 6m"
---
object: {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"minAvailable": 1}}
row: "x | 1 | N/A | 0 | 6m"
---
object: {"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "x"}, "template": {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [{"name": "a", "image": "i:1"}]}}}
row: "x | a | i:1 | app=a"
---
object: {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "minReplicas": 2, "maxReplicas": 9, "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}, {"type": "ContainerResource", "containerResource": {"name": "memory", "container": "c", "target": {"type": "AverageValue", "averageValue": "1Gi"}}}, {"type": "Pods", "pods": {}}]}, "status": {"currentReplicas": 3, "desiredReplicas": 3, "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 42, "averageValue": "42m"}}}]}}
row: "x | Deployment/web | cpu: 42%/80%, memory: <unknown>/1Gi + 1 more... | 2 | 9 | 3 | 6m"
---
object: {"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "ownerReferences": [{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "u", "controller": true}]}, "revision": 2, "data": {}}
row: "x | daemonset.apps/d | 2 | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": {"name": "10.96.0.1", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "kubernetes"}}}
row: "10.96.0.1 | services/default/kubernetes | 6m"
---
object: {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "value": 1000, "globalDefault": true, "preemptionPolicy": "Never"}
row: "x | 1000 | true | 6m | Never"
---
object: {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"hard": {"pods": "5"}}, "status": {"hard": {"pods": "5", "limits.cpu": "2", "cpu": "1"}, "used": {"pods": "1", "cpu": "500m"}}}
row: "x | cpu: 500m/1, pods: 1/5 | limits.cpu: 0/2 | 6m"
---
object: {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"limits": []}}
row: "x | 2026-03-04T05:00:07Z"
---
object: {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "webhooks": [{"name": "a.b.c", "clientConfig": {"url": "https://x"}, "sideEffects": "None", "admissionReviewVersions": ["v1"]}]}
row: "x | 1 | 6m"
---
object: {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"paramKind": {"apiVersion": "x.io/v1", "kind": "Limit"}, "validations": [{"expression": "true"}]}}
row: "x | 1 | x.io/v1/Limit | 6m"
---
object: {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"policyName": "p", "validationActions": ["Deny"], "paramRef": {"name": "l", "parameterNotFoundAction": "Deny"}}}
row: "x | p | */l | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"ingressClassName": "nginx", "tls": [{}], "rules": [{"host": "a"}, {"host": "b"}, {"host": "c"}, {"host": "d"}, {}]}, "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.2"}, {"ip": "10.0.0.1"}, {"hostname": "h"}]}}}
row: "x | nginx | a,b,c + 2 more... | 10.0.0.1,10.0.0.2,h | 80, 443 | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"rules": [{}]}}
row: "x | <none> | * |  | 80 | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}, "spec": {"controller": "x.io/c", "parameters": {"apiGroup": "x.io", "kind": "P", "name": "p"}}}
row: "x (default) | x.io/c | P.x.io/p | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"podSelector": {"matchLabels": {"app": "web"}}}}
row: "x | app=web | 6m"
---
object: {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"cidrs": ["10.96.0.0/16", "fd00::/112"]}}
row: "x | 10.96.0.0/16,fd00::/112 | 6m"
---
object: {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "handler": "runc"}
row: "x | runc | 6m"
---
object: {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"selector": {"matchLabels": {"app": "a"}}, "template": {"spec": {"nodeSelector": {"disk": "fast"}, "containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "j"}]}}}, "status": {"desiredNumberScheduled": 5, "currentNumberScheduled": 4, "numberReady": 3, "updatedNumberScheduled": 2, "numberAvailable": 1, "numberMisscheduled": 0}}
row: "x | 5 | 4 | 3 | 2 | 1 | disk=fast | 6m | a,b | i:1,j | app=a"
---
object: {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"schedule": "*/5 * * * *", "suspend": false, "jobTemplate": {"spec": {"template": {"spec": {"containers": [{"name": "a", "image": "i:1"}]}}}}}, "status": {"lastScheduleTime": "2026-03-04T05:05:00Z", "active": [{"name": "x-1"}]}}
row: "x | */5 * * * * | <none> | False | 1 | 67s | 6m | a | i:1 | <none>"
---
object: {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.x.io", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"version": "v1", "group": "x.io", "groupPriorityMinimum": 1, "versionPriority": 1, "service": {"namespace": "a", "name": "b"}}, "status": {"conditions": [{"type": "Available", "status": "False", "reason": "ServiceNotFound"}]}}
row: "v1.x.io | a/b | False (ServiceNotFound) | 6m"
---
object: {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"request": "aGk=", "signerName": "x.io/a", "username": "jane", "expirationSeconds": 3600}, "status": {"certificate": "aGk=", "conditions": [{"type": "Approved", "status": "True"}]}}
row: "x | 6m | x.io/a | jane | 60m | Approved,Issued"
---
object: {"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"attachRequired": false, "volumeLifecycleModes": ["Persistent", "Ephemeral"], "tokenRequests": [{"audience": "a"}]}}
row: "x | false | false | false | a | false | Persistent,Ephemeral | 6m"
---
object: {"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"drivers": [{"name": "a", "nodeID": "b"}]}}
row: "x | 1 | 6m"
---
object: {"apiVersion": "storage.k8s.io/v1", "kind": "CSIStorageCapacity", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "storageClassName": "fast"}
row: "x | fast | <unset>"
---
object: {"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"attacher": "x.io", "nodeName": "n1", "source": {"persistentVolumeName": "v"}}, "status": {"attached": true}}
row: "x | x.io | v | n1 | true | 6m"
---
object: {"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttributesClass", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "driverName": "x.io"}
row: "x | x.io | 6m"
---
object: {"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"matchingPrecedence": 5, "priorityLevelConfiguration": {"name": "l"}}, "status": {"conditions": [{"type": "Dangling", "status": "False"}]}}
row: "x | l | 5 | <none> | 6m | False"
---
object: {"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "PriorityLevelConfiguration", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": 30, "limitResponse": {"type": "Reject"}}}}
row: "x | Limited | 30 | <none> | <none> | <none> | 6m"
---
object: {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "x", "namespace": "d", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {}, "status": {"allocation": {}, "reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}]}}
row: "x | allocated,reserved | 6m"
---
object: {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {"nodeName": "n1", "driver": "x.io", "pool": {"name": "p", "generation": 0, "resourceSliceCount": 1}}}
row: "x | n1 | x.io | p | 6m"
---
object: {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": {"name": "x", "creationTimestamp": "2026-03-04T05:00:07Z"}, "spec": {}}
row: "x | 6m"
