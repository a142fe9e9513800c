use super::{Hub, MEMBERS, apply, object, request, settings};
use crate::membership::profile_key;
use crate::model::{GROUP, NAMESPACE, VERSION};
use crate::placement::work::{BOUND_COUNT, work_key, work_name};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Controller as _;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use serde_json::{Value, json};

fn report(hub: &mut Hub, member: &str, template: &Key, mut status: Value) {
    hub.cluster.edit(&work_key(member, &work_name(template)), |work| {
        status["observedVersion"] = work.text("spec.version").into();
        work["status"] = status;
    });
    hub.wait(1);
}

fn hub_with_job() -> (Hub, Key) {
    let mut hub = Hub::divided("Deployment");
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "migrate:1"}]});
    let spec = json!({
        "completions": 1,
        "parallelism": 1,
        "backoffLimit": 6,
        "completionMode": "NonIndexed",
        "manualSelector": true,
        "selector": {"matchLabels": {"app": "migrate"}},
        "template": {"metadata": {"labels": {"app": "migrate"}}, "spec": pod},
    });

    let job = hub.select(object("batch/v1", "Job", "migrate", json!({"spec": spec})));
    (hub, job)
}

#[test]
fn job_finishes_when_it_has_in_every_cluster() {
    let succeeded = json!({"state": "Ready", "counts": {"succeeded": 1}});
    let failed = json!({"state": "Failed", "message": "the Job failed", "counts": {"failed": 1}});

    for (last, outcome, successes) in [(succeeded.clone(), "Complete", 3), (failed, "Failed", 2)] {
        let (mut hub, job) = hub_with_job();
        report(&mut hub, "c", &job, json!({"state": "Progressing", "counts": {"active": 1}}));
        hub.set_health("c", false);
        for member in ["a", "b"] {
            report(&mut hub, member, &job, succeeded.clone());
        }

        let template = hub.cluster.json(&job);
        assert_eq!((template.int("status.active"), template.int("status.succeeded")), (Some(1), Some(2)));
        assert!(!template.has("status.conditions"));

        report(&mut hub, "c", &job, last);
        let template = hub.cluster.json(&job);
        assert_eq!((template.int("status.active"), template.int("status.succeeded")), (Some(0), Some(successes)));
        assert!(meta::condition_is_true(&template, outcome), "{template}");
    }
}

#[test]
fn job_keeps_its_result_after_its_deletion_and_does_not_run_again() {
    for (condition, state, message) in
        [("Complete", "Ready", ""), ("Failed", "Failed", "the Job failed"), ("Suspended", "Failed", "was deleted")]
    {
        let (hub, template) = hub_with_job();
        let mut work = hub.work("a", &template).unwrap();
        set(&mut work, "metadata.namespace", NAMESPACE);
        let mut member = Cluster::default();
        let work = member.put(work).key.clone();
        let job = apply(&mut member, &work);

        let mut live = member.json(&job);
        live["status"] = json!({"failed": 1, "conditions": [{"type": condition, "status": "True"}]});
        live["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
        member.delete(live, None, None);
        assert_eq!(request(&mut member, &work), None);

        member.remove(&job);
        assert_eq!(request(&mut member, &work), None);
        let status = member.json(&work)["status"].clone();
        assert_eq!((status.text("state"), status.int("counts.failed")), (state, Some(1)), "{condition}");
        assert!(status.text("message").contains(message), "{status}");
    }
}

#[test]
fn custom_object_shows_the_readiness_and_replicas_of_its_copies() {
    let mut hub = Hub::divided("Deployment");
    hub.cluster.put(json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"versions": [{"name": "v1", "storage": true, "subresources": {"status": {}}}]},
    }));
    let widget = hub.select(object("example.com/v1", "Widget", "blue", json!({})));
    report(&mut hub, "a", &widget, json!({"state": "Ready"}));
    assert!(!hub.cluster.json(&widget).has("status"));
    let ready = json!({"state": "Ready", "hasReadyCondition": true, "counts": {"replicas": 2}});
    for member in MEMBERS {
        assert!(!meta::condition_is_true(&hub.cluster.json(&widget), "Ready"));
        report(&mut hub, member, &widget, ready.clone());
    }
    let template = hub.cluster.json(&widget);
    assert!(meta::condition_is_true(&template, "Ready"));
    assert_eq!(template.int("status.replicas"), Some(6));

    let foreign = json!({"conditions": [{"type": "Ready", "status": "False", "reason": "Issuing"}]});
    hub.edit(&widget, "status", foreign.clone());
    assert_eq!(hub.cluster.json(&widget)["status"], foreign);
}

