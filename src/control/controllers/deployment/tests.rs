use super::*;
use crate::replicas::ReplicasController;
use proptest::prelude::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use serde_json::{Value, json};

fn deployment(replicas: i64, image: &str, surge: Value, unavailable: Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "x", "generation": 1},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "revisionHistoryLimit": 2,
            "progressDeadlineSeconds": 600,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}},
            "template": {
                "metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]},
            },
        },
    })
}

struct Fixture {
    cluster: Cluster,
    key: Key,
}

impl Fixture {
    fn new(object: Value) -> Self {
        let mut cluster = Cluster::default();
        let key = cluster.put(object).key.clone();
        Self { cluster, key }
    }

    fn settle(&mut self) {
        self.cluster.settle(&[&DeploymentController::default(), &ReplicasController::replica_sets()]);
    }

    /// Makes all pods ready and runs the controllers, repeatedly, until nothing changes.
    fn roll_out(&mut self) {
        for _ in 0..100 {
            self.settle();
            let before = self.cluster.state.revision();
            for name in self.cluster.names(&PODS) {
                self.cluster.run_pod(&Key::new(&PODS, "x", &name), true);
            }
            self.settle();

            if self.cluster.state.revision() == before {
                return;
            }
        }

        panic!("the rollout did not finish");
    }

    fn set_image(&mut self, image: &str) {
        let image = image.to_owned();
        self.cluster
            .edit(&self.key.clone(), |web| web["spec"]["template"]["spec"]["containers"][0]["image"] = image.into());
    }

    fn json(&self) -> Value {
        self.cluster.json(&self.key)
    }

    /// The revision, image and `spec.replicas` of every ReplicaSet, sorted by revision.
    fn sets(&self) -> Vec<(String, String, i64)> {
        let view = self.cluster.view();
        let mut sets: Vec<_> = view
            .list(&REPLICA_SETS, None)
            .map(|set| self.cluster.json(&set.key))
            .map(|set| {
                let revision = set["metadata"]["annotations"][revisions::REVISION].as_str().unwrap().to_owned();
                let image = set["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap().to_owned();
                (revision, image, set.int("spec.replicas").unwrap())
            })
            .collect();

        sets.sort();
        sets
    }

    fn condition(&self, kind: &str) -> (String, String) {
        let json = self.json();
        let condition =
            raftsman_apimachinery::meta::condition(&json, kind).unwrap_or_else(|| panic!("no {kind} in {json}"));
        (condition.text("status").to_owned(), condition.text("reason").to_owned())
    }

    fn events(&self, reason: &str) -> Vec<String> {
        let view = self.cluster.view();
        let events = view.list(&objects::EVENTS, None).map(|event| self.cluster.json(&event.key));
        let mut texts: Vec<String> =
            events.filter(|event| event["reason"] == reason).map(|event| event.text("message").to_owned()).collect();
        texts.sort();
        texts
    }
}

fn pair(a: &str, b: &str) -> (String, String) {
    (a.to_owned(), b.to_owned())
}

fn expected_sets(sets: &[(&str, &str, i64)]) -> Vec<(String, String, i64)> {
    sets.iter().map(|(revision, image, size)| ((*revision).to_owned(), (*image).to_owned(), *size)).collect()
}

#[test]
fn a_new_deployment_becomes_available() {
    let mut fixture = Fixture::new(deployment(3, "v1", json!("25%"), json!("25%")));
    fixture.settle();
    assert_eq!(fixture.condition("Available"), pair("False", "MinimumReplicasUnavailable"));
    assert_eq!(fixture.condition("Progressing").0, "True");

    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 3)]));
    assert_eq!(fixture.condition("Available"), pair("True", "MinimumReplicasAvailable"));
    assert_eq!(fixture.condition("Progressing"), pair("True", "NewReplicaSetAvailable"));

    let json = fixture.json();
    assert_eq!(json["metadata"]["annotations"][revisions::REVISION], "1");
    for count in ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"] {
        assert_eq!(json["status"][count], 3, "{count}");
    }
    assert_eq!(json["status"].get("unavailableReplicas"), None);

    let name = fixture.cluster.names(&REPLICA_SETS)[0].clone();
    assert_eq!(fixture.events("ScalingReplicaSet"), [format!("Scaled up replica set {name} from 0 to 3")]);
    let set = fixture.cluster.json(&Key::new(&REPLICA_SETS, "x", &name));
    let hash = name.strip_prefix("web-").unwrap();
    assert_eq!(set["spec"]["selector"]["matchLabels"], json!({"app": "web", "pod-template-hash": hash}));
    assert_eq!(set["spec"]["template"]["metadata"]["labels"]["pod-template-hash"], hash);
}

