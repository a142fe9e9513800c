//! Tests of StatefulSet ordering, pod identity and updates.

mod claims;
mod model;

use super::fixture::{Fixture, pod_key, web};
use super::*;
use crate::fixtures::pod_gc;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{EVENTS, NODES};
use serde_json::json;
use std::collections::BTreeSet;

#[test]
fn pods_are_created_in_order_and_deleted_in_reverse() {
    let mut fixture = Fixture::new(web(3));
    assert_eq!(fixture.run(), [vec!["web-0"], vec!["web-0", "web-1"], vec!["web-0", "web-1", "web-2"]]);

    let pod = fixture.cluster.json(&pod_key("web-1"));
    assert_eq!((pod.text("spec.hostname"), pod.text("spec.subdomain")), ("web-1", "peers"));
    let labels = pod.at("metadata.labels");
    assert_eq!(labels["statefulset.kubernetes.io/pod-name"], "web-1");
    assert_eq!(labels["apps.kubernetes.io/pod-index"], "1");
    assert_eq!(labels["controller-revision-hash"], fixture.status()["updateRevision"]);

    let status = fixture.status();
    for count in ["replicas", "readyReplicas", "availableReplicas", "currentReplicas", "updatedReplicas"] {
        assert_eq!(status[count], 3, "{count}: {status}");
    }
    assert_eq!(status["currentRevision"], status["updateRevision"]);

    fixture.edit("spec.replicas", 1);
    let seen = fixture.run();
    assert_eq!(seen[0], ["web-0", "web-1", "web-2"], "pods are deleted one at a time");
    assert!(seen.contains(&vec!["web-0".to_owned(), "web-1".to_owned()]), "{seen:?}");
    assert_eq!(fixture.pods(), ["web-0"]);
}

#[test]
fn parallel_set_acts_at_once_and_honours_the_start_ordinal() {
    let mut set_ = web(3);
    set(&mut set_, "spec.podManagementPolicy", "Parallel");
    set(&mut set_, "spec.ordinals.start", 5);
    let mut fixture = Fixture::new(set_);
    assert_eq!(fixture.run(), [["web-5", "web-6", "web-7"]]);

    fixture.edit("spec.ordinals.start", 6);
    fixture.run();
    assert_eq!(fixture.pods(), ["web-6", "web-7", "web-8"]);

    fixture.edit("spec.replicas", 0);
    fixture.settle();
    let view = fixture.cluster.view();
    assert!(view.list(&PODS, None).all(|pod| pod.meta.deleting));
}

#[test]
fn availability_is_waited_for() {
    let mut set_ = web(2);
    set(&mut set_, "spec.minReadySeconds", 10);
    let mut fixture = Fixture::new(set_);
    fixture.settle();
    fixture.run_nodes();
    let plan = fixture.cluster.step(&StatefulSetController::default(), &fixture.key.clone());
    assert_eq!(plan.requeue_after, Some(std::time::Duration::from_secs(10)));
    assert_eq!((fixture.pods(), &fixture.status()["availableReplicas"]), (vec!["web-0".to_owned()], &json!(0)));
    fixture.cluster.advance(10);
    fixture.settle();
    assert_eq!(fixture.pods(), ["web-0", "web-1"]);
}

