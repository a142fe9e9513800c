//! Clusters whose numbers are as large and as small as the API lets them be: whoever plans must neither overflow nor take time
//! or memory for a number.

mod placement;
mod upkeep;

use super::Cluster;
use crate::objects::PODS;
use crate::{Action, ContainerUse, Plan, PodUse};
use raftsman_api::registry;
use serde_json::{Value, json};
use std::time::Duration;

/// Chains that a plan may have for what it makes or deletes.
const CHAINS: usize = 2 * crate::plan::BURST;
/// And for each object that exists.
const CHAINS_FOR_EACH: usize = 8;

const COUNTS: [i64; 9] = [0, 1, 3, 1000, 50_000_000, i32::MAX as i64 - 1, i32::MAX as i64, i64::MAX, -1];
const QUANTITIES: [&str; 8] = ["0", "1n", "100m", "3", "8Gi", "7Ei", "9223372036854775807", "1e30"];
const PERCENTAGES: [&str; 4] = ["0%", "33%", "100%", "99999999999%"];

/// Numbers that follow from a seed (splitmix64).
pub struct Dice(pub u64);

/// A JSON pointer, and what may stand there.
type Place<'a> = (&'a str, fn(&mut Dice) -> Value);

impl Dice {
    /// The next one.
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn any<T: Clone>(&mut self, of: &[T]) -> T {
        of[usize::try_from(self.roll() % of.len() as u64).unwrap()].clone()
    }

    fn count(&mut self) -> Value {
        self.any(&COUNTS).into()
    }

    fn quantity(&mut self) -> Value {
        self.any(&QUANTITIES).into()
    }

    fn portion(&mut self) -> Value {
        if self.roll().is_multiple_of(2) { self.any(&PERCENTAGES).into() } else { self.count() }
    }

    /// Gives the numbers at these places (JSON pointers) other values, where the API takes them.
    fn vary(&mut self, mut object: Value, places: &[Place<'_>]) -> Value {
        let wrong = causes(&object);
        assert!(wrong.is_empty(), "{wrong:?} {object}");
        for (place, value) in places {
            let mut changed = object.clone();
            *changed.pointer_mut(place).unwrap_or_else(|| panic!("no {place} in {object}")) = value(self);
            if causes(&changed).is_empty() {
                object = changed;
            }
        }
        object
    }
}

fn causes(object: &Value) -> Vec<String> {
    let (group, version) = object["apiVersion"].as_str().unwrap().rsplit_once('/').unwrap_or(("", "v1"));
    let kind = registry::by_kind(group, version, object["kind"].as_str().unwrap()).unwrap();
    let mut object = object.clone();
    kind.default(&mut object);
    let decoded = kind.decode(object.clone()).err().unwrap_or_default();
    decoded.iter().chain(&kind.validate(&object)).map(|cause| format!("{cause:?}")).collect()
}

fn owned(mut object: Value, kind: &str, owner: &raftsman_state::Object) -> Value {
    object["metadata"]["ownerReferences"] = json!([{
        "apiVersion": if kind == "Job" { "batch/v1" } else { "apps/v1" }, "kind": kind, "name": owner.key.name(),
        "uid": &*owner.meta.uid, "controller": true, "blockOwnerDeletion": true,
    }]);
    object
}

fn template(app: &str, image: &str) -> Value {
    let container = json!({
        "name": "c", "image": image, "ports": [{"name": "http", "containerPort": 80}],
        "resources": {"requests": {"cpu": "1", "memory": "1Gi"}},
    });
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [container]}})
}

