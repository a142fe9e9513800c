//! `write::tests::shortcuts` compares abridged updates with full plans.

use super::*;
use crate::write::WriteOptions;
use crate::write::fixture::{fixture, pod, target, value};
use raftsman_apimachinery::patch;
use serde_json::json;

#[tokio::test]
async fn changes_of_metadata_and_invalid_statuses_take_the_full_path() {
    let f = fixture().await;
    f.create("pods", pod("a")).await.unwrap();
    let target = target("pods", "a").with_subresource(Subresource::Status);

    for body in [
        json!({ "metadata": { "labels": { "a": "b" } } }),
        json!({ "metadata": { "resourceVersion": "1" }, "status": {} }),
        json!({ "status": { "podIP": "invalid" } }),
        json!({ "status": { "qosClass": "Guaranteed" } }),
        json!({ "status": { "phase": 1 } }),
    ] {
        let mut change = |old: &Value| patch::merge(old, &body).ok();
        let options = WriteOptions::default();
        let request = WriteRequest { caller: &f.caller, target: &target, options: &options };
        let plan = f.with_context(0, |ctx| plan_status(ctx, request, &mut change));

        assert!(plan.is_none(), "{body}");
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
