//! The hub's controller that revokes the credentials of a member whose ClusterProfile was deleted directly.

use super::registration::{account_key, binding_key, cluster_of_namespace};
use super::{CLUSTER_PROFILES, profile_key};
use crate::model::NAMESPACE;
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, View};

/// Its keys are those of the ClusterProfiles.
pub struct RevocationController;

impl Controller for RevocationController {
    fn name(&self) -> &'static str {
        "federation-revocation-controller"
    }

    fn affected_keys(&self, change: &Change, _: &View) -> Vec<WorkKey> {
        let key = change.key();
        let is_profile = key.resource == *CLUSTER_PROFILES && key.namespace() == NAMESPACE;
        if is_profile && change.deleted { vec![key.clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let namespaces = view.list(&NAMESPACES, None);
        namespaces.filter_map(|namespace| cluster_of_namespace(namespace.key.name())).map(profile_key).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        // The binding tells a member's account from an unrelated one of the same name.
        let is_orphaned = view.get(key).is_none() && view.get(&binding_key(key.name())).is_some();
        if let Some(account) = view.get(&account_key(key.name())).filter(|_| is_orphaned) {
            plan.push(Action::delete_if_unchanged(account));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::api::NewCluster;
    use crate::membership::{Registration, registration};
    use raftsman_reconciler::testing::Cluster;

    #[test]
    fn deleting_the_profile_deletes_the_account() {
        let mut hub = Cluster::default();
        let key = profile_key("east");
        let east = NewCluster { name: "east".to_owned(), ..NewCluster::default() };
        hub.put(registration::profile(&east, &Registration::default()));
        for object in registration::member_objects("east") {
            hub.put(object);
        }

        assert_eq!(RevocationController.all_keys(&hub.view()), std::slice::from_ref(&key));
        assert!(hub.step(&RevocationController, &key).is_empty());

        hub.remove(&key);
        hub.step(&RevocationController, &key);
        assert!(hub.view().get(&account_key("east")).is_none());
    }
}
