use super::*;
use crate::write::fixture::{Fixture, fixture, target, value};
use serde_json::json;

fn pod() -> Value {
    json!({
        "metadata": { "generateName": "web-", "labels": { "app": "web" } },
        "spec": { "containers": [{ "name": "c", "image": "i:1", "resources": { "requests": { "cpu": "0.5" } } }] },
    })
}

fn event(name: &str, text: &str, time: &str) -> Value {
    json!({
        "metadata": { "name": name },
        "involvedObject": { "kind": "Pod", "namespace": "default", "name": text, "uid": text },
        "reason": "Started", "message": text, "source": { "component": "kubelet", "host": text },
        "reportingInstance": text, "firstTimestamp": time, "lastTimestamp": time, "count": 1,
    })
}

/// Plans a create from the template of an earlier one, and in full.
fn plan_both(f: &Fixture, plural: &str, json: Value) -> (Option<Change>, Option<Change>) {
    let (target, options) = (target(plural, ""), WriteOptions::default());
    let request = Request::new(&f.caller, &target, json.clone());
    f.with_context(|ctx| {
        let inputs = CreateInputs::of(ctx.view, "default").unwrap();
        let template = f.api.templates.get(request.key.as_ref().unwrap(), inputs);
        let copy = template.and_then(|template| template.copy(ctx, &target, &request, "u"));
        let object = decode(&target, json, &options).and_then(|object| with_path_identity(&target, object)).ok();
        let full =
            object.map(|object| f.api.plan_create(ctx, &f.caller, &target, &object, "u", &options, Ownership::Changes));
        (copy, if let Some(Ok(Plan::Write(change))) = full { Some(*change) } else { None })
    })
}

#[tokio::test]
async fn copied_pod_equals_the_planned_one_but_for_the_token_volumes_name() {
    let f = fixture().await;
    f.create("pods", pod()).await.unwrap();
    let (Some(copy), Some(full)) = plan_both(&f, "pods", pod()) else { panic!("not planned both ways") };
    let text = |change: &Change| {
        let stored = change.draft.at(7);
        String::from_utf8_lossy(&stored.json()).replace(value(&stored).list("spec.volumes")[0].text("name"), "token")
    };
    assert_eq!(text(&copy), text(&full));
    assert_eq!(
        (&copy.compares, &copy.draft.key, &copy.draft.meta),
        (&full.compares, &full.draft.key, &full.draft.meta)
    );
}

#[tokio::test]
async fn copied_event_equals_the_planned_one() {
    let f = fixture().await;
    f.create("events", event("first", "text", "2026-01-01T00:00:00Z")).await.unwrap();
    let (mut copies, long) = (0, "x".repeat(MAX_VARIABLE_BYTES + 1));
    for name in ["a", "longer.0123456789abcdef", "first", "Invalid/", ""] {
        for text in ["b", "\"quoted\"\n\\ é", "", long.as_str()] {
            for time in ["2027-02-03T04:05:06Z", "2027-02-03T04:05:06.5+01:00", "never"] {
                if let (Some(copy), full) = plan_both(&f, "events", event(name, text, time)) {
                    assert_eq!(Some(copy.txn(None)), full.map(|full| full.txn(None)), "{name} {text} {time}");
                    copies += 1;
                }
            }
        }
    }
    assert_eq!(copies, 4);
}

#[tokio::test]
async fn pod_with_an_ephemeral_volume_is_not_copied() {
    let (f, mut pod) = (fixture().await, pod());
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    pod["spec"]["volumes"] = json!([{ "name": "v", "ephemeral": { "volumeClaimTemplate": { "spec": claim } } }]);
    f.create("pods", pod.clone()).await.unwrap();
    assert!(matches!(plan_both(&f, "pods", pod), (None, Some(_))));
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
