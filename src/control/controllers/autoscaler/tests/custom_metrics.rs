use super::Fixture;
use crate::autoscaler::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::DEPLOYMENTS;
use raftsman_state::Key;
use serde_json::{Value, json};

type AdapterResponse = Result<Value, String>;

fn list(values: &[(&str, &str)]) -> AdapterResponse {
    let item = |(name, value): &(&str, &str)| json!({"describedObject": {"name": name}, "value": value});
    Ok(json!({"items": values.iter().map(item).collect::<Vec<_>>()}))
}

fn target(kind: &str, value: &str) -> Value {
    let field = if kind == "Value" { "value" } else { "averageValue" };
    json!({"type": kind, field: value})
}

fn pods_metric() -> Value {
    let metric = json!({"name": "requests", "selector": {"matchLabels": {"verb": "GET"}}});
    json!({"type": "Pods", "pods": {"metric": metric, "target": target("AverageValue", "10")}})
}

fn object_metric(version: &str, kind: &str, target: Value) -> Value {
    let object = json!({"apiVersion": version, "kind": kind, "name": "main"});
    json!({"type": "Object", "object": {"describedObject": object, "metric": {"name": "hits"}, "target": target}})
}

fn external_metric(target: Value) -> Value {
    let metric = json!({"name": "waiting", "selector": {"matchLabels": {"queue": "a"}}});
    json!({"type": "External", "external": {"metric": metric, "target": target}})
}

impl Fixture {
    /// `replicas` ready pods, scaled by these metrics.
    fn with_metrics(replicas: usize, metrics: &[Value]) -> Self {
        let down = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [{"type": "Percent", "value": 100, "periodSeconds": 1}]});
        let up = json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [{"type": "Pods", "value": 10, "periodSeconds": 1}]});
        let mut fixture = Self::new(1, json!({"metrics": metrics, "behavior": {"scaleDown": down, "scaleUp": up}}));
        fixture.set_pods(&vec![0; replicas]);
        fixture.cluster.edit(&Key::new(&DEPLOYMENTS, "x", "web"), |web| set(web, "status.replicas", replicas));
        fixture
    }

    fn plan(&mut self) -> Plan {
        let now = self.cluster.now();
        self.controller.plan(&self.cluster.view(), &self.key, &now)
    }

    /// The queries of the next sync.
    fn queries(&mut self) -> Vec<MetricQuery> {
        self.cluster.advance(15);
        let plan = self.plan();
        let [Action::Query { request, .. }] = plan.actions().collect::<Vec<_>>()[..] else { unreachable!("{plan}") };
        serde_json::from_value(request.clone()).unwrap()
    }

    /// The replica count after a sync in which the adapters return `responses`.
    fn round(&mut self, responses: &[AdapterResponse]) -> i64 {
        let pairs = self.queries().into_iter().zip(responses.iter().cloned()).collect();
        self.adapter_metrics.put(&self.key, pairs);
        self.cluster.advance(1);
        self.cluster.step(&self.controller, &self.key.clone());
        self.cluster.json(&Key::new(&DEPLOYMENTS, "x", "web")).int("spec.replicas").unwrap()
    }

    fn status(&self) -> Value {
        self.cluster.json(&self.key)["status"].clone()
    }

    fn scaling_active_message(&self) -> String {
        raftsman_apimachinery::meta::condition(&self.cluster.json(&self.key), "ScalingActive")
            .unwrap()
            .text("message")
            .to_owned()
    }
}

#[test]
fn each_metric_type_queries_its_api_path() {
    let one = || target("Value", "1");
    let objects = [object_metric("networking.k8s.io/v1", "Ingress", one()), object_metric("v1", "Namespace", one())];
    let [ingress, namespace] = objects;
    let queries = Fixture::with_metrics(1, &[pods_metric(), ingress, namespace, external_metric(one())]).queries();

    let formatted =
        queries.iter().map(|query| format!("{:?} {} {:?}", query.api, query.path.join("/"), query.parameters));
    assert_eq!(
        formatted.collect::<Vec<_>>(),
        [
            r#"Custom namespaces/x/pods/*/requests [("labelSelector", "app=web"), ("metricLabelSelector", "verb=GET")]"#,
            "Custom namespaces/x/ingresses.networking.k8s.io/main/hits []",
            "Custom namespaces/x/metrics/hits []",
            r#"External namespaces/x/waiting [("labelSelector", "queue=a")]"#,
        ]
    );
}

