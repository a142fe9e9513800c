mod custom_metrics;

use super::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{DEPLOYMENTS, EVENTS};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use serde_json::{Value, json};

/// A Deployment whose pods request half a CPU each, and its HPA.
pub(super) struct Fixture {
    pub cluster: Cluster,
    table: Arc<UsageTable>,
    pub adapter_metrics: Arc<AdapterMetrics>,
    pub controller: HpaController,
    pub key: Key,
}

impl Fixture {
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
        let adapter_metrics = Arc::new(AdapterMetrics::default());
        let controller = HpaController::new(table.clone(), adapter_metrics.clone());

        let mut fixture = Self { cluster, controller, table, adapter_metrics, key };
        fixture.cluster.advance(3600);
        fixture
    }

    /// Creates one pod per entry, using that many millicores. A negative entry means that the pod has no metrics.
    pub fn set_pods(&mut self, usage: &[i64]) {
        let deployment = Key::new(&DEPLOYMENTS, "x", "web");
        self.cluster.edit(&deployment, |deployment| set(deployment, "spec.replicas", usage.len()));
        for name in self.cluster.names(&PODS) {
            self.cluster.remove(&Key::new(&PODS, "x", &name));
        }

        let mut all = Vec::new();
        for (number, usage) in usage.iter().enumerate() {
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

            let cpu = u64::try_from(*usage).unwrap_or(0) * 1_000_000;
            let containers = vec![ContainerUsage { name: "c".to_owned(), cpu, memory: 50 << 20 }];
            if *usage >= 0 {
                let window = Duration::from_secs(15);
                all.push((pod.meta.uid.to_string(), PodUsage { time: self.cluster.time, window, containers }));
            }
        }

        self.table.replace(all);
    }

    /// The replica count after one plan.
    fn step(&mut self) -> i64 {
        self.cluster.advance(15);
        self.cluster.step(&self.controller, &self.key.clone());
        self.cluster.json(&Key::new(&DEPLOYMENTS, "x", "web")).int("spec.replicas").unwrap()
    }

    /// Status and reason of a condition.
    pub fn condition(&self, kind: &str) -> String {
        let autoscaler = self.cluster.json(&self.key);
        let condition = autoscaler.list("status.conditions").iter().find(|condition| condition.text("type") == kind);
        condition
            .map(|condition| format!("{} {}", condition.text("status"), condition.text("reason")))
            .unwrap_or_default()
    }
}

#[test]
fn scales_up_immediately_and_down_after_stabilization() {
    let mut fixture = Fixture::new(2, json!({}));

    fixture.set_pods(&[375, 375]);
    assert_eq!(fixture.step(), 3, "75% utilization with a target of 50%");
    let autoscaler = fixture.cluster.json(&fixture.key);
    assert_eq!(autoscaler.int("status.desiredReplicas"), Some(3));
    let current = &autoscaler["status"]["currentMetrics"][0]["resource"]["current"];
    assert_eq!(current, &json!({"averageUtilization": 75, "averageValue": "375m"}));
    assert_eq!(fixture.condition("AbleToScale"), "True SucceededRescale");
    assert_eq!(fixture.condition("ScalingActive"), "True ValidMetricFound");

    fixture.set_pods(&[260, 260, 260]);
    assert_eq!(fixture.step(), 3, "within the tolerance");
    assert_eq!(fixture.condition("AbleToScale"), "True ReadyForNewScale");

    fixture.set_pods(&[2500, 2500, 2500]);
    assert_eq!((fixture.step(), fixture.condition("ScalingLimited").as_str()), (6, "True ScaleUpLimit"));

    fixture.set_pods(&[2500; 6]);
    assert_eq!((fixture.step(), fixture.condition("ScalingLimited").as_str()), (10, "True TooManyReplicas"));

    fixture.set_pods(&[0; 10]);
    assert_eq!((fixture.step(), fixture.condition("AbleToScale").as_str()), (10, "True ScaleDownStabilized"));

    fixture.cluster.advance(300);
    assert_eq!((fixture.step(), fixture.condition("ScalingLimited").as_str()), (1, "True TooFewReplicas"));
}