#[test]
fn a_name_is_not_used_again_before_its_pod_is_gone() {
    let mut fixture = Fixture::new(web(1));
    fixture.run();
    let first = fixture.cluster.json(&pod_key("web-0"));

    fixture.cluster.delete(first.clone(), None, None);
    for _ in 0..3 {
        fixture.settle();
        assert_eq!(fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"], first["metadata"]["uid"]);
    }

    // Its node is lost, so the pod is not known to have stopped.
    fixture.cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        set(node, "status.conditions", json!([{"type": "Ready", "status": "Unknown"}]));
    });
    let gc = pod_gc();
    fixture.cluster.settle(&[&StatefulSetController::default(), &gc]);
    assert_eq!(fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"], first["metadata"]["uid"]);

    fixture.cluster.remove(&Key::new(&NODES, "", "n1"));
    fixture.cluster.advance(40);
    fixture.cluster.settle(&[&gc, &StatefulSetController::default()]);
    assert_ne!(fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"], first["metadata"]["uid"]);
}

#[test]
fn terminated_pods_are_recreated() {
    for phase in ["Failed", "Succeeded"] {
        let mut fixture = Fixture::new(web(1));
        fixture.run();
        let before = fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"].clone();
        fixture.cluster.edit(&pod_key("web-0"), |pod| set(pod, "status.phase", phase));
        fixture.run();
        assert_ne!(fixture.cluster.json(&pod_key("web-0"))["metadata"]["uid"], before, "{phase}");
    }
}

#[test]
fn ordered_scale_down_deletes_failed_pods() {
    let mut fixture = Fixture::new(web(2));
    fixture.run();
    fixture.edit("spec.replicas", 0);
    for name in ["web-0", "web-1"] {
        fixture.cluster.edit(&pod_key(name), |pod| set(pod, "status.phase", "Failed"));
    }
    fixture.run();
    assert_eq!(fixture.pods(), [""; 0]);
}

#[test]
fn an_update_goes_from_the_highest_down_to_the_partition() {
    let mut fixture = Fixture::new(web(3));
    fixture.run();

    fixture.edit("spec.updateStrategy.rollingUpdate.partition", 2);
    fixture.set_image("i:2");
    fixture.run();
    assert_eq!(fixture.images(), ["i:1", "i:1", "i:2"]);
    let status = fixture.status();
    assert_ne!(status["currentRevision"], status["updateRevision"]);
    assert_eq!((&status["currentReplicas"], &status["updatedReplicas"]), (&json!(2), &json!(1)));

    // Below the partition, a pod is recreated from the current revision.
    fixture.cluster.remove(&pod_key("web-0"));
    fixture.run();
    assert_eq!(fixture.images(), ["i:1", "i:1", "i:2"]);

    fixture.edit("spec.updateStrategy.rollingUpdate.partition", 0);
    let seen = fixture.run();
    assert!(seen.iter().all(|pods| pods.len() >= 2), "one at a time: {seen:?}");
    assert_eq!(fixture.images(), ["i:2", "i:2", "i:2"]);
    assert_eq!(fixture.status()["currentRevision"], fixture.status()["updateRevision"]);

    // Rollback renumbers the old revision instead of creating a third.
    fixture.set_image("i:1");
    fixture.run();
    assert_eq!(fixture.images(), ["i:1", "i:1", "i:1"]);
    assert_eq!(fixture.cluster.names(&CONTROLLER_REVISIONS).len(), 2);
    let numbers: BTreeSet<i64> = fixture
        .cluster
        .view()
        .list(&CONTROLLER_REVISIONS, None)
        .map(|object| fixture.cluster.json(&object.key).int("revision").unwrap())
        .collect();
    assert_eq!(numbers, BTreeSet::from([2, 3]));
}

#[test]
fn rolling_update_honours_max_unavailable() {
    let mut set_ = web(4);
    set(&mut set_, "spec.updateStrategy.rollingUpdate.maxUnavailable", "50%");
    let mut fixture = Fixture::new(set_);
    fixture.run();

    fixture.set_image("i:2");
    fixture.settle();
    let view = fixture.cluster.view();
    let terminating: Vec<_> =
        view.list(&PODS, None).filter(|pod| pod.meta.deleting).map(|pod| pod.key.name().to_owned()).collect();
    assert_eq!(terminating, ["web-2", "web-3"]);

    fixture.run();
    assert_eq!(fixture.images(), ["i:2"; 4]);
}

#[test]
fn ready_but_unavailable_pods_are_not_all_deleted_at_once() {
    let mut set_ = web(3);
    set(&mut set_, "spec.podManagementPolicy", "Parallel");
    set(&mut set_, "spec.minReadySeconds", 10);
    let mut fixture = Fixture::new(set_);
    fixture.run();

    fixture.set_image("i:2");
    fixture.settle();

    let terminating = |fixture: &Fixture| -> Vec<String> {
        let view = fixture.cluster.view();
        view.list(&PODS, None).filter(|pod| pod.meta.deleting).map(|pod| pod.key.name().to_owned()).collect()
    };
    assert!(terminating(&fixture).is_empty(), "none is available yet: {:?}", terminating(&fixture));

    // Deleting an unready pod costs no availability.
    fixture.cluster.run_pod(&pod_key("web-0"), false);
    fixture.settle();
    assert_eq!(terminating(&fixture), ["web-0"]);

    fixture.run_nodes();
    fixture.cluster.advance(10);
    fixture.settle();
    fixture.run_nodes();
    fixture.cluster.advance(10);
    fixture.settle();
    assert_eq!(terminating(&fixture), ["web-2"]);
}

#[test]
fn on_delete_updates_nothing_by_itself() {
    let mut set_ = web(2);
    set(&mut set_, "spec.updateStrategy", json!({"type": "OnDelete"}));
    let mut fixture = Fixture::new(set_);
    fixture.run();
    fixture.set_image("i:2");
    fixture.run();
    assert_eq!(fixture.images(), ["i:1", "i:1"]);
    fixture.cluster.remove(&pod_key("web-0"));
    fixture.run();
    assert_eq!(fixture.images(), ["i:2", "i:1"]);
}

#[test]
fn negative_revision_history_limit_keeps_all_revisions() {
    let mut stateful_set = web(1);
    set(&mut stateful_set, "spec.revisionHistoryLimit", -1);
    let mut fixture = Fixture::new(stateful_set);
    fixture.run();

    for image in ["i:2", "i:3"] {
        fixture.set_image(image);
        fixture.run();
    }

    assert_eq!(fixture.cluster.names(&CONTROLLER_REVISIONS).len(), 3);
}

#[test]
fn history_honours_revision_history_limit() {
    let mut set_ = web(1);
    set(&mut set_, "spec.revisionHistoryLimit", 2);
    let mut fixture = Fixture::new(set_);
    fixture.run();

    for image in ["i:2", "i:3", "i:4", "i:5"] {
        fixture.set_image(image);
        fixture.run();
    }

    assert_eq!(fixture.cluster.names(&CONTROLLER_REVISIONS).len(), 3, "the present one and two before it");
    let object = fixture.cluster.view().list(&CONTROLLER_REVISIONS, None).next().unwrap().clone();
    let data = fixture.cluster.json(&object.key);
    assert_eq!(data.text("data.spec.template.$patch"), "replace", "kubectl rollout undo sends it as it is");
}

#[test]
fn taken_name_increments_the_collision_count() {
    let mut fixture = Fixture::new(web(1));
    fixture.run();
    let name = fixture.cluster.names(&CONTROLLER_REVISIONS)[0].clone();
    assert_eq!(fixture.status()["collisionCount"], 0);

    let mut fixture = Fixture::new(web(1));
    fixture.cluster.put(json!({
        "apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": name, "namespace": "x"},
        "revision": 1, "data": {},
    }));

    fixture.run();
    assert_eq!(fixture.status()["collisionCount"], 1);
    let names = fixture.cluster.names(&CONTROLLER_REVISIONS);
    assert_eq!(names.len(), 2);
    let revision = fixture.cluster.json(&pod_key("web-0"))["metadata"]["labels"]["controller-revision-hash"].clone();
    assert!(revision != *name && names.iter().any(|name| revision == **name), "{revision} of {names:?}");
}