#[test]
fn pods_pending_deletion_count_against_the_surge() {
    let mut fixture = Fixture::new(deployment(4, "v1", json!(1), json!(1)));
    fixture.roll_out();
    fixture.set_image("v2");
    // The ReplicaSet controller does not run.
    fixture.cluster.settle(&[&DeploymentController::default()]);
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 3), ("2", "v2", 1)]));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 4)]));
}

#[test]
fn rollouts_get_revisions_and_can_be_undone() {
    let mut fixture = Fixture::new(deployment(2, "v1", json!(1), json!(0)));
    fixture.roll_out();

    fixture.set_image("v2");
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 2)]));

    // What `kubectl rollout undo` does: the old template again.
    fixture.set_image("v1");
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("2", "v2", 0), ("3", "v1", 2)]));
    assert_eq!(fixture.json()["metadata"]["annotations"][revisions::REVISION], "3");

    let view = fixture.cluster.view();
    let set = view.list(&REPLICA_SETS, None).map(|set| fixture.cluster.json(&set.key));
    let restored = set.into_iter().find(|set| set["metadata"]["annotations"][revisions::REVISION] == "3").unwrap();
    assert_eq!(restored["metadata"]["annotations"]["deployment.kubernetes.io/revision-history"], "1");

    // Old ReplicaSets beyond `revisionHistoryLimit` are deleted.
    for image in ["v3", "v4", "v5"] {
        fixture.set_image(image);
        fixture.roll_out();
    }
    assert_eq!(fixture.sets(), expected_sets(&[("4", "v3", 0), ("5", "v4", 0), ("6", "v5", 2)]));
}

#[test]
fn recreate_waits_for_old_pods_to_terminate() {
    let mut object = deployment(2, "v1", json!(1), json!(0));
    set(&mut object, "spec.strategy", json!({"type": "Recreate"}));
    let mut fixture = Fixture::new(object);
    fixture.roll_out();
    for name in fixture.cluster.names(&PODS) {
        fixture.cluster.edit(&Key::new(&PODS, "x", &name), |pod| set(pod, "spec.nodeName", "n1"));
    }

    fixture.set_image("v2");
    fixture.settle();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0)]), "pods of the old template are still terminating");

    for name in fixture.cluster.names(&PODS) {
        fixture.cluster.remove(&Key::new(&PODS, "x", &name));
    }
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 2)]));
}

#[test]
fn paused_scales_but_does_not_roll_and_resumes() {
    let mut fixture = Fixture::new(deployment(2, "v1", json!(1), json!(0)));
    fixture.roll_out();

    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.paused", true));
    fixture.set_image("v2");
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 2)]));
    assert_eq!(fixture.condition("Progressing"), pair("Unknown", "DeploymentPaused"));

    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.replicas", 4));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 4)]));

    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.paused", false));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 4)]));
    assert_eq!(fixture.condition("Progressing"), pair("True", "NewReplicaSetAvailable"));
}

#[test]
fn scaling_during_a_rollout_is_proportional() {
    let mut fixture = Fixture::new(deployment(10, "v1", json!(3), json!(2)));
    fixture.roll_out();
    fixture.set_image("v2");
    fixture.settle();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 8), ("2", "v2", 5)]), "the new ones never become ready");
    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.replicas", 15));
    fixture.settle();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 11), ("2", "v2", 7)]));
}

