use super::world::{World, image_of};
use super::{MEMBERS, settings};
use crate::placement::history::HistoryController;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{REPLICA_SETS, keys};
use serde_json::{Value, json};

fn progressing(world: &World) -> Value {
    meta::condition(&world.template(), "Progressing").unwrap().clone()
}

#[test]
fn rollout_follows_the_order_the_pause_and_the_hold() {
    let mut world = World::new(json!({"rollout": {"order": ["c", "b"], "pauseSeconds": 20, "hold": ["b"]}}));
    world.release("web:2");
    world.run(2, 19);
    assert_eq!(world.images(), ["web:1", "web:1", "web:2"]);
    assert_eq!(progressing(&world)["reason"], "ReplicaSetUpdated");
    assert_eq!(world.template().int("status.updatedReplicas"), Some(4));

    world.run(2, 1);
    assert_eq!(world.images(), ["web:2", "web:1", "web:2"]);
    assert_eq!(progressing(&world)["reason"], "NewReplicaSetAvailable");
}

#[test]
fn policy_without_a_rollout_updates_all_clusters_at_once_and_sums_their_counts() {
    let mut world = World::new(json!({}));
    world.release("web:2");
    world.run(1, 0);

    assert_eq!(world.images(), ["web:2"; 3]);
    assert_eq!(world.template().int("status.readyReplicas"), Some(18));
    assert!(meta::condition_is_true(&world.template(), "Available"));
}

#[test]
fn broken_release_and_its_configuration_stop_at_the_first_cluster_and_move_nothing() {
    let mut world = World::new(json!({"strategy": "Divide", "rollout": {}}));
    world.hub.cluster.edit(&settings(), |settings| set(settings, "data.color", "red"));
    world.release("broken");
    world.run(5, 100);

    let colors = MEMBERS.map(|name| world.hub.work(name, &settings()).unwrap().at("spec.manifest.data.color").clone());
    assert_eq!(colors, ["red", "blue", "blue"]);
    assert_eq!(world.ready(), [0, 2, 2]);
    assert_eq!(progressing(&world)["message"], "a: ProgressDeadlineExceeded: timed out");
    assert_eq!(world.template().int("status.observedGeneration"), Some(2));
    assert_eq!(world.hub.condition("reason"), "Failed");

    world.hub.set_health("c", false);
    world.run(1, 10);
    assert_eq!(world.hub.replicas(), [Some(2), Some(4), Some(2)], "a failover avoids the broken version");

    world.release("web:1");
    world.run(4, 1);
    assert_eq!(progressing(&world)["reason"], "NewReplicaSetAvailable");
}

#[test]
fn release_that_restores_the_configuration_continues_a_stopped_rollout() {
    let mut world = World::new(json!({"rollout": {}}));

    for (image, color) in [("broken", "red"), ("web:2", "blue")] {
        world.hub.cluster.edit(&settings(), |settings| set(settings, "data.color", color));
        world.release(image);
        world.run(6, 1);
    }

    assert_eq!(world.images(), ["web:2"; 3]);
}

#[test]
fn history_numbers_revisions_as_on_one_cluster() {
    let mut world = World::new(json!({}));
    world.set_template("spec.revisionHistoryLimit", json!(1));
    for image in ["web:1", "web:2", "web:3", "web:2"] {
        world.release(image);
        world.run(1, 0);
        world.hub.cluster.settle(&[&HistoryController]);
    }

    let describe = |record: Value| {
        let number = meta::annotation(&record, "deployment.kubernetes.io/revision").unwrap();
        format!("{number} {} {}", image_of(&record), record.at("status.readyReplicas"))
    };
    let hub = &world.hub.cluster;
    let mut history: Vec<String> = keys(&hub.view(), &REPLICA_SETS).iter().map(|key| describe(hub.json(key))).collect();
    history.sort();

    assert_eq!(history, ["3 web:3 0", "4 web:2 18"]);
}

#[test]
fn unknown_cluster_is_reported_without_failing_the_policy() {
    let world = World::new(json!({"clusters": {"names": ["a", "typo"]}}));

    assert!(world.hub.cluster.json(&world.hub.policy).at("status.problems").to_string().contains("typo"));
    assert_eq!(world.hub.condition("reason"), "Ready");
}

