#![allow(clippy::unwrap_used)]

use super::tests::World;
use super::*;
use crate::Key;
use crate::objects::DEPLOYMENTS;
use raftsman_api::value::{At, set};
use serde_json::{Value, json};

type Said = Result<Value, String>;

fn list(values: &[(&str, &str)]) -> Said {
    let item = |(name, value): &(&str, &str)| json!({"describedObject": {"name": name}, "value": value});
    Ok(json!({"items": values.iter().map(item).collect::<Vec<_>>()}))
}

fn target(kind: &str, value: &str) -> Value {
    let field = if kind == "Value" { "value" } else { "averageValue" };
    json!({"type": kind, field: value})
}

fn of_pods() -> Value {
    let metric = json!({"name": "requests", "selector": {"matchLabels": {"verb": "GET"}}});
    json!({"type": "Pods", "pods": {"metric": metric, "target": target("AverageValue", "10")}})
}

fn of_object(version: &str, kind: &str, target: Value) -> Value {
    let object = json!({"apiVersion": version, "kind": kind, "name": "main"});
    json!({"type": "Object", "object": {"describedObject": object, "metric": {"name": "hits"}, "target": target}})
}

fn external(target: Value) -> Value {
    let metric = json!({"name": "waiting", "selector": {"matchLabels": {"queue": "a"}}});
    json!({"type": "External", "external": {"metric": metric, "target": target}})
}

impl World {
    /// So many pods, all ready, and these metrics.
    fn by(replicas: usize, metrics: &[Value]) -> Self {
        let down = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [{"type": "Percent", "value": 100, "periodSeconds": 1}]});
        let up = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [{"type": "Pods", "value": 10, "periodSeconds": 1}]});
        let mut world = Self::new(1, json!({"metrics": metrics, "behavior": {"scaleDown": down, "scaleUp": up}}));
        world.pods(&vec![0; replicas]);
        world.cluster.edit(&Key::new(&DEPLOYMENTS, "x", "web"), |web| set(web, "status.replicas", replicas));
        world
    }

    fn planned(&mut self) -> Plan {
        let now = self.cluster.now();
        self.controller.plan(&self.cluster.view(), &self.key, &now)
    }

    /// What the next round asks.
    fn queries(&mut self) -> Vec<MetricQuery> {
        self.cluster.pass(15);
        let plan = self.planned();
        let [Action::Ask { question, .. }] = plan.actions().collect::<Vec<_>>()[..] else { unreachable!("{plan}") };
        serde_json::from_value(question.clone()).unwrap()
    }

    /// The size after a round in which adapters say this.
    fn round(&mut self, said: &[Said]) -> i64 {
        let answers = self.queries().into_iter().zip(said.iter().cloned()).collect();
        self.readings.put(&self.key, answers);
        self.cluster.pass(1);
        self.cluster.step(&self.controller, &self.key.clone());
        self.cluster.json(&Key::new(&DEPLOYMENTS, "x", "web")).int("spec.replicas").unwrap()
    }

    fn status(&self) -> Value {
        self.cluster.json(&self.key)["status"].clone()
    }

    fn active(&self) -> String {
        raftsman_api::meta::condition(&self.cluster.json(&self.key), "ScalingActive")
            .unwrap()
            .text("message")
            .to_owned()
    }
}

#[test]
fn each_type_of_metric_is_asked_for_where_adapters_serve_it() {
    let one = || target("Value", "1");
    let objects = [of_object("networking.k8s.io/v1", "Ingress", one()), of_object("v1", "Namespace", one())];
    let [ingress, namespace] = objects;
    let queries = World::by(1, &[of_pods(), ingress, namespace, external(one())]).queries();
    let shown = queries.iter().map(|query| format!("{:?} {} {:?}", query.api, query.path.join("/"), query.parameters));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            r#"Custom namespaces/x/pods/*/requests [("labelSelector", "app=web"), ("metricLabelSelector", "verb=GET")]"#,
            "Custom namespaces/x/ingresses.networking.k8s.io/main/hits []",
            "Custom namespaces/x/metrics/hits []",
            r#"External namespaces/x/waiting [("labelSelector", "queue=a")]"#,
        ]
    );
}

