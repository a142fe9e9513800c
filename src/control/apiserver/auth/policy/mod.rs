//! The default RBAC roles and bindings of every cluster (upstream's `bootstrappolicy`).
//!
//! Mirrors Kubernetes' `plugin/pkg/auth/authorizer/rbac/bootstrappolicy/policy.go`.

use crate::write::{Api, Caller, Target, WriteOptions};
use futures::{StreamExt as _, TryStreamExt as _};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

/// One object per line in a compact form; see the file's header.
const DEFAULTS: &str = include_str!("defaults.jsonl");

const GROUP: &str = "rbac.authorization.k8s.io";

const MAX_CONCURRENT_CREATES: usize = 16;

/// Creates the missing defaults whose names pass the filter. Existing objects are left unchanged.
///
/// # Errors
/// A write failed. It is safe to call again.
pub async fn create_default_roles(api: &Api, caller: &Caller, is_wanted: fn(&str) -> bool) -> Result<(), Status> {
    let view = api.store().view();
    let missing =
        defaults().filter(|(_, object)| is_wanted(object.text("metadata.name"))).filter_map(|(plural, object)| {
            let target = Target::named(GROUP, "v1", plural, object.text("metadata.namespace"), "")?;
            let exists = view.get(&target.with_name(object.text("metadata.name")).key()).is_some();
            (!exists).then_some((target, object))
        });
    // A controller fills in aggregated roles immediately, and may do so only once its own role exists.
    let (aggregated, plain) = missing.partition(|(_, object)| object.has("aggregationRule"));
    create_all(api, caller, plain).await?;
    create_all(api, caller, aggregated).await
}

async fn create_all(api: &Api, caller: &Caller, objects: Vec<(Target, Value)>) -> Result<(), Status> {
    let creates = objects.into_iter().map(|(target, object)| async move {
        match api.create(caller, &target, object, &WriteOptions::default()).await {
            Err(status) if status.reason != "AlreadyExists" => Err(status),
            _ => Ok(()),
        }
    });
    futures::stream::iter(creates.collect::<Vec<_>>()).buffer_unordered(MAX_CONCURRENT_CREATES).try_collect().await
}

/// The default objects, each with its plural resource name.
fn defaults() -> impl Iterator<Item = (&'static str, Value)> {
    let lines = DEFAULTS.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| serde_json::from_str::<Value>(line).ok()).filter_map(|compact| expand(&compact))
}

fn expand(compact: &Value) -> Option<(&'static str, Value)> {
    let kind = compact.text("kind");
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
            "name": compact.text("name"),
            "labels": compact.get("labels").cloned().unwrap_or_else(|| json!({})),
            "annotations": { "rbac.authorization.kubernetes.io/autoupdate": "true" },
        },
    });
    object["metadata"]["labels"]["kubernetes.io/bootstrapping"] = "rbac-defaults".into();

    if compact.has("namespace") {
        set(&mut object, "metadata.namespace", compact.text("namespace"));
    }
    for field in ["rules", "aggregationRule"] {
        set(&mut object, field, compact.at(field).clone());
    }
    if let Some((kind, name)) = compact.text("role").split_once('/') {
        object["roleRef"] = json!({ "apiGroup": GROUP, "kind": kind, "name": name });
        object["subjects"] = compact.list("subjects").iter().filter_map(Value::as_str).filter_map(subject).collect();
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
    use super::*;

    #[tokio::test]
    async fn aggregated_roles_are_created_after_the_controller_role() {
        let store = std::sync::Arc::new(raftsman_state::memory::MemoryStore::default());
        let api = Api::new(store, crate::ApiConfig::default());
        let caller = Caller { term: None, ..Caller::leader(0) };
        crate::bootstrap(&api, &caller).await.unwrap();
        create_default_roles(&api, &caller, |_| true).await.unwrap();

        let view = api.store().view();
        let revision = |plural: &str, name: &str| {
            view.get(&Target::named(GROUP, "v1", plural, "", name).unwrap().key()).unwrap().revision
        };

        let controller = "system:controller:clusterrole-aggregation-controller";
        let granted_at = revision("clusterroles", controller).max(revision("clusterrolebindings", controller));
        for role in ["admin", "edit", "view"] {
            assert!(
                revision("clusterroles", role) > granted_at,
                "{role} was created before the aggregation controller could update it"
            );
        }
    }

    #[test]
    fn viewers_may_read_metrics() {
        let is_in_view =
            |role: &Value| role["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-view"] == "true";
        let reads_metrics = |rule: &Value| rule["apiGroups"] == json!(["metrics.k8s.io"]);

        assert!(defaults().any(|(_, role)| is_in_view(&role) && role.list("rules").iter().any(reads_metrics)));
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
