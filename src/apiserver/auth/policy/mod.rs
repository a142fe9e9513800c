//! The roles that every cluster has, and who has them from the start.

use crate::write::{Api, Caller, Target, WriteOptions};
use futures::{StreamExt as _, TryStreamExt as _};
use raftsman_api::status::Status;
use raftsman_api::value::{At, set};
use serde_json::{Value, json};

/// As facts, one object a line; see its head.
const DEFAULTS: &str = include_str!("defaults.jsonl");

const GROUP: &str = "rbac.authorization.k8s.io";

/// Under way at once.
const TOGETHER: usize = 16;

/// Makes those that are missing and whose name is wanted; what exists is left as it is.
///
/// # Errors
/// What the store refuses; it is safe to call again.
pub async fn make_default_roles(api: &Api, caller: &Caller, wanted: fn(&str) -> bool) -> Result<(), Status> {
    let view = api.store().view();
    let missing =
        defaults().filter(|(_, object)| wanted(object.text("metadata.name"))).filter_map(|(plural, object)| {
            let target = Target::named(GROUP, "v1", plural, object.text("metadata.namespace"), "")?;
            let there = view.get(&target.named_as(object.text("metadata.name")).key()).is_some();
            (!there).then_some((target, object))
        });
    // A controller fills in the rules of these at once, which it may only when its own role is there.
    let (aggregated, plain) = missing.partition(|(_, object)| object.has("aggregationRule"));
    make(api, caller, plain).await?;
    make(api, caller, aggregated).await
}

async fn make(api: &Api, caller: &Caller, objects: Vec<(Target, Value)>) -> Result<(), Status> {
    let made = objects.into_iter().map(|(target, object)| async move {
        match api.create(caller, &target, object, &WriteOptions::default()).await {
            Err(status) if status.reason != "AlreadyExists" => Err(status),
            _ => Ok(()),
        }
    });
    futures::stream::iter(made.collect::<Vec<_>>()).buffer_unordered(TOGETHER).try_collect().await
}

/// Each with its plural.
fn defaults() -> impl Iterator<Item = (&'static str, Value)> {
    let lines = DEFAULTS.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| serde_json::from_str::<Value>(line).ok()).filter_map(|short| object(&short))
}

fn object(short: &Value) -> Option<(&'static str, Value)> {
    let kind = short.text("kind");
    let plural = match kind {
        "ClusterRole" => "clusterroles",
        "ClusterRoleBinding" => "clusterrolebindings",
        "Role" => "roles",
        "RoleBinding" => "rolebindings",
        _ => return None,
    };
    let mut object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind,
        "metadata": {
            "name": short.text("name"),
            "labels": short.get("labels").cloned().unwrap_or_else(|| json!({})),
            "annotations": { "rbac.authorization.kubernetes.io/autoupdate": "true" },
        },
    });
    object["metadata"]["labels"]["kubernetes.io/bootstrapping"] = "rbac-defaults".into();
    if short.has("namespace") {
        set(&mut object, "metadata.namespace", short.text("namespace"));
    }
    for field in ["rules", "aggregationRule"] {
        set(&mut object, field, short.at(field).clone());
    }
    if let Some((kind, name)) = short.text("role").split_once('/') {
        object["roleRef"] = json!({ "apiGroup": GROUP, "kind": kind, "name": name });
        object["subjects"] = short.list("subjects").iter().filter_map(Value::as_str).filter_map(subject).collect();
    }
    Some((plural, object))
}

/// `Group:system:masters`, `ServiceAccount:NAMESPACE:NAME`.
fn subject(text: &str) -> Option<Value> {
    let (kind, name) = text.split_once(':')?;
    if kind != "ServiceAccount" {
        return Some(json!({ "apiGroup": GROUP, "kind": kind, "name": name }));
    }
    let (namespace, name) = name.split_once(':')?;
    Some(json!({ "kind": kind, "name": name, "namespace": namespace }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn roles_that_a_controller_fills_come_after_its_right_to_do_so() {
        let store = std::sync::Arc::new(raftsman_store::memory::MemoryStore::default());
        let (api, caller) = (Api::new(store, crate::ApiConfig::default()), Caller { term: None, ..Caller::leader(0) });
        crate::bootstrap(&api, &caller).await.unwrap();
        make_default_roles(&api, &caller, |_| true).await.unwrap();
        let view = api.store().view();
        let made = |plural: &str, name: &str| {
            view.get(&Target::named(GROUP, "v1", plural, "", name).unwrap().key()).unwrap().revision
        };
        let own = "system:controller:clusterrole-aggregation-controller";
        let right = made("clusterroles", own).max(made("clusterrolebindings", own));
        for role in ["admin", "edit", "view"] {
            assert!(made("clusterroles", role) > right, "{role} is there before anybody may fill it");
        }
    }

    #[test]
    fn every_default_is_a_valid_object() {
        let all: Vec<(&str, Value)> = defaults().collect();
        assert_eq!(all.len(), DEFAULTS.lines().count() - 1);
        for (plural, mut object) in all {
            let strategy = Target::named(GROUP, "v1", plural, "", "").unwrap().kind;
            strategy.default(&mut object);
            assert!(strategy.decode(object.clone()).unwrap().unknown.is_empty(), "{object}");
            assert_eq!(strategy.validate(&object), [], "{object}");
        }
    }
}
