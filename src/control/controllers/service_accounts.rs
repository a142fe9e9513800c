//! ServiceAccount controller: creates the ServiceAccount `default` in every namespace.
//!
//! Mirrors Kubernetes' `pkg/controller/serviceaccount/serviceaccounts_controller.go`.

use raftsman_reconciler::objects::{NAMESPACES, SERVICE_ACCOUNTS, keys};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, View};
use serde_json::json;

const DEFAULT_ACCOUNT: &str = "default";

pub struct ServiceAccountController;

/// The namespace to sync after a change of the Namespace itself or of its object `name` of type `resource`.
pub(crate) fn affected_namespace(change: &Change, resource: &raftsman_state::Resource, name: &str) -> Vec<WorkKey> {
    let key = change.key();
    if key.resource == *NAMESPACES {
        vec![key.clone()]
    } else if key.resource == *resource && key.name() == name {
        vec![Key::new(&NAMESPACES, "", key.namespace())]
    } else {
        Vec::new()
    }
}

impl Controller for ServiceAccountController {
    fn name(&self) -> &'static str {
        "service-account-controller"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        affected_namespace(change, &SERVICE_ACCOUNTS, DEFAULT_ACCOUNT)
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        keys(view, &NAMESPACES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let account = Key::new(&SERVICE_ACCOUNTS, key.name(), DEFAULT_ACCOUNT);
        if view.get(key).is_some_and(|namespace| !namespace.meta.deleting) && view.get(&account).is_none() {
            let metadata = json!({ "name": DEFAULT_ACCOUNT, "namespace": key.name() });
            let object = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata });
            plan.push(Action::Create { key: account, object });
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;

    #[test]
    fn default_account_is_created_and_recreated_in_active_namespaces() {
        let mut cluster = Cluster::default();
        for name in ["a", "b"] {
            cluster.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        }
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": "c", "deletionTimestamp": "2026-01-01T00:00:00Z"},
        }));

        cluster.settle(&[&ServiceAccountController]);
        let account = |namespace| Key::new(&SERVICE_ACCOUNTS, namespace, DEFAULT_ACCOUNT);
        assert_eq!(keys(&cluster.view(), &SERVICE_ACCOUNTS), [account("a"), account("b")]);

        cluster.remove(&account("a"));
        cluster.settle(&[&ServiceAccountController]);
        assert_eq!(keys(&cluster.view(), &SERVICE_ACCOUNTS), [account("a"), account("b")]);
    }
}
