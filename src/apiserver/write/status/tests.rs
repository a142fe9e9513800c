use super::*;
use crate::write::PatchKind;
use crate::write::convert::to_request_version;
use crate::write::fixture::{Fixture, fixture, pod, target, value};
use raftsman_apimachinery::patch;
use serde_json::json;

/// Checks that both ways to plan a patch agree, and applies it. Returns whether the fast path took it.
async fn check(f: &Fixture, plural: &str, body: &Value) -> bool {
    let (target, options) = (target(plural, "a").with_subresource(Subresource::Status), WriteOptions::default());
    let txn = |plan: Plan| if let Plan::Write(change) = plan { Some(change.txn(None)) } else { None };
    let is_fast = f.with_context(|ctx| {
        let Some(fast) = f.api.plan_status(ctx, &f.caller, &target, &options, &mut |old| patch::merge(old, body).ok())
        else {
            return false;
        };
        let current = f.api.current(ctx.view, &target).unwrap();
        let old = to_request_version(ctx, &target, &current).unwrap();
        let new = decode(&target, patch::merge(&old, body).unwrap(), &options).unwrap();
        let full = f.api.plan_update(ctx, &f.caller, &target, &current, &old, new, &options, Ownership::Changes);
        assert_eq!(txn(fast), txn(full.unwrap()), "{plural} {body}");
        true
    });
    let _ = f.api.patch(&f.caller, &target, PatchKind::Merge, body, &options).await;
    is_fast
}

#[tokio::test]
async fn pod_status_is_planned_as_on_the_whole_object() {
    let claim = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }]);
    for (field, content) in [
        ("nodeName", json!("n")),
        ("hostNetwork", json!(true)),
        ("volumes", claim),
        ("resourceClaims", json!([{ "name": "gpu", "resourceClaimName": "shared" }])),
    ] {
        let (mut f, mut pod) = (fixture().await, pod("a"));
        pod["spec"][field] = content;
        f.create("pods", pod).await.unwrap();
        let ready = json!([{ "type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z" }]);
        for (manager, status, is_valid) in [
            ("test", json!({ "phase": "Running", "podIP": "10.0.0.1", "conditions": ready }), true),
            ("test", json!({ "phase": "Running" }), true),
            ("other", json!({ "phase": "Failed", "conditions": null }), true),
            ("other", json!({ "podIP": "invalid" }), false),
            ("test", json!({ "phase": 1 }), false),
        ] {
            manager.clone_into(&mut f.caller.manager);
            assert_eq!(check(&f, "pods", &json!({ "status": status })).await, is_valid, "{field} {status}");
        }
        assert!(!check(&f, "pods", &json!({ "metadata": { "labels": { "a": "b" } } })).await);
        assert!(!check(&f, "pods", &json!({ "metadata": { "resourceVersion": "1" }, "status": {} })).await);
    }
}

#[tokio::test]
async fn workload_status_is_planned_as_on_the_whole_object() {
    let f = fixture().await;
    let labels = json!({ "app": "a" });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod("a")["spec"] });
    let workload =
        json!({ "metadata": { "name": "a" }, "spec": { "selector": { "matchLabels": labels }, "template": template } });
    for plural in ["replicasets", "deployments"] {
        f.create(plural, workload.clone()).await.unwrap();
        for replicas in [1, 1, 2, -1] {
            assert_eq!(check(&f, plural, &json!({ "status": { "replicas": replicas } })).await, replicas > 0);
        }
    }
}

#[tokio::test]
async fn containers_are_not_decoded_unless_a_webhook_may_see_them() {
    let f = fixture().await;
    let created = value(&f.create("pods", pod("a")).await.unwrap());
    let target = target("pods", "a").with_subresource(Subresource::Status);
    for has_webhook in [false, true] {
        if has_webhook {
            f.add_unreachable_webhook("pods/status").await.unwrap();
        }
        let change = |pod: &Value| {
            assert_eq!(pod.has("spec.containers"), has_webhook);
            patch::merge(pod, &json!({ "status": { "message": has_webhook.to_string() } })).ok()
        };
        let spec = f.api.modify_status(&f.caller, &target, change).await.ok().map(|pod| value(&pod)["spec"].clone());
        assert_eq!(spec, (!has_webhook).then(|| created["spec"].clone()));
    }
}
