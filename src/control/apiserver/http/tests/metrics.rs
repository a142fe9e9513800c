//! Tests of `/metrics` and `/metrics/slis`.

use crate::auth::UserInfo;
use crate::http::client::{Client, client, request};
use raftsman_state::store::Health;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn scrape(c: &Client, path: &str) -> String {
    let response = c.send("GET", path, &[], "").await;
    assert_eq!(response.code, 200);
    String::from_utf8(response.body.to_vec()).unwrap()
}

/// The sum of the samples of a metric that have all of `labels`.
fn sum(text: &str, name: &str, labels: &[(&str, &str)]) -> u64 {
    let samples = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "));
    let has_labels = |sample_labels: &str| {
        labels.iter().all(|(label, value)| sample_labels.split(',').any(|pair| pair == format!("{label}=\"{value}\"")))
    };
    samples.filter(|(sample_labels, _)| has_labels(sample_labels)).map(|(_, value)| value.parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn requests_have_kubernetes_labels() {
    let c = client().await;
    c.create_config_map("a", "x").await;
    c.get(CONFIG_MAPS).await;
    c.get("/api/v1/configmaps").await;
    c.get("/apis/apps/v1/namespaces/default/deployments/missing/scale").await;
    let apply = [("content-type", "application/apply-patch+yaml")];
    let object = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}}"#;
    c.send("PATCH", &format!("{CONFIG_MAPS}/a?fieldManager=test"), &apply, object).await;
    c.send("DELETE", CONFIG_MAPS, &[], "").await;

    let text = scrape(&c, "/metrics").await;
    for labels in [
        [("verb", "POST"), ("scope", "resource"), ("resource", "configmaps")],
        [("verb", "LIST"), ("scope", "namespace"), ("version", "v1")],
        [("verb", "LIST"), ("scope", "cluster"), ("group", "")],
        [("verb", "GET"), ("subresource", "scale"), ("group", "apps")],
        [("verb", "APPLY"), ("scope", "resource"), ("subresource", "")],
        [("verb", "DELETE"), ("scope", "namespace"), ("resource", "configmaps")],
    ] {
        assert_eq!(sum(&text, "apiserver_request_total", &labels), 1, "{labels:?}\n{text}");
        assert_eq!(sum(&text, "apiserver_request_sli_duration_seconds_count", &labels), 1, "{labels:?}\n{text}");
    }
    assert_eq!(sum(&text, "apiserver_request_total", &[]), 6);
    assert_eq!(sum(&text, "kubernetes_build_info", &[("major", "1")]), 1);
}

#[tokio::test]
async fn request_paths_do_not_become_label_values() {
    let c = client().await;
    for path in [
        "/apis/invented/v1/pods",
        "/api/invented/pods",
        "/api/v1/invented",
        "/api/v1/nodes/a/invented",
        "/api/v1/namespaces/default/nodes",
        "/api/v1/namespaces/default/secrets/a/proxy",
    ] {
        assert_eq!(c.send("GET", path, &[], "").await.code, 404, "{path}");
    }

    let text = scrape(&c, "/metrics").await;
    assert_eq!(sum(&text, "apiserver_request_total", &[("code", "404"), ("resource", "other"), ("scope", "")]), 6);
    assert_eq!(sum(&text, "apiserver_request_sli_duration_seconds_count", &[]), 0);
    assert!(!text.contains("invented"), "{text}");
}

#[tokio::test]
async fn loss_of_the_quorum_is_reported() {
    let c = client().await;
    assert!(scrape(&c, "/metrics").await.contains("\nraftsman_raft_has_quorum 1\n"));
    c.store.set_health(Health { ready: false, reason: "no quorum".to_owned() });
    assert!(scrape(&c, "/metrics").await.contains("\nraftsman_raft_has_quorum 0\n"));
}

#[tokio::test]
async fn slis_report_health_checks_to_authorized_users() {
    let c = client().await;
    c.send("GET", "/readyz", &[], "").await;
    c.handler.shutdown.cancel();
    c.send("GET", "/readyz", &[], "").await;

    let text = scrape(&c, "/metrics/slis").await;
    assert!(text.contains("kubernetes_healthcheck{name=\"shutdown\",type=\"readyz\"} 0\n"), "{text}");
    assert!(text.contains("kubernetes_healthcheck{name=\"ping\",type=\"livez\"} 1\n"), "{text}");
    for status in ["success", "error"] {
        assert_eq!(sum(&text, "kubernetes_healthchecks_total", &[("name", "shutdown"), ("status", status)]), 1);
    }

    let user = UserInfo::new("nobody", ["developers".to_owned()]);
    assert_eq!(c.handler.handle(request("GET", "/metrics/slis", &[], ""), Ok(user)).await.status(), 403);
}