fn pod(dice: &mut Dice, name: &str, app: &str) -> Value {
    let template = template(app, "i");
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x", "labels": {"app": app}},
        "spec": template["spec"],
        "status": {"phase": "Running", "podIP": "10.0.0.9", "conditions": [
            {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-02T03:00:00Z"},
        ]},
    });
    pod["spec"]["priority"] = 0.into();
    pod["spec"]["terminationGracePeriodSeconds"] = 30.into();
    pod["spec"]["containers"][0]["ports"][0]["hostPort"] = 80.into();
    pod["spec"]["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3}]);
    let status = json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0});
    pod["status"]["containerStatuses"] = json!([status]);
    let mut pod = dice.vary(
        pod,
        &[
            ("/spec/priority", Dice::count),
            ("/spec/terminationGracePeriodSeconds", Dice::count),
            ("/spec/tolerations/0/tolerationSeconds", Dice::count),
            ("/spec/containers/0/ports/0/containerPort", |dice| dice.any(&[1, 65_535]).into()),
            ("/spec/containers/0/ports/0/hostPort", |dice| dice.any(&[1, 65_535]).into()),
            ("/spec/containers/0/resources/requests/cpu", Dice::quantity),
            ("/spec/containers/0/resources/requests/memory", Dice::quantity),
            ("/status/containerStatuses/0/restartCount", |dice| dice.any(&[0, i32::MAX]).into()),
        ],
    );
    pod["status"]["phase"] = dice.any(&["Pending", "Running", "Running", "Succeeded", "Failed"]).into();
    if !dice.roll().is_multiple_of(3) {
        pod["spec"]["nodeName"] = dice.any(&["n0", "n1", "n2", "gone"]).into();
    }
    if dice.roll().is_multiple_of(4) {
        pod["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = dice.any(&[0, 30, i64::MAX]).into();
    }
    pod
}

/// A small cluster with one of everything that has numbers.
pub fn cluster(seed: u64) -> Cluster {
    let mut dice = Dice(seed);
    let dice = &mut dice;
    let mut cluster = Cluster::default();
    let deleting = dice.roll().is_multiple_of(8);
    let mut namespace = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x"}, "spec": {"finalizers": ["kubernetes"]},
    });
    if deleting {
        namespace["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:00Z".into();
    }
    cluster.put(namespace);
    nodes(dice, &mut cluster);
    replicas(dice, &mut cluster);
    stateful_set(dice, &mut cluster);
    daemon_set(dice, &mut cluster);
    job(dice, &mut cluster);
    cron_job(dice, &mut cluster);
    budget(dice, &mut cluster);
    quota(dice, &mut cluster);
    autoscaler(dice, &mut cluster);
    service(dice, &mut cluster);
    volumes(dice, &mut cluster);
    placement::choosy_pods(dice, &mut cluster);
    placement::driven_volumes(dice, &mut cluster);
    placement::devices(dice, &mut cluster);
    upkeep::addresses(dice, &mut cluster);
    upkeep::passing(dice, &mut cluster);
    cluster
}

fn nodes(dice: &mut Dice, cluster: &mut Cluster) {
    for name in ["n0", "n1", "n2"] {
        let taint = json!({"key": "k", "effect": dice.any(&["NoExecute", "PreferNoSchedule"]), "timeAdded": "0001-01-01T00:00:00Z"});
        let taints = if dice.roll().is_multiple_of(4) { vec![taint] } else { Vec::new() };
        let mut labels = json!({placement::ZONE: dice.any(&["a", "b"]), placement::SIZE: dice.any(&placement::SIZES)});
        if name == "n1" && dice.roll().is_multiple_of(3) {
            labels[raftsman_api::simulation::LABEL] = "true".into();
        }
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": labels, "annotations": {
                "raftsman.io/fencing": "freeze", "raftsman.io/fencing-deadline-seconds": dice.any(&["0", "4294967295", "x"]),
            }},
            "spec": {"podCIDR": "", "taints": taints, "unschedulable": name == "n2" && dice.roll().is_multiple_of(4)},
            "status": {
                "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
                "conditions": [{"type": "Ready", "status": dice.any(&["True", "True", "False", "Unknown"])}],
                "images": [{"names": ["i:latest"], "sizeBytes": 1}],
            },
        });
        cluster.put(dice.vary(
            node,
            &[
                ("/spec/podCIDR", |dice| dice.any(&["0.0.0.0/0", "10.244.0.0/16", "10.244.1.0/24"]).into()),
                ("/status/allocatable/cpu", Dice::quantity),
                ("/status/allocatable/memory", Dice::quantity),
                ("/status/allocatable/pods", Dice::quantity),
                ("/status/images/0/sizeBytes", Dice::count),
            ],
        ));
    }
}