#[test]
fn pods_metric_treats_missing_and_unready_pods_conservatively() {
    let mut fixture = Fixture::with_metrics(2, &[pods_metric()]);
    assert_eq!(fixture.round(&[list(&[("web-0", "20"), ("web-1", "30"), ("unrelated", "9k")])]), 5);
    assert_eq!(fixture.status()["currentMetrics"][0]["pods"]["current"], json!({"averageValue": "25"}));
    assert!(fixture.scaling_active_message().ends_with("from pods metric requests"));

    assert_eq!(
        Fixture::with_metrics(4, &[pods_metric()]).round(&[list(&[("web-0", "1"), ("web-1", "1")])]),
        3,
        "two count as 10"
    );

    let mut fixture = Fixture::with_metrics(2, &[pods_metric()]);
    fixture.cluster.edit(&Key::new(&PODS, "x", "web-1"), |pod| set(pod, "status.phase", "Pending"));
    assert_eq!(fixture.round(&[list(&[("web-0", "20"), ("web-1", "500")])]), 2, "one counts as 0");
}

#[test]
fn value_and_average_value_targets() {
    let mut fixture = Fixture::with_metrics(3, &[object_metric("v1", "Service", target("Value", "100"))]);
    fixture.cluster.run_pod(&Key::new(&PODS, "x", "web-2"), false);
    assert_eq!(fixture.round(&[list(&[("main", "105")])]), 3, "within the tolerance");
    assert_eq!(fixture.round(&[list(&[("main", "200")])]), 4, "twice the two that are ready");
    assert_eq!(fixture.status()["currentMetrics"][0]["object"]["current"], json!({"value": "200"}));

    assert_eq!(
        Fixture::with_metrics(3, &[object_metric("v1", "Service", target("AverageValue", "30"))])
            .round(&[list(&[("", "200")])]),
        7
    );

    assert_eq!(
        Fixture::with_metrics(2, &[external_metric(target("Value", "10"))]).round(&[list(&[("", "10"), ("", "15")])]),
        5
    );

    let mut fixture = Fixture::with_metrics(2, &[external_metric(target("AverageValue", "10"))]);
    assert_eq!(fixture.round(&[list(&[("", "30"), ("", "1500m")])]), 4);
    assert_eq!(fixture.status()["currentMetrics"][0]["external"]["current"], json!({"averageValue": "15750m"}));
    let description = "waiting(&LabelSelector{MatchLabels:map[string]string{queue: a,},MatchExpressions:[]LabelSelectorRequirement{},})";
    assert!(fixture.scaling_active_message().ends_with(description), "{}", fixture.scaling_active_message());

    assert_eq!(
        Fixture::with_metrics(2, &[external_metric(target("AverageValue", "1m"))])
            .round(&[list(&[("", "9E"), ("", "9E")])]),
        10
    );
}

#[test]
fn while_one_metric_fails_the_others_scale_up_but_not_down() {
    let mut fixture = Fixture::with_metrics(4, &[pods_metric(), external_metric(target("AverageValue", "10"))]);
    assert_eq!(fixture.round(&[Err("down".to_owned()), list(&[("", "10")])]), 4);
    assert_eq!(fixture.condition("ScalingActive"), "False FailedGetPodsMetric");
    let cause = "unable to get metric requests: unable to fetch metrics from custom metrics API: down";
    assert_eq!(fixture.scaling_active_message(), format!("the HPA was unable to compute the replica count: {cause}"));
    assert_eq!(fixture.round(&[list(&[]), list(&[("", "60")])]), 6);
    assert_eq!(fixture.condition("ScalingActive"), "True ValidMetricFound");
    assert_eq!(fixture.round(&[list(&[("web-0", "many")]), list(&[])]), 6);
}

#[test]
fn slow_adapter_is_queried_once_and_does_not_block_planning() {
    let mut fixture = Fixture::with_metrics(2, &[pods_metric()]);
    let queries = fixture.queries();
    fixture.cluster.advance(3);
    assert_eq!(fixture.plan().to_string(), "again in 1s\n");
    fixture.cluster.edit(&fixture.key.clone(), |autoscaler| {
        autoscaler["spec"]["metrics"][0]["pods"]["metric"]["name"] = "other".into()
    });
    fixture
        .adapter_metrics
        .put(&fixture.key, queries.iter().map(|query| (query.clone(), list(&[("web-0", "99")]))).collect());
    assert_ne!(fixture.queries(), queries, "a response for the old metric is not used");
}