#[test]
fn behavior_policies_limit_the_scaling_rate() {
    let policy = |kind: &str, value: i32| json!({"type": kind, "value": value, "periodSeconds": 60});
    let up = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Min", "policies": [policy("Pods", 2), policy("Percent", 100)]});
    let down = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [policy("Pods", 3)]});
    let mut fixture = Fixture::new(4, json!({"behavior": {"scaleUp": up, "scaleDown": down}}));

    fixture.set_pods(&[2500; 4]);
    assert_eq!(fixture.step(), 6);

    fixture.set_pods(&[2500; 6]);
    assert_eq!(
        (fixture.step(), fixture.condition("ScalingLimited").as_str()),
        (6, "True ScaleUpLimit"),
        "two a minute"
    );

    fixture.cluster.advance(60);
    assert_eq!(fixture.step(), 8);

    fixture.cluster.advance(60);
    fixture.set_pods(&[0; 8]);
    fixture.step();
    fixture.cluster.advance(60);
    fixture.set_pods(&[0; 8]);
    assert_eq!((fixture.step(), fixture.condition("ScalingLimited").as_str()), (5, "True ScaleDownLimit"));

    fixture.set_scale_down_rules(
        json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled", "policies": [policy("Pods", 3)]}),
    );
    fixture.cluster.advance(60);
    fixture.set_pods(&[0; 5]);
    assert_eq!(fixture.step(), 5);
}

impl Fixture {
    fn set_scale_down_rules(&mut self, down: Value) {
        self.cluster.edit(&self.key.clone(), |autoscaler| set(autoscaler, "spec.behavior.scaleDown", down));
    }
}

#[test]
fn pods_without_metrics_dampen_scaling() {
    let mut fixture = Fixture::new(4, json!({}));
    // The two pods with metrics are at four times the target.
    fixture.set_pods(&[1000, 1000, -1, -1]);
    assert_eq!(fixture.step(), 8);
    let mut fixture = Fixture::new(4, json!({}));
    fixture.set_pods(&[300, 300, -1, -1]);
    assert_eq!(fixture.step(), 4, "counting two pods as idle reverses the direction");
    fixture.set_pods(&[-1, -1]);
    assert_eq!((fixture.step(), fixture.condition("ScalingActive").as_str()), (2, "False FailedGetResourceMetric"));
}

#[test]
fn scaling_problems_are_reported_in_conditions() {
    let mut fixture =
        Fixture::new(2, json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "gone"}}));
    fixture.step();
    assert_eq!(fixture.condition("AbleToScale"), "False FailedGetScale");

    let mut fixture = Fixture::new(2, json!({}));
    let mut other = fixture.cluster.json(&fixture.key);
    set(&mut other, "metadata.name", "rival");
    set(&mut other, "metadata.uid", "rival");
    fixture.cluster.put(other);
    fixture.set_pods(&[2500, 2500]);
    assert_eq!((fixture.step(), fixture.condition("ScalingActive").as_str()), (2, "False AmbiguousSelector"));
    assert!(fixture.cluster.view().list(&EVENTS, None).count() > 0);

    let mut fixture = Fixture::new(0, json!({}));
    assert_eq!((fixture.step(), fixture.condition("ScalingActive").as_str()), (0, "False ScalingDisabled"));

    let mut fixture = Fixture::new(12, json!({}));
    assert_eq!(fixture.step(), 10);
}

#[test]
fn only_autoscaled_pods_are_measured() {
    let mut fixture = Fixture::new(2, json!({}));
    fixture.set_pods(&[100, 100]);
    fixture.cluster.put(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other", "namespace": "x", "labels": {"app": "other"}},
        "spec": {"containers": []}, "status": {"phase": "Running"},
    }));
    assert_eq!(autoscaled_pods(&fixture.cluster.view()).len(), 2);
}