fn replicas(dice: &mut Dice, cluster: &mut Cluster) {
    let selector = json!({"matchLabels": {"app": "web"}});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "x", "generation": 1, "annotations": {"deployment.kubernetes.io/revision": "1"}},
        "spec": {
            "replicas": 3, "selector": selector, "template": template("web", "v3"), "minReadySeconds": 0,
            "revisionHistoryLimit": 2, "progressDeadlineSeconds": i32::MAX, "paused": dice.roll().is_multiple_of(4),
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        },
        "status": {"replicas": 0, "updatedReplicas": 0, "readyReplicas": 0, "availableReplicas": 0, "collisionCount": 0},
    });
    let deployment = dice.vary(
        deployment,
        &[
            ("/spec/replicas", Dice::count),
            ("/spec/minReadySeconds", Dice::count),
            ("/spec/revisionHistoryLimit", Dice::count),
            ("/spec/progressDeadlineSeconds", Dice::count),
            ("/spec/strategy/rollingUpdate/maxSurge", Dice::portion),
            ("/spec/strategy/rollingUpdate/maxUnavailable", Dice::portion),
            ("/status/replicas", Dice::count),
            ("/status/updatedReplicas", Dice::count),
            ("/status/collisionCount", Dice::count),
        ],
    );
    let deployment = cluster.put(deployment);
    let set = |name: &str, image: &str| {
        let numbers = json!({
            "deployment.kubernetes.io/revision": "9223372036854775807",
            "deployment.kubernetes.io/desired-replicas": "2147483647",
            "deployment.kubernetes.io/max-replicas": "2147483647",
        });
        json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": {"name": name, "namespace": "x", "labels": {"app": "web"}, "annotations": numbers},
            "spec": {"replicas": 1, "minReadySeconds": 0, "selector": selector, "template": template("web", image)},
        })
    };
    for (name, image) in [("web-1", "v1"), ("web-2", "v2"), ("web-3", "v3")] {
        let set =
            dice.vary(set(name, image), &[("/spec/replicas", Dice::count), ("/spec/minReadySeconds", Dice::count)]);
        let set = cluster.put(owned(set, "Deployment", &deployment));
        let pod = pod(dice, &format!("{name}-a"), "web");
        cluster.put(owned(pod, "ReplicaSet", &set));
    }
    let controller = json!({
        "apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old", "namespace": "x"},
        "spec": {"replicas": 1, "selector": {"app": "old"}, "template": template("old", "i")},
    });
    cluster.put(dice.vary(controller, &[("/spec/replicas", Dice::count)]));
}

fn stateful_set(dice: &mut Dice, cluster: &mut Cluster) {
    let claim = json!({
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "x", "generation": 1},
        "spec": {
            "replicas": 3, "selector": {"matchLabels": {"app": "db"}}, "template": template("db", "i"), "serviceName": "db",
            "minReadySeconds": 0, "revisionHistoryLimit": 10, "ordinals": {"start": 0}, "volumeClaimTemplates": [claim],
            "podManagementPolicy": dice.any(&["Parallel", "OrderedReady"]),
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
        },
    });
    let set = dice.vary(
        set,
        &[
            ("/spec/replicas", Dice::count),
            ("/spec/minReadySeconds", Dice::count),
            ("/spec/revisionHistoryLimit", Dice::count),
            ("/spec/ordinals/start", Dice::count),
            ("/spec/updateStrategy/rollingUpdate/partition", Dice::count),
            ("/spec/updateStrategy/rollingUpdate/maxUnavailable", Dice::portion),
        ],
    );
    let set = cluster.put(set);
    for ordinal in [0, 1, 7, i64::from(i32::MAX), 2 * i64::from(i32::MAX), i64::MAX] {
        let pod = pod(dice, &format!("db-{ordinal}"), "db");
        cluster.put(if dice.roll().is_multiple_of(4) { pod } else { owned(pod, "StatefulSet", &set) });
    }
}

