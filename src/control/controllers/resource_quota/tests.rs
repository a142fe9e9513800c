use super::ResourceQuotaController;
use proptest::prelude::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Controller;
use raftsman_reconciler::objects::{CONFIG_MAPS, PODS};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use serde_json::{Value, json};

fn quota(name: &str, hard: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name, "namespace": "x"}, "spec": {"hard": hard},
    })
}

fn pod(name: &str, cpu: &str) -> Value {
    let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"}, "spec": {"containers": containers},
        "status": {"phase": "Running"},
    })
}

/// Syncs a quota, checks that nothing is left to do, and returns `status.used`.
fn settle(cluster: &mut Cluster, quotas: &ResourceQuotaController, key: &Key) -> Value {
    cluster.step(quotas, key);
    assert!(cluster.step(quotas, key).is_empty());
    let fresh = ResourceQuotaController::default();
    assert!(cluster.step(&fresh, key).is_empty(), "the cache agrees with a full recount");
    cluster.json(key)["status"]["used"].clone()
}

#[test]
fn status_tracks_usage() {
    let mut cluster = Cluster::default();
    let quotas = ResourceQuotaController::default();
    let a = cluster.put(pod("a", "1")).key.clone();
    let b = cluster.put(pod("b", "500m")).key.clone();
    cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "other"}}));
    let hard = json!({"pods": "3", "cpu": "2", "configmaps": "1", "count/deployments.apps": "1", "x.io/other": "1"});
    let key = cluster.put(quota("q", hard.clone())).key.clone();

    let used = settle(&mut cluster, &quotas, &key);
    assert_eq!(used, json!({"pods": "2", "cpu": "1500m", "configmaps": "0", "count/deployments.apps": "0"}));
    assert_eq!(cluster.json(&key)["status"]["hard"], hard);

    cluster.edit(&a, |pod| set(pod, "status.phase", "Succeeded"));
    let map =
        cluster.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "x"}}));
    let used = settle(&mut cluster, &quotas, &key);
    assert_eq!(used, json!({"pods": "1", "cpu": "500m", "configmaps": "1", "count/deployments.apps": "0"}));

    cluster.remove(&b);
    cluster.remove(&map.key);
    let used = settle(&mut cluster, &quotas, &key);
    assert_eq!(used, json!({"pods": "0", "cpu": "0", "configmaps": "0", "count/deployments.apps": "0"}));

    cluster.edit(&key, |quota| quota["spec"]["hard"] = json!({"count/pods": "5"}));
    assert_eq!(settle(&mut cluster, &quotas, &key), json!({"count/pods": "1"}));

    cluster.remove(&key);
    assert!(cluster.step(&quotas, &key).is_empty());
}

#[test]
fn pod_past_its_deletion_grace_period_no_longer_counts() {
    let mut cluster = Cluster::default();
    let quotas = ResourceQuotaController::default();
    let key = cluster.put(quota("q", json!({"pods": "1"}))).key.clone();
    let lost = cluster.put(pod("lost", "1")).key.clone();
    let mut object = cluster.json(&lost);
    set(&mut object, "spec.nodeName", "n");
    cluster.delete(object, None, None);

    assert_eq!(settle(&mut cluster, &quotas, &key), json!({"pods": "1"}));
    let delay = cluster.step(&quotas, &key).requeue_after.unwrap();
    assert_eq!(delay.as_secs(), 31);

    cluster.advance(delay.as_secs());
    assert_eq!(settle(&mut cluster, &quotas, &key), json!({"pods": "0"}));

    cluster.remove(&lost);
    assert_eq!(settle(&mut cluster, &quotas, &key), json!({"pods": "0"}));
}

#[test]
fn saturated_sums_are_recounted() {
    let mut cluster = Cluster::default();
    let quotas = ResourceQuotaController::default();
    let key = cluster.put(quota("q", json!({"cpu": "1"}))).key.clone();
    settle(&mut cluster, &quotas, &key);
    let max = i64::MAX.to_string();
    let all = ["a", "b"].map(|name| cluster.put(pod(name, &max)).key.clone());
    cluster.put(pod("c", "1"));
    settle(&mut cluster, &quotas, &key);
    all.iter().for_each(|pod| cluster.remove(pod));
    assert_eq!(settle(&mut cluster, &quotas, &key), json!({"cpu": "1"}));
}

#[test]
fn only_changes_that_affect_usage_queue_quotas() {
    let mut cluster = Cluster::default();
    let quotas = ResourceQuotaController::default();
    let affected = |cluster: &Cluster| {
        let view = cluster.view();
        let last = view.revision() - 1;
        let tables = view.tables().flat_map(|(resource, _)| view.changes_after(resource, last).unwrap());
        tables
            .flat_map(|change| quotas.affected_keys(change, &view))
            .map(|key| key.name().to_owned())
            .collect::<Vec<_>>()
    };

    let pod = cluster.put(pod("p", "1")).key.clone();
    assert_eq!(affected(&cluster), [""; 0]);

    cluster.put(quota("q", json!({"pods": "1"})));
    assert!(affected(&cluster).contains(&"q".to_owned()));

    cluster.edit(&pod, |pod| set(pod, "status.phase", "Failed"));
    assert_eq!(affected(&cluster), ["q"]);

    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "x"}});
    let map = cluster.put(map).key.clone();
    assert_eq!(affected(&cluster), ["q"]);

    cluster.edit(&map, |map| set(map, "data.a", "b"));
    assert_eq!(affected(&cluster), [""; 0]);

    cluster.remove(&map);
    assert_eq!(affected(&cluster), ["q"]);
    assert!(!cluster.json(&pod).text("status.phase").is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    /// [`settle`] compares the cache with a recount.
    #[test]
    fn following_changes_gives_the_usage_of_a_recount(
        steps in prop::collection::vec((0..10_u8, 0..3_usize, 0..3_usize, any::<bool>()), 1..50),
    ) {
        let limits = [json!({"pods": "9", "cpu": "9"}), json!({"cpu": "9", "configmaps": "9"}), json!({"count/pods": "9"})];
        let mut cluster = Cluster::default();
        let quotas = ResourceQuotaController::default();
        let key = cluster.put(quota("q", limits[0].clone())).key.clone();
        settle(&mut cluster, &quotas, &key);

        for (operation, number, variant, is_planned) in steps {
            let name = format!("o{number}");
            let mut object = pod(&name, ["100m", "1", "2"][variant]);
            set(&mut object, "spec.nodeName", "n");
            set(&mut object, "status.phase", if operation == 2 { "Succeeded" } else { "Running" });
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "x"}});
            let resource = if variant == 0 { &*CONFIG_MAPS } else { &*PODS };

            match operation {
                0..=2 => {
                    cluster.put(object);
                }
                3 => cluster.delete(object, None, None),
                4 => {
                    cluster.put(map);
                }
                5 | 6 => cluster.remove(&Key::new(resource, "x", &name)),
                7 => cluster.compact(resource),
                8 => cluster.advance(20),
                _ => cluster.edit(&key, |quota| quota["spec"]["hard"] = limits[variant].clone()),
            }

            if is_planned {
                settle(&mut cluster, &quotas, &key);
            }
        }

        settle(&mut cluster, &quotas, &key);
    }
}
