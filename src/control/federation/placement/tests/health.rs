use super::world::{World, copy_key};
use super::{Hub, MEMBERS, object};
use crate::membership::profile::ClusterFacts;
use crate::membership::profile_key;
use crate::placement::drift::{FIELD_MANAGER, adding_manager, changed_field};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn unready_replicas_are_replaced_until_their_cluster_recovers() {
    let mut world = World::new(json!({"strategy": "Divide"}));
    world.sites[0].is_full = true;
    world.set_template("spec.replicas", json!(12));
    world.run(2, 59);
    assert_eq!(world.ready(), [2, 4, 4]);

    world.run(3, 1);
    assert_eq!(world.ready(), [2, 5, 5]);
    assert_eq!(world.template().int("status.replicas"), Some(12));
    assert!(world.hub.condition("message").contains("does not become ready in a"));

    world.sites[0].is_full = false;
    world.run(2, 1);
    assert_eq!(world.ready(), [4; 3]);
}

#[test]
fn policy_is_summed_again_when_a_copy_has_been_unready_for_too_long() {
    let mut world = World::new(json!({"strategy": "Divide"}));
    world.sites[0].is_full = true;
    world.set_template("spec.replicas", json!(12));
    world.run(2, 40);

    let plan = world.hub.cluster.step(&world.hub.summary, &world.hub.policy);
    assert_eq!(plan.requeue_after, Some(Duration::from_secs(20)));
}

#[test]
fn member_without_a_ready_node_is_replaced_at_once() {
    let mut world = World::new(json!({"strategy": "Divide"}));
    let facts = ClusterFacts { version: "v1.36.0".to_owned(), has_ready_node: Some(false) };
    let now = world.hub.cluster.time;

    world.hub.cluster.edit(&profile_key("a"), |profile| {
        profile["status"] = facts.status_patch(profile, "hub", now).unwrap()["status"].clone();

        assert_eq!(facts.status_patch(profile, "hub", now), None);
        assert_eq!(profile.text("status.version.kubernetes"), "1.36.0");
        assert!(meta::condition_is_true(profile, "Joined"));
    });
    world.run(1, 0);

    assert_eq!(world.ready()[1..], [3, 3]);
}

#[test]
fn autoscaled_copies_run_everywhere_and_are_replaced_at_their_real_size() {
    let mut world = World::new(json!({"strategy": "Divide", "rollout": {}}));
    world.add_autoscaler();
    world.scale_copy(0, 8);
    world.run(2, 1);
    assert_eq!(world.ready(), [8, 2, 2]);
    assert_eq!(world.template().int("status.replicas"), world.template().int("spec.replicas"));

    world.set_policy("spec.clusters.names", json!(["b", "c"]));
    world.run(1, 1);
    assert_eq!(world.ready(), [8, 6, 6]);
    world.run(2, 1);
    assert_eq!(world.ready(), [0, 6, 6]);
}

/// Members that became healthy two seconds ago, and a new Deployment whose only replica runs in one of them.
fn new_deployment_on_new_members() -> Hub {
    let mut hub = Hub::divided("Deployment");
    for name in MEMBERS {
        hub.set_health(name, true);
    }
    hub.wait(2);

    let fields =
        json!({"spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "c", "image": "api:1"}]}}}});
    hub.workload = hub.cluster.put(object("apps/v1", "Deployment", "api", fields)).key.clone();
    hub.wait(0);
    hub.report_ready(&MEMBERS);
    hub.wait(1);

    assert_eq!(hub.replicas().into_iter().flatten().sum::<i64>(), 1);
    hub
}

fn add_api_autoscaler(hub: &mut Hub) {
    let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "api"}, "minReplicas": 1, "maxReplicas": 2});

    hub.select(object("autoscaling/v2", "HorizontalPodAutoscaler", "api", json!({"spec": spec})));
}

#[test]
fn members_that_are_older_than_a_workload_get_its_later_replicas_at_once() {
    let mut hub = new_deployment_on_new_members();
    add_api_autoscaler(&mut hub);
    assert_eq!(hub.replicas(), [Some(1); 3]);

    let mut hub = new_deployment_on_new_members();
    let workload = hub.workload.clone();
    hub.edit(&workload, "spec.replicas", json!(3));
    assert_eq!(hub.replicas(), [Some(1); 3]);
}

