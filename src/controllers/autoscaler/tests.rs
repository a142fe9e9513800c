#![allow(clippy::unwrap_used)]

use super::*;
use crate::Key;
use crate::objects::{DEPLOYMENTS, EVENTS};
use crate::testing::Cluster;
use raftsman_api::value::{At, set};
use serde_json::{Value, json};

/// A Deployment whose pods ask for half a core each, and an autoscaler of it.
pub(super) struct World {
    pub cluster: Cluster,
    table: Arc<UsageTable>,
    pub readings: Arc<Readings>,
    pub controller: Autoscalers,
    pub key: Key,
}

impl World {
    pub fn new(replicas: i64, spec: Value) -> Self {
        let mut cluster = Cluster::default();
        cluster.put(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "x"},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": {"spec": {"containers": []}}},
        }));
        let cpu = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}});
        let mut autoscaler = json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web", "namespace": "x"},
            "spec": {
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
                "minReplicas": 1, "maxReplicas": 10, "metrics": [{"type": "Resource", "resource": cpu}],
            },
        });
        spec.as_object().unwrap().iter().for_each(|(field, value)| autoscaler["spec"][field] = value.clone());
        let key = cluster.put(autoscaler).key.clone();
        let table = Arc::new(UsageTable::default());
        let readings = Arc::new(Readings::default());
        let controller = Autoscalers::new(table.clone(), readings.clone());
        let mut world = Self { cluster, controller, table, readings, key };
        world.cluster.pass(3600);
        world
    }

    /// Has as many pods as are wanted, each of which uses so many thousandths of a core; one for which there is none is silent.
    pub fn pods(&mut self, used: &[i64]) {
        let deployment = Key::new(&DEPLOYMENTS, "x", "web");
        self.cluster.edit(&deployment, |deployment| set(deployment, "spec.replicas", used.len()));
        for name in self.cluster.names(&PODS) {
            self.cluster.remove(&Key::new(&PODS, "x", &name));
        }
        let mut all = Vec::new();
        for (number, used) in used.iter().enumerate() {
            let requests = json!({"requests": {"cpu": "500m", "memory": "100Mi"}});
            let started = "2026-01-02T03:04:05Z";
            let pod = self.cluster.put(json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": format!("web-{number}"), "namespace": "x", "labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "resources": requests}]},
                "status": {"phase": "Running", "startTime": started, "conditions": [
                    {"type": "Ready", "status": "True", "lastTransitionTime": started},
                ]},
            }));
            let cpu = u64::try_from(*used).unwrap_or(0) * 1_000_000;
            let containers = vec![ContainerUse { name: "c".to_owned(), cpu, memory: 50 << 20 }];
            if *used >= 0 {
                let window = Duration::from_secs(15);
                all.push((pod.meta.uid.to_string(), PodUse { time: self.cluster.time, window, containers }));
            }
        }
        self.table.replace(all);
    }

    /// The size after one plan.
    fn step(&mut self) -> i64 {
        self.cluster.pass(15);
        self.cluster.step(&self.controller, &self.key.clone());
        self.cluster.json(&Key::new(&DEPLOYMENTS, "x", "web")).int("spec.replicas").unwrap()
    }

    /// Status and reason of a condition.
    pub fn condition(&self, kind: &str) -> String {
        let autoscaler = self.cluster.json(&self.key);
        let found = autoscaler.list("status.conditions").iter().find(|condition| condition.text("type") == kind);
        found.map(|found| format!("{} {}", found.text("status"), found.text("reason"))).unwrap_or_default()
    }
}