#[test]
fn a_rollout_without_progress_times_out() {
    let mut fixture = Fixture::new(deployment(1, "v1", json!(1), json!(0)));
    fixture.roll_out();

    fixture.set_image("broken");
    fixture.settle();
    let plan = fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone());
    assert_eq!(plan.requeue_after, Some(std::time::Duration::from_secs(600)));

    fixture.cluster.advance(600);
    fixture.settle();
    assert_eq!(fixture.condition("Progressing"), pair("False", "ProgressDeadlineExceeded"));
    assert_eq!(fixture.condition("Available"), pair("True", "MinimumReplicasAvailable"));

    fixture.set_image("v1");
    fixture.roll_out();
    assert_eq!(fixture.condition("Progressing"), pair("True", "NewReplicaSetAvailable"));
}

#[test]
fn recreate_times_out_each_time_that_a_broken_template_returns() {
    let mut object = deployment(1, "v1", json!(1), json!(0));
    set(&mut object, "spec.strategy", json!({"type": "Recreate"}));
    let mut fixture = Fixture::new(object);
    fixture.roll_out();

    for attempt in 1..=2 {
        fixture.set_image("broken");
        fixture.settle();
        fixture.cluster.advance(600);
        fixture.settle();
        assert_eq!(fixture.condition("Progressing"), pair("False", "ProgressDeadlineExceeded"), "attempt {attempt}");

        fixture.set_image("v1");
        fixture.roll_out();
        assert_eq!(fixture.condition("Progressing"), pair("True", "NewReplicaSetAvailable"));
    }
}

#[test]
fn taken_name_increments_the_collision_count() {
    let mut fixture = Fixture::new(deployment(1, "v1", json!(1), json!(0)));
    fixture.settle();
    let name = fixture.cluster.names(&REPLICA_SETS)[0].clone();
    let other = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": name, "namespace": "x"},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "other"}}, "template": {"metadata": {"labels": {"app": "other"}}}},
    });

    let mut fixture = Fixture::new(deployment(1, "v1", json!(1), json!(0)));
    fixture.cluster.put(other);
    fixture.roll_out();
    assert_eq!(fixture.json()["status"]["collisionCount"], 1);
    assert_eq!(fixture.cluster.names(&REPLICA_SETS).len(), 2);
}

#[test]
fn rollover_respects_max_unavailable() {
    let mut fixture = Fixture::new(deployment(3, "v0", json!(1), json!(1)));
    fixture.roll_out();
    for image in ["v2", "v1"] {
        fixture.set_image(image);
        for _ in 0..2 {
            fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone());
        }
    }
    // The first ReplicaSet was scaled to two but still has three pods; the extra pod must not justify scaling it down
    // further.
    assert!(fixture.sets().contains(&("1".into(), "v0".into(), 2)), "{:?}", fixture.sets());
}

#[test]
fn scaling_to_the_old_sets_size_does_not_stall_the_rollout() {
    let mut fixture = Fixture::new(deployment(6, "v0", json!(0), json!(0)));
    fixture.roll_out();
    fixture.set_image("v1");
    for _ in 0..2 {
        fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone());
    }
    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.replicas", 5));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v0", 0), ("2", "v1", 5)]));
}

#[derive(Debug, Clone)]
enum Step {
    Deployment,
    Set(usize),
    Ready(usize),
    Unready(usize),
    Image(u8),
    Scale(i64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => Just(Step::Deployment),
        6 => any::<usize>().prop_map(Step::Set),
        6 => any::<usize>().prop_map(Step::Ready),
        1 => any::<usize>().prop_map(Step::Unready),
        1 => (0..4_u8).prop_map(Step::Image),
        1 => (1..8_i64).prop_map(Step::Scale),
    ]
}

