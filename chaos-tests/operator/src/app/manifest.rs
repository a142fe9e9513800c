//! An app's API objects, which are the same for simulated and real clusters.

use super::{App, Owner, SHORT_TOLERATION_SECONDS, Trait, Volume};
use serde_json::{Value, json};

pub const ATTACHING_DRIVER: &str = "network.example.com";
pub const LOCAL_DRIVER: &str = "disks.example.com";
/// The topology key of [`LOCAL_DRIVER`].
pub const LOCAL_DRIVER_KEY: &str = "disks.example.com/node";
pub const IMAGE: &str = "raftsman.local/busybox:1";
/// Real hosts replace this with a directory of the machine.
pub const SHARED_DIR: &str = "/SHARED";

const HOSTNAME: &str = "kubernetes.io/hostname";
/// In a local cluster, each host has its own.
const HOST_DIR: &str = "/var/lib/kubelet";

/// Serves the pod's UID, and reports what it found in its volume twice a second; `../real/apps.rs` reads both. The
/// report is in `/dev/shm`, because another volume would change how the pod fails over.
const SCRIPT: &str = r#"
echo $POD >/dev/shm/index.html
httpd -p 8080 -h /dev/shm
token=0
if [ -d /data ]; then
  until [ -s /data/$APP.token ]; do echo 1$RANDOM$RANDOM >/data/$APP.token || sleep 1; done
  read token </data/$APP.token
fi
while :; do
  read now _ </proc/uptime
  [ ! -d /data ] || echo $now >/data/$APP.written
  echo $APP $POD $NODE $ADDRESS $token $now >>/dev/shm/app-ticks
  sleep 0.5
done
"#;

fn namespace(index: usize) -> String {
    format!("app{index}")
}

/// The app that has this namespace.
pub fn index_of(namespace: &str) -> Option<usize> {
    namespace.strip_prefix("app")?.parse().ok()
}

/// The objects in the order in which to apply them. The pod starts on the node `home`.
pub fn manifest(app: &App, index: usize, home: &str) -> Vec<Value> {
    let namespace = namespace(index);

    let mut objects = namespace_objects(app, &namespace);
    objects.extend(app.traits.iter().filter_map(|each| policy(*each, &namespace)));
    objects.extend(storage_objects(app.volume, &namespace, home));
    objects.push(owner(app.owner, &namespace, template(app, index, home)));

    objects
}

fn object(api_version: &str, kind: &str, namespace: &str, spec: Value) -> Value {
    let metadata = json!({ "name": "app", "namespace": namespace });
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec })
}

/// A tenant's default quota and Pod Security level would reject most volumes, so it has its own.
fn namespace_objects(app: &App, name: &str) -> Vec<Value> {
    let labels = json!({ "app": name, "pod-security.kubernetes.io/enforce": "privileged" });
    let plain = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name, "labels": labels } });
    if !app.has(Trait::Tenant) {
        return vec![plain];
    }

    let mut quota = object("v1", "ResourceQuota", name, json!({ "hard": { "pods": "10" } }));
    quota["metadata"]["name"] = json!("tenant");

    let mut tenant = plain.clone();
    tenant["metadata"]["labels"][raftsman_api::tenant::LABEL] = json!("true");

    vec![plain, quota, tenant]
}

fn policy(kind: Trait, own_namespace: &str) -> Option<Value> {
    let first_app = json!({ "namespaceSelector": { "matchLabels": { "app": namespace(0) } } });
    let spec = match kind {
        Trait::DenyIngress => json!({ "podSelector": {}, "policyTypes": ["Ingress"] }),
        Trait::DenyEgress => json!({ "podSelector": {}, "policyTypes": ["Egress"] }),
        Trait::AdmitFirst => json!({ "podSelector": {}, "ingress": [{ "from": [first_app] }] }),
        _ => return None,
    };

    let mut policy = object("networking.k8s.io/v1", "NetworkPolicy", own_namespace, spec);
    policy["metadata"]["name"] = json!(crate::sequence::name(&kind));
    Some(policy)
}

fn claim_spec(class: &str) -> Value {
    let resources = json!({ "requests": { "storage": "1Mi" } });
    json!({ "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": resources })
}

fn node_term(key: &str, node: &str) -> Value {
    json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [node] }] })
}

fn storage_objects(volume: Volume, namespace: &str, home: &str) -> Vec<Value> {
    let claim = |class: &str| object("v1", "PersistentVolumeClaim", namespace, claim_spec(class));
    let affinity = |key: &str| json!({ "required": { "nodeSelectorTerms": [node_term(key, home)] } });
    let csi = |driver: &str| json!({ "driver": driver, "volumeHandle": namespace });

    let mut spec = match volume {
        Volume::LocalPathClaim => return vec![claim("local-path")],
        Volume::HostPathClaim => json!({ "hostPath": host_path(HOST_DIR, namespace) }),
        Volume::SharedPathClaim => json!({ "hostPath": host_path(SHARED_DIR, namespace) }),
        Volume::LocalClaim => json!({ "local": { "path": HOST_DIR }, "nodeAffinity": affinity(HOSTNAME) }),
        Volume::NfsClaim => json!({ "nfs": nfs(namespace) }),
        Volume::CsiClaim => json!({ "csi": csi(ATTACHING_DRIVER) }),
        Volume::LocalCsiClaim => json!({ "csi": csi(LOCAL_DRIVER), "nodeAffinity": affinity(LOCAL_DRIVER_KEY) }),
        _ => return Vec::new(),
    };
    spec["storageClassName"] = json!(namespace);
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec["capacity"] = json!({ "storage": "1Mi" });

    let metadata = json!({ "name": namespace });
    vec![
        json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec }),
        claim(namespace),
    ]
}

