//! Registers a local APIService for each group version that the masters serve, as tools expect.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-aggregator/pkg/controllers/autoregister/autoregister_controller.go`.

use raftsman_reconciler::Action;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Key, Resource, View};
use serde_json::json;
use std::collections::BTreeMap;

/// Marks the APIServices that the masters manage.
const AUTOMANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";

/// Creates missing APIServices and deletes those whose kinds are gone. Those created by others are left alone.
pub(super) fn plan(view: &View, kinds: &Kinds) -> Vec<Action> {
    let resource = Resource::from(super::API_SERVICES);
    let served = raftsman_apiserver::local_group_versions(kinds).into_iter();
    let mut missing: BTreeMap<_, _> =
        served.map(|(group, version)| (format!("{version}.{group}"), (group, version))).collect();

    let mut actions = Vec::new();
    for object in view.list(&resource, None) {
        if missing.remove(object.key.name()).is_none() && object.meta.label(AUTOMANAGED_LABEL) == Some("true") {
            actions.push(Action::delete_if_unchanged(object));
        }
    }

    let built_in = raftsman_apiserver::local_group_versions(Kinds::built_in());
    for (name, (group, version)) in missing {
        let group_priority = raftsman_apiserver::local_group_priority(group);
        let (managed, version_priority) = match (group, built_in.contains(&(group, version))) {
            ("", _) => ("onstart", 1),
            (_, true) => ("onstart", 15),
            (_, false) => ("true", 100),
        };

        let object = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": { "name": name, "labels": { AUTOMANAGED_LABEL: managed } },
            "spec": {
                "group": group, "version": version,
                "groupPriorityMinimum": group_priority, "versionPriority": version_priority,
            },
        });
        actions.push(Action::Create { key: Key::new(&resource, "", &name), object });
    }

    actions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ApiExecutor;
    use raftsman_apiserver::ApiConfig;
    use raftsman_apiserver::write::Api;
    use raftsman_reconciler::Executor as _;
    use raftsman_state::memory::MemoryStore;
    use std::sync::Arc;

    /// Executes the plan for these kinds and returns its actions as text.
    async fn settle(api: &Arc<Api>, kinds: &Kinds) -> Vec<String> {
        let executor = ApiExecutor::new(api.clone(), None);
        let actions = plan(&api.store().view(), kinds);
        for action in &actions {
            executor.execute(crate::api_services::CONTROLLER, action).await.unwrap();
        }
        actions.iter().map(|action| format!("{} {}", action.verb(), action.key().name())).collect()
    }

    #[tokio::test]
    async fn api_services_follow_the_served_kinds() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let first = settle(&api, Kinds::built_in()).await;
        for name in ["v1.", "v1.apps", "v2.autoscaling", "v1.authorization.k8s.io"] {
            assert!(first.contains(&format!("create {name}")), "{name} is not among {first:?}");
        }
        assert!(
            !first.iter().any(|created| created.contains("metrics")),
            "the metrics-server chart must be able to create its own APIService"
        );

        let crd = json!({
            "metadata": { "name": "rafts.example.com" },
            "spec": {
                "group": "example.com", "scope": "Cluster",
                "names": { "plural": "rafts", "singular": "raft", "kind": "Raft" },
                "versions": [{
                    "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } },
                }],
            },
            "status": {
                "acceptedNames": { "plural": "rafts", "singular": "raft", "kind": "Raft" },
                "conditions": [{ "type": "Established", "status": "True" }],
            },
        });
        let with_crd = Kinds::built_in().with(raftsman_resources::crd::served_kinds(&crd, 1));

        assert_eq!(settle(&api, &with_crd).await, ["create v1.example.com"]);
        assert_eq!(settle(&api, Kinds::built_in()).await, ["delete v1.example.com"]);
    }
}