fn daemon_set(dice: &mut Dice, cluster: &mut Cluster) {
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "agent", "namespace": "x", "generation": 1, "annotations": {
            "deprecated.daemonset.template.generation": dice.any(&["1", "9223372036854775807", "x"]),
        }},
        "spec": {
            "selector": {"matchLabels": {"app": "agent"}}, "template": template("agent", "i"), "minReadySeconds": 0,
            "revisionHistoryLimit": 10,
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}},
        },
    });
    let mut set = dice.vary(
        set,
        &[
            ("/spec/minReadySeconds", Dice::count),
            ("/spec/revisionHistoryLimit", Dice::count),
            ("/spec/updateStrategy/rollingUpdate/maxUnavailable", Dice::portion),
        ],
    );
    if dice.roll().is_multiple_of(2) {
        set["spec"]["updateStrategy"]["rollingUpdate"] = json!({"maxUnavailable": 0, "maxSurge": 1});
        set = dice.vary(set, &[("/spec/updateStrategy/rollingUpdate/maxSurge", Dice::portion)]);
    }
    let set = cluster.put(set);
    for name in ["agent-a", "agent-b", "agent-c"] {
        let mut pod = pod(dice, name, "agent");
        let failures = dice.any(&["0", "3", "4294967295"]);
        pod["metadata"]["annotations"] = json!({"raftsman.io/daemon-pod-failures": failures});
        cluster.put(owned(pod, "DaemonSet", &set));
    }
}

fn job(dice: &mut Dice, cluster: &mut Cluster) {
    let mut template = template("run", "i");
    template["spec"]["restartPolicy"] = dice.any(&["Never", "OnFailure"]).into();
    let indexed = !dice.roll().is_multiple_of(4);
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "run", "namespace": "x", "generation": 1},
        "spec": {
            "parallelism": 1, "completions": 1, "backoffLimit": 6, "activeDeadlineSeconds": 1000, "ttlSecondsAfterFinished": 0,
            "completionMode": if indexed { "Indexed" } else { "NonIndexed" },
            "selector": {"matchLabels": {"app": "run"}}, "manualSelector": true, "template": template,
        },
        "status": {"succeeded": 0, "failed": 0},
    });
    if indexed && dice.roll().is_multiple_of(2) {
        job["spec"]["backoffLimitPerIndex"] = 1.into();
        job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    }
    let job = dice.vary(
        job,
        &[
            ("/spec/completions", Dice::count),
            ("/spec/parallelism", Dice::count),
            ("/spec/backoffLimit", Dice::count),
            ("/spec/activeDeadlineSeconds", Dice::count),
            ("/spec/ttlSecondsAfterFinished", Dice::count),
            ("/status/failed", Dice::count),
        ],
    );
    let job = cluster.put(job);
    for index in ["0", "5", "2147483646", "4294967295"] {
        let mut pod = pod(dice, &format!("run-{index}"), "run");
        pod["metadata"]["annotations"] = json!({
            "batch.kubernetes.io/job-completion-index": index,
            "batch.kubernetes.io/job-index-failure-count": dice.any(&["0", "2147483647"]),
        });
        pod["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
        cluster.put(owned(pod, "Job", &job));
    }
}

fn cron_job(dice: &mut Dice, cluster: &mut Cluster) {
    let mut template = template("cron", "i");
    template["spec"]["restartPolicy"] = "Never".into();
    let cron = json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {
            "name": "cron", "namespace": "x", "creationTimestamp": dice.any(&["0001-01-01T00:00:00Z", "2025-12-31T00:00:00Z"]),
        },
        "spec": {
            "schedule": dice.any(&["* * * * *", "* * * * 1", "0 0 30 2 *", "@every 1s", "@every 9000000000h", "@yearly"]),
            "timeZone": dice.any(&["Europe/Berlin", "Asia/Kathmandu", "UTC"]),
            "concurrencyPolicy": dice.any(&["Allow", "Forbid", "Replace"]),
            "startingDeadlineSeconds": 100, "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
            "jobTemplate": {"spec": {"template": template}},
        },
    });
    let mut cron = dice.vary(
        cron,
        &[
            ("/spec/startingDeadlineSeconds", Dice::count),
            ("/spec/successfulJobsHistoryLimit", Dice::count),
            ("/spec/failedJobsHistoryLimit", Dice::count),
        ],
    );
    if dice.roll().is_multiple_of(2) {
        cron["status"] = json!({"lastScheduleTime": dice.any(&["0001-01-01T00:00:00Z", "9999-12-30T00:00:00Z"])});
    }
    cluster.put(cron);
}

fn budget(dice: &mut Dice, cluster: &mut Cluster) {
    for (name, field) in [("least", "minAvailable"), ("most", "maxUnavailable")] {
        let mut budget = json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name, "namespace": "x"},
            "spec": {"selector": {"matchLabels": {"app": dice.any(&["web", "db", "agent"])}}},
        });
        budget["spec"][field] = 1.into();
        let place = format!("/spec/{field}");
        cluster.put(dice.vary(budget, &[(&place, Dice::portion)]));
    }
}

