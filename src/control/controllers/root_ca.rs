//! Root CA publisher: maintains the ConfigMap `kube-root-ca.crt` in every namespace, with which pods verify the API
//! server.
//!
//! Mirrors Kubernetes' `pkg/controller/certificates/rootcacertpublisher/publisher.go`.

use crate::service_accounts::affected_namespace;
use k8s_openapi::api::core::v1::ConfigMap;
use raftsman_reconciler::objects::{self, CONFIG_MAPS, NAMESPACES, keys};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, View};
use serde_json::json;

const CONFIG_MAP_NAME: &str = "kube-root-ca.crt";
const CA_KEY: &str = "ca.crt";

pub struct RootCaPublisher {
    /// PEM of the CA certificates.
    pub pem: String,
}

impl Controller for RootCaPublisher {
    fn name(&self) -> &'static str {
        "root-ca-certificate-publisher-controller"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        affected_namespace(change, &CONFIG_MAPS, CONFIG_MAP_NAME)
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        keys(view, &NAMESPACES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        if view.get(key).is_none_or(|namespace| namespace.meta.deleting) {
            return plan;
        }

        let published = Key::new(&CONFIG_MAPS, key.name(), CONFIG_MAP_NAME);
        let data = json!({ CA_KEY: self.pem });
        match objects::get::<ConfigMap>(view, &published) {
            None if view.get(&published).is_some() => {}
            None => {
                let metadata = json!({ "name": CONFIG_MAP_NAME, "namespace": key.name() });
                let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data });
                plan.push(Action::Create { key: published, object });
            }
            Some((object, map)) => {
                let current = map.data.as_ref().and_then(|data| data.get(CA_KEY));
                if current != Some(&self.pem) {
                    plan.push(Action::merge(&object, json!({ "data": data })));
                }
            }
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::value::At;
    use raftsman_reconciler::testing::Cluster;

    #[test]
    fn publishes_and_updates_the_ca() {
        let mut cluster = Cluster::default();
        cluster.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}));
        let published = Key::new(&CONFIG_MAPS, "a", CONFIG_MAP_NAME);
        for pem in ["one", "two"] {
            cluster.settle(&[&RootCaPublisher { pem: pem.to_owned() }]);
            assert_eq!(cluster.json(&published).at("data")[CA_KEY], pem);
        }
    }
}
