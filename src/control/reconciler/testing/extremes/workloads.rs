//! Workloads with their pods, disruption budgets and autoscalers.

use super::Rng;
use crate::testing::Cluster;
use serde_json::{Value, json};

fn owned(mut object: Value, kind: &str, owner: &raftsman_state::Object) -> Value {
    object["metadata"]["ownerReferences"] = json!([{
        "apiVersion": if kind == "Job" { "batch/v1" } else { "apps/v1" }, "kind": kind, "name": owner.key.name(),
        "uid": &*owner.meta.uid, "controller": true, "blockOwnerDeletion": true,
    }]);
    object
}

pub fn template(app: &str, image: &str) -> Value {
    let container = json!({
        "name": "c", "image": image, "ports": [{"name": "http", "containerPort": 80}],
        "resources": {"requests": {"cpu": "1", "memory": "1Gi"}},
    });
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [container]}})
}

fn pod(rng: &mut Rng, name: &str, app: &str) -> Value {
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

    let mut pod = rng.vary(
        pod,
        &[
            ("/spec/priority", Rng::count),
            ("/spec/terminationGracePeriodSeconds", Rng::count),
            ("/spec/tolerations/0/tolerationSeconds", Rng::count),
            ("/spec/containers/0/ports/0/containerPort", |rng| rng.choose(&[1, 65_535]).into()),
            ("/spec/containers/0/ports/0/hostPort", |rng| rng.choose(&[1, 65_535]).into()),
            ("/spec/containers/0/resources/requests/cpu", Rng::quantity),
            ("/spec/containers/0/resources/requests/memory", Rng::quantity),
            ("/status/containerStatuses/0/restartCount", |rng| rng.choose(&[0, i32::MAX]).into()),
        ],
    );

    pod["status"]["phase"] = rng.choose(&["Pending", "Running", "Running", "Succeeded", "Failed"]).into();
    if !rng.next_u64().is_multiple_of(3) {
        pod["spec"]["nodeName"] = rng.choose(&["n0", "n1", "n2", "gone"]).into();
    }
    if rng.next_u64().is_multiple_of(4) {
        pod["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:00Z".into();
        pod["metadata"]["deletionGracePeriodSeconds"] = rng.choose(&[0, 30, i64::MAX]).into();
    }

    pod
}

pub fn replicas(rng: &mut Rng, cluster: &mut Cluster) {
    let selector = json!({"matchLabels": {"app": "web"}});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "x", "generation": 1, "annotations": {"deployment.kubernetes.io/revision": "1"}},
        "spec": {
            "replicas": 3, "selector": selector, "template": template("web", "v3"), "minReadySeconds": 0,
            "revisionHistoryLimit": 2, "progressDeadlineSeconds": i32::MAX, "paused": rng.next_u64().is_multiple_of(4),
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        },
        "status": {"replicas": 0, "updatedReplicas": 0, "readyReplicas": 0, "availableReplicas": 0, "collisionCount": 0},
    });

    let deployment = rng.vary(
        deployment,
        &[
            ("/spec/replicas", Rng::count),
            ("/spec/minReadySeconds", Rng::count),
            ("/spec/revisionHistoryLimit", Rng::count),
            ("/spec/progressDeadlineSeconds", Rng::count),
            ("/spec/strategy/rollingUpdate/maxSurge", Rng::int_or_percent),
            ("/spec/strategy/rollingUpdate/maxUnavailable", Rng::int_or_percent),
            ("/status/replicas", Rng::count),
            ("/status/updatedReplicas", Rng::count),
            ("/status/collisionCount", Rng::count),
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
        let set = rng.vary(set(name, image), &[("/spec/replicas", Rng::count), ("/spec/minReadySeconds", Rng::count)]);
        let set = cluster.put(owned(set, "Deployment", &deployment));
        let pod = pod(rng, &format!("{name}-a"), "web");
        cluster.put(owned(pod, "ReplicaSet", &set));
    }

    let controller = json!({
        "apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old", "namespace": "x"},
        "spec": {"replicas": 1, "selector": {"app": "old"}, "template": template("old", "i")},
    });
    cluster.put(rng.vary(controller, &[("/spec/replicas", Rng::count)]));
}

pub fn stateful_set(rng: &mut Rng, cluster: &mut Cluster) {
    let claim = json!({
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "x", "generation": 1},
        "spec": {
            "replicas": 3, "selector": {"matchLabels": {"app": "db"}}, "template": template("db", "i"), "serviceName": "db",
            "minReadySeconds": 0, "revisionHistoryLimit": 10, "ordinals": {"start": 0}, "volumeClaimTemplates": [claim],
            "podManagementPolicy": rng.choose(&["Parallel", "OrderedReady"]),
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
        },
    });

    let set = rng.vary(
        set,
        &[
            ("/spec/replicas", Rng::count),
            ("/spec/minReadySeconds", Rng::count),
            ("/spec/revisionHistoryLimit", Rng::count),
            ("/spec/ordinals/start", Rng::count),
            ("/spec/updateStrategy/rollingUpdate/partition", Rng::count),
            ("/spec/updateStrategy/rollingUpdate/maxUnavailable", Rng::int_or_percent),
        ],
    );
    let set = cluster.put(set);

    for ordinal in [0, 1, 7, i64::from(i32::MAX), 2 * i64::from(i32::MAX), i64::MAX] {
        let pod = pod(rng, &format!("db-{ordinal}"), "db");
        cluster.put(if rng.next_u64().is_multiple_of(4) { pod } else { owned(pod, "StatefulSet", &set) });
    }
}