#[test]
fn unobserved_scale_down_frees_no_surge() {
    let mut fixture = Fixture::new(deployment(3, "v1", json!(1), json!(0)));
    fixture.roll_out();
    // The ReplicaSet is scaled down while its controller may still be creating the missing pod.
    let old = Key::new(&REPLICA_SETS, "x", &fixture.cluster.names(&REPLICA_SETS)[0]);
    fixture.cluster.remove(&Key::new(&PODS, "x", &fixture.cluster.names(&PODS)[0]));
    fixture.cluster.edit(&old, |old| set(old, "spec.replicas", 2));
    fixture.set_image("v2");
    fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone());
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 2), ("2", "v2", 0)]));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 3)]));
}

#[test]
fn stale_replica_set_status_causes_no_scale_down() {
    let mut fixture = Fixture::new(deployment(3, "v1", json!(1), json!(0)));
    fixture.roll_out();

    fixture.set_image("v2");
    fixture.settle();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 3), ("2", "v2", 1)]));

    // Every ReplicaSet's status claims that all its pods are available.
    for name in fixture.cluster.names(&REPLICA_SETS) {
        let key = Key::new(&REPLICA_SETS, "x", &name);
        fixture.cluster.edit(&key, |replica_set| {
            let size = replica_set.int("spec.replicas").unwrap();
            set(replica_set, "status.availableReplicas", size);
        });
    }

    fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone());
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 3), ("2", "v2", 1)]));

    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 3)]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]
    /// However its steps interleave with those of its ReplicaSets and with pods becoming ready, a rolling update
    /// respects `maxSurge` and `maxUnavailable`, and finishes.
    #[test]
    fn rolling_update_respects_its_bounds(
        replicas in 1..8_i64, surge in 0..3_i64, unavailable in 0..3_i64, steps in prop::collection::vec(step(), 0..120),
    ) {
        let mut fixture = Fixture::new(deployment(replicas, "v0", json!(surge), json!(unavailable)));
        fixture.roll_out();

        let unavailable = if surge == 0 && unavailable == 0 { 1 } else { unavailable };
        let mut scaled = false;
        for step in steps {
            let pods = fixture.cluster.names(&PODS);
            let sets = fixture.cluster.names(&REPLICA_SETS);

            let ready = |fixture: &Fixture| {
                let pods = fixture.cluster.view();
                let pods = pods.list(&PODS, None).filter(|pod| raftsman_reconciler::pods::is_ready(&pod.typed(raftsman_decode::decoded::<k8s_openapi::api::core::v1::Pod>).unwrap())).count();
                i64::try_from(pods).unwrap()
            };
            let before = ready(&fixture);

            match step {
                Step::Deployment => { fixture.cluster.step(&DeploymentController::default(), &fixture.key.clone()); }
                Step::Set(index) => {
                    let key = Key::new(&REPLICA_SETS, "x", &sets[index % sets.len()]);
                    fixture.cluster.step(&ReplicasController::replica_sets(), &key);
                    let desired = fixture.json().int("spec.replicas").unwrap();
                    let min_ready = (desired - unavailable.min(desired)).min(before);
                    prop_assert!(scaled || ready(&fixture) >= min_ready, "{} ready of {before}, {min_ready} needed", ready(&fixture));
                }
                Step::Ready(index) if !pods.is_empty() => {
                    fixture.cluster.run_pod(&Key::new(&PODS, "x", &pods[index % pods.len()]), true);
                }
                Step::Unready(index) if !pods.is_empty() => {
                    // Not caused by the rollout, so the availability bound no longer applies.
                    scaled = true;
                    fixture.cluster.run_pod(&Key::new(&PODS, "x", &pods[index % pods.len()]), false);
                }
                Step::Image(image) => fixture.set_image(&format!("v{image}")),
                Step::Scale(size) => {
                    scaled = true;
                    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.replicas", size));
                }
                _ => {}
            }

            let total: i64 = fixture.sets().iter().map(|(_, _, size)| size).sum();
            let desired = fixture.json().int("spec.replicas").unwrap();
            prop_assert!(scaled || total <= desired + surge, "{total} replicas requested, {desired} + {surge} allowed");
            let active = fixture.cluster.view().list(&PODS, None).filter(|pod| !pod.meta.deleting).count();
            prop_assert!(scaled || i64::try_from(active).unwrap() <= desired + surge, "{active} pods, {desired} + {surge} allowed");
        }

        fixture.roll_out();
        let desired = fixture.json().int("spec.replicas").unwrap();
        let image = fixture.json()["spec"]["template"]["spec"]["containers"][0]["image"].clone();
        for (_, held, size) in fixture.sets() {
            prop_assert_eq!(size, if held == image { desired } else { 0 });
        }
        prop_assert_eq!(fixture.condition("Progressing"), pair("True", "NewReplicaSetAvailable"));
    }
}

