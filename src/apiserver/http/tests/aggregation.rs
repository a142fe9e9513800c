//! Tests of APIServices for groups that are also built in.

use crate::http::client::client;
use serde_json::json;

const JSON: &[(&str, &str)] = &[("content-type", "application/json")];
const MERGE_PATCH: &[(&str, &str)] = &[("content-type", "application/merge-patch+json")];

#[tokio::test]
async fn a_metrics_server_replaces_the_built_in_api_while_it_is_available() {
    let c = client().await;
    let collection = "/apis/apiregistration.k8s.io/v1/apiservices";
    let service = json!({
        "metadata": { "name": "v1beta1.metrics.k8s.io" },
        "spec": {
            "group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "insecureSkipTLSVerify": true, "service": { "namespace": "default", "name": "missing" },
        },
    });
    assert_eq!(c.send("POST", collection, JSON, service.to_string()).await.code, 201);
    for (available, expected) in [("False", 200), ("True", 503), ("False", 200)] {
        let status = json!({ "status": { "conditions": [{ "type": "Available", "status": available }] } });
        let path = format!("{collection}/v1beta1.metrics.k8s.io/status");
        assert_eq!(c.send("PATCH", &path, MERGE_PATCH, status.to_string()).await.code, 200);
        assert_eq!(c.send("GET", "/apis/metrics.k8s.io/v1beta1/nodes", &[], "").await.code, expected);
        assert_eq!(c.send("GET", "/apis/metrics.k8s.io/v1beta1/nodes?past=true", &[], "").await.code, 200);
        assert_eq!(c.get("/apis/metrics.k8s.io").await["versions"].as_array().unwrap().len(), 1);
    }
}