fn autoscaler(dice: &mut Dice, cluster: &mut Cluster) {
    let target = json!({"type": "AverageValue", "averageValue": "1Gi"});
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web", "namespace": "x"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "minReplicas": 1, "maxReplicas": i32::MAX,
            "metrics": [
                {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}},
                {"type": "Resource", "resource": {"name": "memory", "target": target}},
            ],
            "behavior": {"scaleUp": {"tolerance": "0", "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}]}},
        },
        "status": {"currentReplicas": 1, "desiredReplicas": 1},
    });
    cluster.put(dice.vary(
        autoscaler,
        &[
            ("/spec/minReplicas", Dice::count),
            ("/spec/maxReplicas", Dice::count),
            ("/spec/metrics/0/resource/target/averageUtilization", Dice::count),
            ("/spec/metrics/1/resource/target/averageValue", Dice::quantity),
            ("/spec/behavior/scaleUp/tolerance", Dice::quantity),
            ("/spec/behavior/scaleUp/policies/0/value", Dice::count),
        ],
    ));
}

/// What the pods of such a cluster use.
pub fn usage(dice: &mut Dice, cluster: &mut Cluster) -> Vec<(String, PodUse)> {
    let pods: Vec<String> = cluster.view().list(&PODS, None).map(|pod| pod.meta.uid.to_string()).collect();
    let time = cluster.now().time;
    let mut used = || {
        let (cpu, memory) = (dice.any(&[0, 1, u64::MAX]), dice.any(&[0, 1, u64::MAX]));
        let containers = vec![ContainerUse { name: "c".to_owned(), cpu, memory }];
        PodUse { time, window: Duration::from_secs(15), containers }
    };
    pods.into_iter().map(|pod| (pod, used())).collect()
}

fn service(dice: &mut Dice, cluster: &mut Cluster) {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "x"},
        "spec": {
            "clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9"], "selector": {"app": "web"},
            "ports": [{"name": "a", "port": 80, "protocol": "TCP", "targetPort": 80}],
        },
    });
    let port: fn(&mut Dice) -> Value = |dice| dice.any(&[1, 65_535]).into();
    cluster.put(dice.vary(service, &[("/spec/ports/0/port", port), ("/spec/ports/0/targetPort", port)]));
}

fn volumes(dice: &mut Dice, cluster: &mut Cluster) {
    cluster.put(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "slow"},
        "provisioner": "kubernetes.io/no-provisioner",
    }));
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "x"},
        "spec": {
            "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
        },
    });
    cluster.put(dice.vary(claim, &[("/spec/resources/requests/storage", Dice::quantity)]));
    for name in ["v1", "v2"] {
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {
                "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                "hostPath": {"path": "/x"},
            },
        });
        cluster.put(dice.vary(volume, &[("/spec/capacity/storage", Dice::quantity)]));
    }
}

fn quota(dice: &mut Dice, cluster: &mut Cluster) {
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "x"},
        "spec": {"hard": {"pods": "1", "requests.cpu": "1", "limits.memory": "1", "requests.storage": "1"}},
    });
    cluster.put(dice.vary(quota, &[("/spec/hard/pods", Dice::quantity), ("/spec/hard/requests.cpu", Dice::quantity)]));
}

/// Panics if a plan is larger than what exists can be the reason for.
pub fn check_size(cluster: &Cluster, plan: &Plan, whose: &str) {
    let exists: usize = cluster.view().tables().map(|(_, table)| table.len()).sum();
    let (chains, most) = (plan.all_chains().count(), CHAINS + CHAINS_FOR_EACH * exists);
    assert!(chains <= most, "{whose}: {chains} chains, and {exists} objects exist");
    let longest = plan.all_chains().map(Vec::len).max().unwrap_or(0);
    assert!(longest <= 16, "{whose}: a chain of {longest} actions");
}

/// Carries out the first chains of a plan, so that the cluster moves on and stays small.
pub fn begin(cluster: &mut Cluster, plan: &Plan) {
    for chain in plan.all_chains().take(8) {
        for action in chain.iter().filter(|action| !matches!(action, Action::Event(_))) {
            if cluster.execute(action).is_err() {
                break;
            }
        }
    }
}