#[test]
fn crash_in_the_first_cluster_restarts_the_pause() {
    let mut world = World::new(json!({"rollout": {"pauseSeconds": 20}}));
    let workload = world.hub.workload.clone();
    world.release("web:2");
    world.run(1, 0);

    for _ in 0..3 {
        world.sites[0].ready = 0;
        world.sites[0].run_pods(0);
        world.report(0, &workload);
        world.run(1, 15);
    }
    assert_eq!(world.images(), ["web:2", "web:1", "web:1"]);

    world.run(1, 20);
    assert_eq!(world.images(), ["web:2", "web:2", "web:1"]);
}

#[test]
fn cluster_that_falls_silent_after_a_crash_stops_the_rollout() {
    let mut world = World::new(json!({"rollout": {"pauseSeconds": 20}}));
    let workload = world.hub.workload.clone();
    world.release("web:2");
    world.run(1, 0);

    world.sites[0].ready = 0;
    world.sites[0].run_pods(0);
    world.report(0, &workload);
    world.sites[0].is_cut_off = true;
    world.hub.set_health("a", false);
    world.run(3, 30);

    assert_eq!(world.images(), ["web:2", "web:1", "web:1"]);
}

#[test]
fn taking_the_failed_cluster_out_does_not_pass_its_version_on() {
    for (path, value) in [
        ("spec.rollout.hold", json!(["a"])),
        ("spec.clusters.names", json!(["b", "c"])),
        ("spec.weights", json!([{"clusters": {"names": ["a"]}, "weight": 0}])),
    ] {
        let mut world = World::new(json!({"strategy": "Divide", "rollout": {}}));
        world.hub.cluster.edit(&settings(), |settings| set(settings, "data.color", "red"));
        world.release("broken");
        world.run(3, 10);

        world.set_policy(path, value);
        world.run(5, 10);
        assert_eq!(world.images(), ["broken", "web:1", "web:1"], "{path}");
        assert_eq!(world.hub.work("b", &settings()).unwrap().text("spec.manifest.data.color"), "blue", "{path}");

        world.release("web:2");
        world.run(10, 10);
        assert_eq!(world.images()[1..], ["web:2"; 2], "{path}");
    }
}

#[test]
fn newly_selected_cluster_waits_for_the_rollout() {
    for names in [json!(["b"]), json!(["b", "c"])] {
        let mut world = World::new(json!({"clusters": {"names": names}, "rollout": {}}));
        world.release("broken");
        world.set_policy("spec.clusters.names", json!(MEMBERS));
        world.run(3, 10);
        assert!(!world.hub.is_placed("a", &world.hub.workload));
        assert!(world.hub.cluster.json(&world.hub.policy).at("status.problems").to_string().contains("a receives it"));

        world.release("web:1");
        world.run(4, 10);
        assert_eq!(world.images(), ["web:1"; 3]);
    }
}

#[test]
fn failover_avoids_a_version_whose_pause_has_not_ended() {
    for (is_autoscaled, expected) in [(false, 4), (true, 6)] {
        let mut world = World::new(json!({"strategy": "Divide", "rollout": {"pauseSeconds": 300}}));
        if is_autoscaled {
            world.add_autoscaler();
        }
        world.release("web:2");
        world.run(1, 0);

        world.hub.set_health("c", false);
        world.run(2, 10);

        assert_eq!(world.ready()[..2], [2, expected]);
    }
}

#[test]
fn standby_receives_no_version_that_has_run_nowhere() {
    let weights = json!([{"clusters": {"names": ["b", "c"]}, "weight": 0}]);
    let mut world = World::new(json!({"strategy": "Divide", "weights": weights, "rollout": {"hold": ["a"]}}));
    world.release("broken");
    world.run(3, 10);

    assert_eq!(world.images(), ["web:1"; 3]);
}

#[test]
fn failover_avoids_a_configuration_that_is_being_rolled_out() {
    let mut world = World::new(json!({"strategy": "Divide", "rollout": {"pauseSeconds": 300}}));
    world.hub.cluster.edit(&settings(), |settings| set(settings, "data.color", "red"));
    world.run(1, 0);

    world.hub.set_health("c", false);
    world.run(2, 10);

    assert_eq!(world.ready()[..2], [2, 4]);
}

#[test]
fn second_cluster_waits_for_the_pause_of_the_only_one() {
    let mut world = World::new(json!({"clusters": {"names": ["a"]}, "rollout": {"pauseSeconds": 20}}));
    world.release("web:2");
    world.run(1, 0);
    world.set_policy("spec.clusters.names", json!(["a", "b"]));

    for (seconds, image) in [(19, ""), (1, "web:2")] {
        world.run(1, seconds);
        assert_eq!(world.images()[1], image);
    }
}