#[test]
fn old_set_scaled_to_a_huge_size_is_scaled_down_again() {
    let mut fixture = Fixture::new(deployment(2, "v1", json!(1), json!(0)));
    fixture.roll_out();
    fixture.set_image("v2");
    fixture.roll_out();
    let old = fixture.cluster.names(&REPLICA_SETS).into_iter().map(|name| Key::new(&REPLICA_SETS, "x", &name));
    let old = old.into_iter().find(|key| fixture.cluster.json(key).int("spec.replicas") == Some(0)).unwrap();
    fixture.cluster.edit(&old, |old| set(old, "spec.replicas", i32::MAX));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 2)]));
}

/// A Deployment with one pod that has been ready for `age` seconds, updated to a missing image and two seconds later to
/// a good one.
fn broken_then_fixed_rollout(min_ready: i64, age: u64) -> Fixture {
    let mut object = deployment(1, "v1", json!(1), json!(0));
    set(&mut object, "spec.minReadySeconds", min_ready);
    let mut fixture = Fixture::new(object);

    fixture.settle();
    fixture.cluster.run_pod(&Key::new(&PODS, "x", &fixture.cluster.names(&PODS)[0]), true);
    fixture.cluster.advance(age);
    fixture.settle();

    fixture.cluster.edit(&fixture.key.clone(), |web| set(web, "spec.minReadySeconds", 60));
    fixture.set_image("nowhere");
    fixture.settle();

    fixture.cluster.advance(2);
    fixture.set_image("v2");
    fixture.settle();
    fixture
}

#[test]
fn only_ready_pod_stays_until_the_new_one_is_available() {
    // First a pod that is available under its own `minReadySeconds`, then one that is ready but not yet available.
    for (min_ready, age) in [(0, 5), (60, 30)] {
        let mut fixture = broken_then_fixed_rollout(min_ready, age);
        assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 1), ("2", "nowhere", 0), ("3", "v2", 1)]));

        for name in fixture.cluster.names(&PODS) {
            fixture.cluster.run_pod(&Key::new(&PODS, "x", &name), true);
        }
        fixture.cluster.advance(59);
        fixture.settle();
        assert_eq!(fixture.sets()[0], expected_sets(&[("1", "v1", 1)])[0], "the new one is not available yet");

        fixture.cluster.advance(1);
        fixture.settle();
        assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "nowhere", 0), ("3", "v2", 1)]));
    }
}

#[test]
fn recreate_waits_for_pods_that_an_old_set_is_still_creating() {
    let mut object = deployment(1, "v1", json!(1), json!(0));
    set(&mut object, "spec.strategy", json!({"type": "Recreate"}));
    let mut fixture = Fixture::new(object);
    fixture.cluster.settle(&[&DeploymentController::default()]);
    // The ReplicaSet controller may have planned its first pod by now.
    fixture.set_image("v2");
    fixture.cluster.settle(&[&DeploymentController::default()]);
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0)]));
    fixture.roll_out();
    assert_eq!(fixture.sets(), expected_sets(&[("1", "v1", 0), ("2", "v2", 1)]));
}

#[test]
fn replica_sets_to_adopt_are_found_through_the_index() {
    let mut fixture = Fixture::new(deployment(1, "a", json!(1), json!(0)));
    fixture.settle();
    let controller = DeploymentController::default();
    for _ in 0..3 {
        fixture.cluster.step(&controller, &fixture.key);
    }
    assert_eq!(controller.replica_sets.scans(), 1);
}