fn host_path(parent: &str, namespace: &str) -> Value {
    json!({ "path": format!("{parent}/{namespace}"), "type": "DirectoryOrCreate" })
}

fn nfs(namespace: &str) -> Value {
    json!({ "server": "nfs.invalid", "path": format!("/{namespace}") })
}

fn pod_volume(volume: Volume, namespace: &str) -> Value {
    let mut declared = match volume {
        Volume::ConfigMap => json!({ "configMap": { "name": "app", "optional": true } }),
        Volume::EmptyDir => json!({ "emptyDir": {} }),
        Volume::Memory => json!({ "emptyDir": { "medium": "Memory" } }),
        Volume::Ephemeral => json!({ "ephemeral": { "volumeClaimTemplate": { "spec": claim_spec("local-path") } } }),
        Volume::HostPath => json!({ "hostPath": host_path(HOST_DIR, namespace) }),
        Volume::Nfs => json!({ "nfs": nfs(namespace) }),
        _ => json!({ "persistentVolumeClaim": { "claimName": "app" } }),
    };

    declared["name"] = json!("data");
    declared
}

fn template(app: &App, index: usize, home: &str) -> Value {
    let mount_path = if app.volume == Volume::ConfigMap { "/config" } else { "/data" };
    let mut volumes = vec![pod_volume(app.volume, &namespace(index))];
    let mut mounts = vec![json!({ "name": "data", "mountPath": mount_path })];
    if app.has(Trait::Tmp) {
        volumes.push(json!({ "name": "tmp", "emptyDir": {} }));
        mounts.push(json!({ "name": "tmp", "mountPath": "/tmp" }));
    }

    let field = |name: &str, path: &str| json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": path } } });
    let container = json!({
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", SCRIPT],
        "env": [
            { "name": "APP", "value": index.to_string() },
            field("POD", "metadata.uid"),
            field("NODE", "spec.nodeName"),
            field("ADDRESS", "status.podIP"),
        ],
        "volumeMounts": mounts,
    });

    let preference = json!([{ "weight": 100, "preference": node_term(HOSTNAME, home) }]);
    let mut template = json!({
        "metadata": { "labels": { "app": "app" } },
        "spec": {
            "containers": [container],
            "volumes": volumes,
            "affinity": { "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": preference } },
            "terminationGracePeriodSeconds": 3,
            "automountServiceAccountToken": false,
        },
    });

    // A DaemonSet has one pod only if it selects one node.
    let daemon_selector = (app.owner == Owner::DaemonSet).then_some(&Trait::NodeSelector);
    for constraint in app.traits.iter().chain(daemon_selector) {
        constrain(&mut template, *constraint, home);
    }
    template
}

fn constrain(template: &mut Value, constraint: Trait, home: &str) {
    let own_pods = json!({ "matchLabels": { "app": "app" } });
    let tolerations = |seconds: Option<u64>| {
        Value::from_iter(["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"].map(|key| {
            let mut toleration = json!({ "key": key, "operator": "Exists", "effect": "NoExecute" });
            if let Some(seconds) = seconds {
                toleration["tolerationSeconds"] = json!(seconds);
            }
            toleration
        }))
    };

    match constraint {
        Trait::NodeSelector => template["spec"]["nodeSelector"] = json!({ HOSTNAME: home }),
        Trait::NodeName => template["spec"]["nodeName"] = json!(home),
        Trait::AntiAffinity => {
            let terms = json!([{ "topologyKey": HOSTNAME, "labelSelector": own_pods }]);
            template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = terms;
        }
        Trait::Spread => {
            template["spec"]["topologySpreadConstraints"] = json!([
                { "maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": own_pods },
            ]);
        }
        Trait::ShortToleration => template["spec"]["tolerations"] = tolerations(Some(SHORT_TOLERATION_SECONDS)),
        Trait::EndlessToleration => template["spec"]["tolerations"] = tolerations(None),
        Trait::NotSafeToEvict => {
            template["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict"] = json!("false");
        }
        Trait::Freeze => template["metadata"]["annotations"]["raftsman.io/fencing"] = json!("freeze"),
        Trait::Unfenced => template["metadata"]["annotations"]["raftsman.io/fencing"] = json!("kubernetes"),
        _ => {}
    }
}

fn owner(owner: Owner, namespace: &str, template: Value) -> Value {
    let mut spec = json!({ "selector": { "matchLabels": { "app": "app" } }, "template": template });

    let (api_version, kind) = match owner {
        Owner::Deployment => ("apps/v1", "Deployment"),
        Owner::ReplicaSet => ("apps/v1", "ReplicaSet"),
        Owner::StatefulSet => ("apps/v1", "StatefulSet"),
        Owner::DaemonSet => ("apps/v1", "DaemonSet"),
        Owner::ReplicationController => {
            spec["selector"] = json!({ "app": "app" });
            ("v1", "ReplicationController")
        }
        Owner::Job => {
            spec["manualSelector"] = json!(true);
            spec["backoffLimit"] = json!(100);
            spec["template"]["spec"]["restartPolicy"] = json!("OnFailure");
            ("batch/v1", "Job")
        }
        Owner::Custom | Owner::Bare => return pod(owner, namespace, spec["template"].take()),
    };

    object(api_version, kind, namespace, spec)
}

fn pod(owner: Owner, namespace: &str, mut pod: Value) -> Value {
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!("app");
    pod["metadata"]["namespace"] = json!(namespace);

    if owner == Owner::Custom {
        pod["metadata"]["ownerReferences"] = json!([
            { "apiVersion": "example.com/v1", "kind": "ReplicaSet", "name": "app", "uid": namespace, "controller": true },
        ]);
    }
    pod
}