#[test]
fn members_that_return_after_a_workload_was_created_wait_for_its_replicas() {
    let mut hub = new_deployment_on_new_members();
    for name in MEMBERS {
        hub.set_health(name, true);
    }

    add_api_autoscaler(&mut hub);
    hub.wait(29);
    assert_eq!(hub.replicas().into_iter().flatten().sum::<i64>(), 1);

    hub.wait(1);
    assert_eq!(hub.replicas(), [Some(1); 3]);
}

#[test]
fn local_change_is_reverted_or_reported() {
    let mut world = World::new(json!({"strategy": "Divide"}));
    world.scale_copy(0, 0);
    world.run(1, 1);
    assert_eq!(world.ready(), [2; 3]);

    world.set_template("spec.template.spec.volumes", json!([{"name": "data", "nfs": {}}]));
    world.run(1, 1);
    world.scale_copy(0, 0);
    world.run(2, 60);
    assert_eq!(world.ready(), [0, 2, 2], "a stopped workload with data must not be started");
    assert!(world.hub.condition("message").contains(".spec.replicas was changed"));
}

#[test]
fn change_by_admission_is_no_drift() {
    let manifest = json!({"spec": {"containers": [{"name": "c", "image": "web:1"}]}});
    let live = |owned: Value| {
        let fields = json!({"f:spec": {"f:containers": {r#"k:{"name":"c"}"#: owned}}});
        json!({
            "metadata": {"managedFields": [{"manager": FIELD_MANAGER, "fieldsV1": fields}]},
            "spec": {"containers": [{"name": "sidecar"}, {"name": "c", "image": "mirror/web:1"}]},
        })
    };

    assert_eq!(changed_field(&manifest, &live(json!({"f:name": {}, "f:image": {}}))), None);
    assert_eq!(changed_field(&manifest, &live(json!({"f:name": {}}))).unwrap(), ".spec.containers[0].image");
}

#[test]
fn addition_to_a_pod_spec_is_drift_but_a_restart_is_not() {
    for (field, expected) in [("f:spec", Some("kubectl")), ("f:metadata", None)] {
        let entry = json!({"manager": "kubectl", "fieldsV1": {"f:spec": {"f:template": {field: {}}}}});

        assert_eq!(adding_manager(&json!({"metadata": {"managedFields": [entry]}})), expected);
    }
}

#[test]
fn copy_that_grew_during_a_silence_stays_until_it_is_replaced_at_that_size() {
    let setups: [fn(&mut World); 2] = [World::add_autoscaler, World::add_member_autoscalers];

    for add_autoscalers in setups {
        let mut world = World::new(json!({"strategy": "Divide"}));
        add_autoscalers(&mut world);
        world.sites[0].is_cut_off = true;
        world.hub.set_health("a", false);
        world.autoscale(0, 8);
        world.set_policy("spec.clusters.names", json!(["b", "c"]));
        world.run(3, 10);
        assert!(world.hub.is_placed("a", &world.hub.workload));

        world.autoscale(1, 2);
        assert_eq!(world.ready(), [8, 3, 3], "an autoscaler keeps the replacements");

        world.sites[0].is_cut_off = false;
        world.hub.set_health("a", true);
        world.run(8, 10);
        assert_eq!(world.ready(), [0, 4, 4]);

        world.autoscale(1, 2);
        assert_eq!(world.ready(), [0, 2, 4]);
    }
}

#[test]
fn only_pods_in_the_namespace_of_a_copy_explain_it() {
    for (namespace, is_reported) in [("shop", true), ("other", false)] {
        let mut world = World::new(json!({"strategy": "Divide"}));
        let copy = world.sites[0].cluster.json(&copy_key());
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": meta::uid(&copy)});
        world.sites[0].cluster.put(json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"namespace": namespace, "name": "web", "ownerReferences": [owner]},
            "status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]},
        }));

        world.release("broken:1");
        world.run(2, 1);

        let work = world.hub.work("a", &world.hub.workload).unwrap();
        assert_eq!(work.text("status.message").contains("Unschedulable"), is_reported, "{namespace}");
    }
}
