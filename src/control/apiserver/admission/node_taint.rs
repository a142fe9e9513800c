//! The `TaintNodesByCondition` plugin: taints a new node as not ready. In a cluster, the node lifecycle controller does
//! that.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/nodetaint/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::{At, push};
use serde_json::{Value, json};

const KEY: &str = "node.kubernetes.io/not-ready";
const EFFECT: &str = "NoSchedule";

pub(super) struct TaintNodesByCondition;

impl AdmissionPlugin for TaintNodesByCondition {
    fn name(&self) -> &'static str {
        "TaintNodesByCondition"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let is_not_ready = |taint: &Value| taint.text("key") == KEY && taint.text("effect") == EFFECT;

        if review.creates("nodes") && !review.object.list("spec.taints").iter().any(is_not_ready) {
            push(review.object, "spec.taints", json!({ "key": KEY, "effect": EFFECT }));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::UserInfo;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use std::sync::Arc;

    #[tokio::test]
    async fn taints_the_nodes_of_clients_once_if_it_is_enabled() {
        let name = TaintNodesByCondition.name();
        let client = Caller::client(UserInfo::named("jane"), "test");
        let internal = Caller::system("system:test", "test");
        let taints = json!([{ "key": KEY, "effect": EFFECT }]);

        for (plugin, caller, given, expected) in [
            (name, &client, &Value::Null, &taints),
            (name, &client, &taints, &taints),
            (name, &internal, &Value::Null, &Value::Null),
            ("", &client, &Value::Null, &Value::Null),
        ] {
            let config = ApiConfig { enabled_admission_plugins: vec![plugin.to_owned()], ..ApiConfig::default() };
            let api = Api::new(Arc::new(MemoryStore::default()), config);

            let target = Target::named("", "v1", "nodes", "", "n").unwrap();
            let node = json!({ "spec": { "taints": given } });
            let created = api.create(caller, &target, node, &WriteOptions::default()).await.unwrap();

            let stored: Value = serde_json::from_slice(&created.json()).unwrap();
            assert_eq!(stored.at("spec.taints"), expected);
        }
    }
}