#[test]
fn rejection_is_reported_as_an_event() {
    let mut fixture = Fixture::new(web(1));
    fixture.settle();

    let mut now = fixture.cluster.now();
    now.failure = Some(Arc::new(raftsman_reconciler::Failure { verb: "create", message: "quota exceeded".into() }));
    let plan = StatefulSetController::default().plan(&fixture.cluster.view(), &fixture.key, &now);
    assert!(plan.to_string().contains("Warning FailedCreate: create failed error: quota exceeded"), "{plan}");

    let reasons: Vec<String> = fixture
        .cluster
        .view()
        .list(&EVENTS, None)
        .map(|event| fixture.cluster.json(&event.key).text("reason").to_owned())
        .collect();
    assert_eq!(reasons, ["SuccessfulCreate"]);
}

#[test]
fn huge_set_is_created_in_bursts_up_to_the_unscheduled_limit() {
    for policy in ["Parallel", "OrderedReady"] {
        let mut set_ = web(i64::from(i32::MAX));
        set(&mut set_, "spec.podManagementPolicy", policy);
        set(&mut set_, "spec.ordinals.start", i32::MAX);
        let mut fixture = Fixture::new(set_);

        let mut max_creates = 0;
        let mut rounds = 0;
        while rounds < 14 {
            let plan = fixture.cluster.step(&StatefulSetController::default(), &fixture.key.clone());
            max_creates = max_creates.max(plan.slow_start.len());
            rounds += 1;
        }

        let expected = if policy == "Parallel" { (500, 5000) } else { (1, 1) };
        assert_eq!((max_creates, fixture.pods().len()), expected, "{policy}");
        assert_eq!(fixture.pods()[0], format!("web-{}", i32::MAX));
    }
}

#[test]
fn a_parallel_update_spares_peers_that_turn_unready_while_one_restarts() {
    let mut set_ = web(3);
    set(&mut set_, "spec.podManagementPolicy", "Parallel");
    let mut fixture = Fixture::new(set_);
    fixture.run();

    fixture.set_image("i:2");
    fixture.settle();
    let terminating = |fixture: &Fixture| -> Vec<String> {
        let view = fixture.cluster.view();
        view.list(&PODS, None).filter(|pod| pod.meta.deleting).map(|pod| pod.key.name().to_owned()).collect()
    };

    for peer in ["web-0", "web-1"] {
        fixture.cluster.run_pod(&pod_key(peer), false);
    }
    fixture.settle();
    assert_eq!(terminating(&fixture), ["web-2"]);

    fixture.run_nodes();
    fixture.settle();
    assert_eq!(terminating(&fixture), [""; 0], "the new web-2 is not ready yet");

    fixture.run_nodes();
    fixture.settle();
    assert_eq!(terminating(&fixture), ["web-1"]);

    fixture.run();
    assert_eq!(fixture.images(), ["i:2"; 3]);
}