/// Copies an object under another name.
fn put_copy(cluster: &mut Cluster, key: &Key, name: &str, change: impl FnOnce(&mut Value)) -> Key {
    let mut copy = cluster.json(key);
    set(&mut copy, "metadata.name", name);
    set(&mut copy, "metadata.uid", format!("{}-{name}", key.resource));
    change(&mut copy);
    cluster.put(copy).key.clone()
}

#[test]
fn planning_all_hpas_of_a_namespace_takes_linear_work() {
    let mut fixture = Fixture::new(1, json!({}));
    fixture.set_pods(&[250]);
    let Fixture { mut cluster, controller, key, .. } = fixture;

    for name in (1..100).map(|number| format!("app-{number}")) {
        let deployment = Key::new(&DEPLOYMENTS, "x", "web");
        let pod = Key::new(&PODS, "x", "web-0");
        put_copy(&mut cluster, &deployment, &name, |copy| set(copy, "spec.selector.matchLabels.app", &*name));
        put_copy(&mut cluster, &pod, &name, |copy| set(copy, "metadata.labels.app", &*name));
        put_copy(&mut cluster, &key, &name, |copy| set(copy, "spec.scaleTargetRef.name", &*name));
    }

    let now = cluster.now();
    let view = cluster.view();
    target::LOOKUPS.set(0);
    for key in controller.all_keys(&view) {
        assert!(!controller.plan(&view, &key, &now).to_string().contains("AmbiguousSelector"));
    }

    // For each HPA: the first indexing, its own entry, the plan, and the check for other HPAs.
    assert_eq!((target::LOOKUPS.get(), controller.pods.scans()), (400, 1));
}

#[test]
fn a_second_hpa_blocks_scaling_only_while_it_selects_the_same_pods() {
    let mut fixture = Fixture::new(2, json!({}));
    fixture.set_pods(&[250, 250]);
    let is_ambiguous = |fixture: &mut Fixture| {
        fixture.step();
        fixture.condition("ScalingActive") == "False AmbiguousSelector"
    };
    let web = Key::new(&DEPLOYMENTS, "x", "web");
    let first = fixture.key.clone();
    let select = |app: &'static str| move |target: &mut Value| set(target, "spec.selector.matchLabels.app", app);
    let target = put_copy(&mut fixture.cluster, &web, "other", select("other"));
    assert!(!is_ambiguous(&mut fixture));
    let second = put_copy(&mut fixture.cluster, &first, "second", |hpa| set(hpa, "spec.scaleTargetRef.name", "other"));
    fixture.cluster.step(&fixture.controller, &second);
    assert!(!is_ambiguous(&mut fixture));

    fixture.cluster.edit(&target, select("web"));
    assert!(fixture.cluster.step(&fixture.controller, &second).to_string().contains("AmbiguousSelector"));
    assert!(is_ambiguous(&mut fixture));
    fixture.cluster.edit(&target, select("other"));
    assert!(!is_ambiguous(&mut fixture), "the second HPA's entry is outdated");

    fixture.cluster.edit(&target, select("web"));
    assert!(is_ambiguous(&mut fixture));
    fixture.cluster.edit(&second, |hpa| {
        set(hpa, "metadata.finalizers", json!(["example.org/keep"]));
        set(hpa, "metadata.deletionTimestamp", "2026-01-01T00:00:00Z");
    });
    assert!(!is_ambiguous(&mut fixture), "a terminating HPA no longer scales");

    for key in [&second, &first] {
        fixture.cluster.remove(key);
        fixture.cluster.step(&fixture.controller, key);
    }
    assert!(fixture.controller.targets.is_empty());
}

#[test]
fn replacements_for_another_cluster_are_not_removed() {
    let mut fixture = Fixture::new(6, json!({}));
    fixture.set_pods(&[0; 6]);
    fixture.step();

    for (reserved, expected) in [("99", 6), ("4", 4), ("invalid", 1)] {
        let annotations = json!({"federation.raftsman.io/min-replicas": reserved});
        fixture.cluster.edit(&Key::new(&DEPLOYMENTS, "x", "web"), |web| set(web, "metadata.annotations", annotations));
        fixture.cluster.advance(300);

        assert_eq!(fixture.step(), expected, "{reserved}");
    }
}