#[test]
fn pods_come_as_they_are_needed_and_go_later() {
    let mut world = World::new(2, json!({}));
    world.pods(&[375, 375]);
    assert_eq!(world.step(), 3, "75 % of what they ask for, where 50 % are wanted");
    let autoscaler = world.cluster.json(&world.key);
    assert_eq!(autoscaler.int("status.desiredReplicas"), Some(3));
    let current = &autoscaler["status"]["currentMetrics"][0]["resource"]["current"];
    assert_eq!(current, &json!({"averageUtilization": 75, "averageValue": "375m"}));
    assert_eq!(world.condition("AbleToScale"), "True SucceededRescale");
    assert_eq!(world.condition("ScalingActive"), "True ValidMetricFound");
    world.pods(&[260, 260, 260]);
    assert_eq!(world.step(), 3, "within the tolerance");
    assert_eq!(world.condition("AbleToScale"), "True ReadyForNewScale");
    world.pods(&[2500, 2500, 2500]);
    assert_eq!((world.step(), world.condition("ScalingLimited").as_str()), (6, "True ScaleUpLimit"));
    world.pods(&[2500; 6]);
    assert_eq!((world.step(), world.condition("ScalingLimited").as_str()), (10, "True TooManyReplicas"));
    world.pods(&[0; 10]);
    assert_eq!((world.step(), world.condition("AbleToScale").as_str()), (10, "True ScaleDownStabilized"));
    world.cluster.pass(300);
    assert_eq!((world.step(), world.condition("ScalingLimited").as_str()), (1, "True TooFewReplicas"));
}

#[test]
fn rules_say_how_fast_it_goes() {
    let policy = |kind: &str, value: i32| json!({"type": kind, "value": value, "periodSeconds": 60});
    let up = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Min", "policies": [policy("Pods", 2), policy("Percent", 100)]});
    let down = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [policy("Pods", 3)]});
    let mut world = World::new(4, json!({"behavior": {"scaleUp": up, "scaleDown": down}}));
    world.pods(&[2500; 4]);
    assert_eq!(world.step(), 6);
    world.pods(&[2500; 6]);
    assert_eq!((world.step(), world.condition("ScalingLimited").as_str()), (6, "True ScaleUpLimit"), "two a minute");
    world.cluster.pass(60);
    assert_eq!(world.step(), 8);
    world.cluster.pass(60);
    world.pods(&[0; 8]);
    world.step();
    world.cluster.pass(60);
    world.pods(&[0; 8]);
    assert_eq!((world.step(), world.condition("ScalingLimited").as_str()), (5, "True ScaleDownLimit"));
    world.edit_rules(
        json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled", "policies": [policy("Pods", 3)]}),
    );
    world.cluster.pass(60);
    world.pods(&[0; 5]);
    assert_eq!(world.step(), 5);
}

impl World {
    fn edit_rules(&mut self, down: Value) {
        self.cluster.edit(&self.key.clone(), |autoscaler| set(autoscaler, "spec.behavior.scaleDown", down));
    }
}

#[test]
fn silent_pods_keep_the_size_nearer_to_what_it_is() {
    let mut world = World::new(4, json!({}));
    // Alone, the two that speak would ask for four times as many as they are.
    world.pods(&[1000, 1000, -1, -1]);
    assert_eq!(world.step(), 8);
    let mut world = World::new(4, json!({}));
    world.pods(&[300, 300, -1, -1]);
    assert_eq!(world.step(), 4, "with two that use nothing it is too few");
    world.pods(&[-1, -1]);
    assert_eq!((world.step(), world.condition("ScalingActive").as_str()), (2, "False FailedGetResourceMetric"));
}

#[test]
fn what_cannot_be_scaled_is_told() {
    let mut world =
        World::new(2, json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"}}));
    world.step();
    assert_eq!(world.condition("AbleToScale"), "False FailedGetScale");
    let mut world = World::new(2, json!({}));
    let mut rival = world.cluster.json(&world.key);
    set(&mut rival, "metadata.name", "rival");
    set(&mut rival, "metadata.uid", "rival");
    world.cluster.put(rival);
    world.pods(&[2500, 2500]);
    assert_eq!((world.step(), world.condition("ScalingActive").as_str()), (2, "False AmbiguousSelector"));
    assert!(world.cluster.view().list(&EVENTS, None).count() > 0);
    let mut world = World::new(0, json!({}));
    assert_eq!((world.step(), world.condition("ScalingActive").as_str()), (0, "False ScalingDisabled"));
    let mut world = World::new(12, json!({}));
    assert_eq!(world.step(), 10);
}

#[test]
fn only_pods_that_count_are_measured() {
    let mut world = World::new(2, json!({}));
    world.pods(&[100, 100]);
    world.cluster.put(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other", "namespace": "x", "labels": {"app": "other"}},
        "spec": {"containers": []}, "status": {"phase": "Running"},
    }));
    assert_eq!(autoscaled(&world.cluster.view()).len(), 2);
}