pub fn daemon_set(rng: &mut Rng, cluster: &mut Cluster) {
    let set = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "agent", "namespace": "x", "generation": 1, "annotations": {
            "deprecated.daemonset.template.generation": rng.choose(&["1", "9223372036854775807", "x"]),
        }},
        "spec": {
            "selector": {"matchLabels": {"app": "agent"}}, "template": template("agent", "i"), "minReadySeconds": 0,
            "revisionHistoryLimit": 10,
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}},
        },
    });

    let mut set = rng.vary(
        set,
        &[
            ("/spec/minReadySeconds", Rng::count),
            ("/spec/revisionHistoryLimit", Rng::count),
            ("/spec/updateStrategy/rollingUpdate/maxUnavailable", Rng::int_or_percent),
        ],
    );
    if rng.next_u64().is_multiple_of(2) {
        set["spec"]["updateStrategy"]["rollingUpdate"] = json!({"maxUnavailable": 0, "maxSurge": 1});
        set = rng.vary(set, &[("/spec/updateStrategy/rollingUpdate/maxSurge", Rng::int_or_percent)]);
    }
    let set = cluster.put(set);

    for name in ["agent-a", "agent-b", "agent-c"] {
        let mut pod = pod(rng, name, "agent");
        let failures = rng.choose(&["0", "3", "4294967295"]);
        pod["metadata"]["annotations"] = json!({"raftsman.io/daemon-pod-failures": failures});
        cluster.put(owned(pod, "DaemonSet", &set));
    }
}

pub fn job(rng: &mut Rng, cluster: &mut Cluster) {
    let mut template = template("run", "i");
    template["spec"]["restartPolicy"] = rng.choose(&["Never", "OnFailure"]).into();

    let indexed = !rng.next_u64().is_multiple_of(4);
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "run", "namespace": "x", "generation": 1},
        "spec": {
            "parallelism": 1, "completions": 1, "backoffLimit": 6, "activeDeadlineSeconds": 1000, "ttlSecondsAfterFinished": 0,
            "completionMode": if indexed { "Indexed" } else { "NonIndexed" },
            "selector": {"matchLabels": {"app": "run"}}, "manualSelector": true, "template": template,
        },
        "status": {"succeeded": 0, "failed": 0},
    });
    if indexed && rng.next_u64().is_multiple_of(2) {
        job["spec"]["backoffLimitPerIndex"] = 1.into();
        job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    }

    let job = rng.vary(
        job,
        &[
            ("/spec/completions", Rng::count),
            ("/spec/parallelism", Rng::count),
            ("/spec/backoffLimit", Rng::count),
            ("/spec/activeDeadlineSeconds", Rng::count),
            ("/spec/ttlSecondsAfterFinished", Rng::count),
            ("/status/failed", Rng::count),
        ],
    );
    let job = cluster.put(job);

    for index in ["0", "5", "2147483646", "4294967295"] {
        let mut pod = pod(rng, &format!("run-{index}"), "run");
        pod["metadata"]["annotations"] = json!({
            "batch.kubernetes.io/job-completion-index": index,
            "batch.kubernetes.io/job-index-failure-count": rng.choose(&["0", "2147483647"]),
        });
        pod["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
        cluster.put(owned(pod, "Job", &job));
    }
}

pub fn cron_job(rng: &mut Rng, cluster: &mut Cluster) {
    let mut template = template("cron", "i");
    template["spec"]["restartPolicy"] = "Never".into();

    let cron = json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {
            "name": "cron", "namespace": "x", "creationTimestamp": rng.choose(&["0001-01-01T00:00:00Z", "2025-12-31T00:00:00Z"]),
        },
        "spec": {
            "schedule": rng.choose(&["* * * * *", "* * * * 1", "0 0 30 2 *", "@every 1s", "@every 9000000000h", "@yearly"]),
            "timeZone": rng.choose(&["Europe/Berlin", "Asia/Kathmandu", "UTC"]),
            "concurrencyPolicy": rng.choose(&["Allow", "Forbid", "Replace"]),
            "startingDeadlineSeconds": 100, "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
            "jobTemplate": {"spec": {"template": template}},
        },
    });

    let mut cron = rng.vary(
        cron,
        &[
            ("/spec/startingDeadlineSeconds", Rng::count),
            ("/spec/successfulJobsHistoryLimit", Rng::count),
            ("/spec/failedJobsHistoryLimit", Rng::count),
        ],
    );
    if rng.next_u64().is_multiple_of(2) {
        cron["status"] = json!({"lastScheduleTime": rng.choose(&["0001-01-01T00:00:00Z", "9999-12-30T00:00:00Z"])});
    }

    cluster.put(cron);
}

pub fn budget(rng: &mut Rng, cluster: &mut Cluster) {
    for (name, field) in [("least", "minAvailable"), ("most", "maxUnavailable")] {
        let mut budget = json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name, "namespace": "x"},
            "spec": {"selector": {"matchLabels": {"app": rng.choose(&["web", "db", "agent"])}}},
        });
        budget["spec"][field] = 1.into();
        let pointer = format!("/spec/{field}");
        cluster.put(rng.vary(budget, &[(&pointer, Rng::int_or_percent)]));
    }
}

pub fn autoscaler(rng: &mut Rng, cluster: &mut Cluster) {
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

    cluster.put(rng.vary(
        autoscaler,
        &[
            ("/spec/minReplicas", Rng::count),
            ("/spec/maxReplicas", Rng::count),
            ("/spec/metrics/0/resource/target/averageUtilization", Rng::count),
            ("/spec/metrics/1/resource/target/averageValue", Rng::quantity),
            ("/spec/behavior/scaleUp/tolerance", Rng::quantity),
            ("/spec/behavior/scaleUp/policies/0/value", Rng::count),
        ],
    ));
}