#[test]
fn a_metric_of_pods_takes_silent_and_starting_ones_for_what_changes_least() {
    let mut world = World::by(2, &[of_pods()]);
    assert_eq!(world.round(&[list(&[("web-0", "20"), ("web-1", "30"), ("stranger", "9k")])]), 5);
    assert_eq!(world.status()["currentMetrics"][0]["pods"]["current"], json!({"averageValue": "25"}));
    assert!(world.active().ends_with("from pods metric requests"));
    assert_eq!(World::by(4, &[of_pods()]).round(&[list(&[("web-0", "1"), ("web-1", "1")])]), 3, "two count as 10");
    let mut world = World::by(2, &[of_pods()]);
    world.cluster.edit(&Key::new(&PODS, "x", "web-1"), |pod| set(pod, "status.phase", "Pending"));
    assert_eq!(world.round(&[list(&[("web-0", "20"), ("web-1", "500")])]), 2, "one counts as 0");
}

#[test]
fn one_value_is_a_goal_itself_or_is_shared_by_the_pods() {
    let mut world = World::by(3, &[of_object("v1", "Service", target("Value", "100"))]);
    world.cluster.run_pod(&Key::new(&PODS, "x", "web-2"), false);
    assert_eq!(world.round(&[list(&[("main", "105")])]), 3, "within the tolerance");
    assert_eq!(world.round(&[list(&[("main", "200")])]), 4, "twice the two that are ready");
    assert_eq!(world.status()["currentMetrics"][0]["object"]["current"], json!({"value": "200"}));
    assert_eq!(
        World::by(3, &[of_object("v1", "Service", target("AverageValue", "30"))]).round(&[list(&[("", "200")])]),
        7
    );
    assert_eq!(World::by(2, &[external(target("Value", "10"))]).round(&[list(&[("", "10"), ("", "15")])]), 5);
    let mut world = World::by(2, &[external(target("AverageValue", "10"))]);
    assert_eq!(world.round(&[list(&[("", "30"), ("", "1500m")])]), 4);
    assert_eq!(world.status()["currentMetrics"][0]["external"]["current"], json!({"averageValue": "15750m"}));
    let called = "waiting(&LabelSelector{MatchLabels:map[string]string{queue: a,},MatchExpressions:[]LabelSelectorRequirement{},})";
    assert!(world.active().ends_with(called), "{}", world.active());
    assert_eq!(World::by(2, &[external(target("AverageValue", "1m"))]).round(&[list(&[("", "9E"), ("", "9E")])]), 10);
}

#[test]
fn while_one_metric_fails_the_others_scale_up_but_not_down() {
    let mut world = World::by(4, &[of_pods(), external(target("AverageValue", "10"))]);
    assert_eq!(world.round(&[Err("down".to_owned()), list(&[("", "10")])]), 4);
    assert_eq!(world.condition("ScalingActive"), "False FailedGetPodsMetric");
    let why = "unable to get metric requests: unable to fetch metrics from custom metrics API: down";
    assert_eq!(world.active(), format!("the HPA was unable to compute the replica count: {why}"));
    assert_eq!(world.round(&[list(&[]), list(&[("", "60")])]), 6);
    assert_eq!(world.condition("ScalingActive"), "True ValidMetricFound");
    assert_eq!(world.round(&[list(&[("web-0", "many")]), list(&[])]), 6);
}

#[test]
fn a_slow_adapter_is_asked_once_and_nothing_waits_for_it() {
    let mut world = World::by(2, &[of_pods()]);
    let asked = world.queries();
    world.cluster.pass(3);
    assert_eq!(world.planned().to_string(), "again in 1s\n");
    world.cluster.edit(&world.key.clone(), |autoscaler| {
        autoscaler["spec"]["metrics"][0]["pods"]["metric"]["name"] = "other".into()
    });
    world.readings.put(&world.key, asked.iter().map(|query| (query.clone(), list(&[("web-0", "99")]))).collect());
    assert_ne!(world.queries(), asked, "what was said of another metric is not used");
}