#[test]
fn policy_is_summed_again_only_for_changes_that_it_shows() {
    let mut hub = Hub::divided("Deployment");
    let template = hub.workload.clone();
    let work = work_key("a", &work_name(&hub.workload));

    for (key, path, expected) in [
        (&work, "status.counts.readyReplicas", true),
        (&template, "status.replicas", false),
        (&template, "spec.replicas", true),
        (&profile_key("a"), "status.probe", false),
        (&profile_key("a"), "status.conditions", true),
    ] {
        let before = hub.cluster.view().revision();
        hub.cluster.edit(key, |object| set(object, path, 1));

        let view = hub.cluster.view();
        let change = view.changes_after(&key.resource, before).ok().unwrap().next().unwrap();
        assert_eq!(hub.summary.affected_keys(change, &view).contains(&hub.policy), expected, "{path}");
    }
}

#[test]
fn a_report_concerns_only_the_policies_that_can_read_it() {
    let mut hub = Hub::divided("Deployment");
    let mut add_policy = |name: &str, resource: &str| {
        let spec = json!({"spec": {"resources": [{"group": "apps", "resource": resource}]}});
        hub.cluster.put(object(&format!("{GROUP}/{VERSION}"), "PlacementPolicy", name, spec)).key.clone()
    };
    let younger = add_policy("younger", "deployments");
    let unrelated = add_policy("unrelated", "statefulsets");

    let workload = work_key("a", &work_name(&hub.workload));
    let dependency = work_key("a", &work_name(&settings()));

    for (key, path) in [
        (&workload, "status.counts.readyReplicas"),
        (&workload, "spec.replicas"),
        (&dependency, "status.counts.readyReplicas"),
    ] {
        let before = hub.cluster.view().revision();
        hub.cluster.edit(key, |work| set(work, path, 1));

        let view = hub.cluster.view();
        let change = view.changes_after(&key.resource, before).ok().unwrap().next().unwrap();
        let affected = hub.summary.affected_keys(change, &view);

        let concerned = [&hub.policy, &younger, &unrelated].map(|policy| affected.contains(policy));
        assert_eq!(concerned, [true, true, false], "{key}: {path}");
    }
}

#[test]
fn rejected_copy_fails_the_rollout_at_the_progress_deadline() {
    let mut hub = Hub::divided("Deployment");
    let workload = hub.workload.clone();
    hub.edit(&workload, "spec.progressDeadlineSeconds", json!(30));
    hub.report_ready(&["b", "c"]);
    report(&mut hub, "a", &workload, json!({"state": "Failed", "message": "forbidden"}));

    for (seconds, reason, is_observed) in [(0, "CopyRejected", false), (30, "ProgressDeadlineExceeded", true)] {
        hub.wait(seconds);

        let template = hub.cluster.json(&workload);
        let progressing = meta::condition(&template, "Progressing").unwrap();
        assert_eq!(progressing.text("reason"), reason);
        assert_eq!(progressing.text("message"), "a: forbidden");
        assert_eq!(template.int("status.observedGeneration") == Some(meta::generation(&template)), is_observed);
    }
}

#[test]
fn load_balancer_gets_an_ingress_point_without_an_address_once_all_copies_have_one() {
    let mut hub = Hub::divided("Deployment");
    let ports = json!([{"port": 80, "protocol": "TCP"}]);
    let spec = json!({"type": "LoadBalancer", "ports": ports});
    let service = hub.select(object("v1", "Service", "web", json!({"spec": spec})));

    for member in MEMBERS {
        assert!(!hub.cluster.json(&service).has("status.loadBalancer.ingress"));
        report(&mut hub, member, &service, json!({"state": "Ready", "counts": {BOUND_COUNT: 1}}));
    }

    assert_eq!(*hub.cluster.json(&service).at("status.loadBalancer.ingress"), json!([{"ports": ports}]));
}

#[test]
fn replica_set_and_replication_controller_have_the_fields_that_helm_waits_for() {
    for (version, kind, field, expected) in [
        ("apps/v1", "ReplicaSet", "status.fullyLabeledReplicas", 3),
        ("v1", "ReplicationController", "status.observedGeneration", 1),
    ] {
        let mut hub = Hub::divided("Deployment");
        let template = hub.select(object(version, kind, "plain", json!({"spec": {"replicas": 3}})));
        for member in MEMBERS {
            report(
                &mut hub,
                member,
                &template,
                json!({"state": "Ready", "counts": {"replicas": 1, "readyReplicas": 1}}),
            );
        }

        assert_eq!(hub.cluster.json(&template).int(field), Some(expected), "{kind}");
    }
}
