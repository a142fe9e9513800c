//! An APIService for each group and version that masters serve themselves, as tools expect to find them.

use raftsman_api::registry::Kinds;
use raftsman_controllers::Action;
use raftsman_state::{Key, Resource, View};
use serde_json::json;
use std::collections::BTreeMap;

/// On those that nobody but the masters keeps.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// Makes those that are missing and deletes those of kinds that are gone. One that somebody else has made is left as it is.
pub(super) fn plan(view: &View, kinds: &Kinds) -> Vec<Action> {
    let resource = Resource::from(super::services::API_SERVICES);
    let served = raftsman_apiserver::own_versions(kinds).into_iter();
    let mut missing: BTreeMap<_, _> =
        served.map(|(group, version)| (format!("{version}.{group}"), (group, version))).collect();
    let mut actions = Vec::new();
    for object in view.list(&resource, None) {
        if missing.remove(object.key.name()).is_none() && object.meta.label(MANAGED) == Some("true") {
            actions.push(Action::delete_seen(object));
        }
    }
    let built_in = raftsman_apiserver::own_versions(Kinds::built_in());
    for (name, (group, version)) in missing {
        let (managed, group_priority, version_priority) = match (group, built_in.contains(&(group, version))) {
            ("", _) => ("onstart", 18000, 1),
            (_, true) => ("onstart", 17000, 15),
            (_, false) => ("true", 1000, 100),
        };
        let object = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": { "name": name, "labels": { MANAGED: managed } },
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
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::duties::ApiExecutor;
    use raftsman_apiserver::ApiConfig;
    use raftsman_apiserver::write::Api;
    use raftsman_controllers::Executor as _;
    use raftsman_store::memory::MemoryStore;
    use std::sync::Arc;

    /// Carries out the plan for these kinds, and tells what it was.
    async fn settle(api: &Arc<Api>, kinds: &Kinds) -> Vec<String> {
        let (executor, actions) = (ApiExecutor::new(api.clone(), None), plan(&api.store().view(), kinds));
        for action in &actions {
            executor.execute(crate::duties::services::CONTROLLER, action).await.unwrap();
        }
        actions.iter().map(|action| format!("{} {}", action.verb(), action.key().name())).collect()
    }

    #[tokio::test]
    async fn api_services_come_and_go_with_what_is_served() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let first = settle(&api, Kinds::built_in()).await;
        for name in ["v1.", "v1.apps", "v2.autoscaling", "v1.authorization.k8s.io"] {
            assert!(first.contains(&format!("create {name}")), "{name} is not among {first:?}");
        }
        assert!(!first.iter().any(|made| made.contains("metrics")), "a chart of metrics-server could not make its own");
        let definition = json!({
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
        let more = Kinds::built_in().with(raftsman_api::custom::kinds_of(&definition, 1));
        assert_eq!(settle(&api, &more).await, ["create v1.example.com"]);
        assert_eq!(settle(&api, Kinds::built_in()).await, ["delete v1.example.com"]);
    }
}
