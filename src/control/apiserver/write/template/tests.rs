//! `write::tests::shortcuts` compares copies with full plans.

use super::*;
use crate::write::WriteOptions;
use crate::write::fixture::{fixture, target};
use serde_json::json;

fn pod() -> Value {
    json!({
        "metadata": { "generateName": "web-", "labels": { "app": "web" } },
        "spec": { "containers": [{ "name": "c", "image": "i:1", "resources": { "requests": { "cpu": "0.5" } } }] },
    })
}

#[tokio::test]
async fn new_template_evicts_those_of_an_earlier_minute() {
    let f = fixture().await;
    let pods = target("pods", "");
    let options = WriteOptions::default();
    let templates = TemplateCache::default();

    // The fixture's clock advances by a second with each request number.
    let cached = [(0, "a-"), (50, "b-"), (60, "c-")].map(|(seconds, prefix)| {
        let mut pod = pod();
        pod["metadata"]["generateName"] = prefix.into();
        let create = TemplateCreate::new(WriteRequest { caller: &f.caller, target: &pods, options: &options }, pod);

        f.with_context(seconds, |ctx| create.plan(ctx, &templates).unwrap());
        templates.0.lock().by_key.len()
    });

    assert_eq!(cached, [1, 2, 1]);
}

#[tokio::test]
async fn restrictions_apply_to_the_next_pod_of_a_template() {
    for plural in ["limitranges", "resourcequotas", "namespaces", "validatingwebhookconfigurations"] {
        let f = fixture().await;
        for _ in 0..2 {
            f.create("pods", pod()).await.unwrap();
        }

        let named = |spec: Value| json!({ "metadata": { "name": "a" }, "spec": spec });
        let added = match plural {
            "limitranges" => {
                f.create(plural, named(json!({ "limits": [{ "type": "Container", "min": { "cpu": "1" } }] }))).await
            }
            "resourcequotas" => f.create(plural, named(json!({ "hard": { "pods": "2" } }))).await,
            "namespaces" => {
                let restrict = |namespace: &Value| {
                    let mut namespace = namespace.clone();
                    namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = "restricted".into();
                    Some(namespace)
                };
                f.api.modify(&f.caller, &target(plural, "default"), restrict).await
            }
            _ => f.add_unreachable_webhook("pods").await,
        };
        added.unwrap();

        assert!(f.create("pods", pod()).await.is_err(), "{plural}");
    }
}
