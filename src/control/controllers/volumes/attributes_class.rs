//! VolumeAttributesClass protection controller: a deleted class stays until no claim or volume names it.
//!
//! Mirrors Kubernetes' `pkg/controller/volume/vacprotection/vac_protection_controller.go`.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use raftsman_api::volumes::ATTRIBUTES_CLASS_PROTECTION;
use raftsman_apimachinery::meta;
use raftsman_reconciler::objects::{self, ATTRIBUTES_CLASSES, CLAIMS, VOLUMES};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};

pub struct AttributesClassProtection;

/// Whether a claim or volume names the class. One that cannot be decoded may do so.
fn names_class(object: &Object, class: &str) -> bool {
    if object.key.resource == *VOLUMES {
        let Some(volume) = objects::decode::<PersistentVolume>(object) else { return true };
        return volume.spec.as_ref().is_some_and(|spec| spec.volume_attributes_class_name.as_deref() == Some(class));
    }

    let Some(claim) = objects::decode::<PersistentVolumeClaim>(object) else { return true };
    let status = claim.status.as_ref();

    let requested = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let current = status.and_then(|status| status.current_volume_attributes_class_name.as_deref());
    let modification = status.and_then(|status| status.modify_volume_status.as_ref());
    let target = modification.and_then(|modification| modification.target_volume_attributes_class_name.as_deref());

    [requested, current, target].contains(&Some(class))
}

/// Reads all claims and volumes: an index is written with its object, so a new one would lack those already stored.
fn is_in_use(view: &View, class: &str) -> bool {
    view.list(&CLAIMS, None).chain(view.list(&VOLUMES, None)).any(|object| names_class(object, class))
}

impl Controller for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*ATTRIBUTES_CLASSES, &*CLAIMS, &*VOLUMES].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *ATTRIBUTES_CLASSES {
            return vec![key.clone()];
        }
        if !self.watches(&key.resource) {
            return Vec::new();
        }

        let before = change.previous.as_ref().unwrap_or(&change.object);
        let terminating = view.list(&ATTRIBUTES_CLASSES, None).filter(|class| class.meta.deleting);
        terminating.filter(|class| names_class(before, class.key.name())).map(|class| class.key.clone()).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &ATTRIBUTES_CLASSES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };

        let class: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        let mut finalizers = meta::finalizers(&class);
        let is_protected = finalizers.contains(&ATTRIBUTES_CLASS_PROTECTION);

        if object.meta.deleting && is_protected && !is_in_use(view, key.name()) {
            finalizers.retain(|name| *name != ATTRIBUTES_CLASS_PROTECTION);
        } else if !object.meta.deleting && !is_protected {
            finalizers.push(ATTRIBUTES_CLASS_PROTECTION);
        } else {
            return plan;
        }

        plan.push(Action::patch(object, json!({ "metadata": { "finalizers": finalizers } })));
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::{claim, volume};
    use raftsman_apimachinery::value::set;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_state::Key;

    fn cluster_with_class() -> (Cluster, Key) {
        let mut cluster = Cluster::default();
        let class = cluster.put(json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttributesClass", "metadata": { "name": "gold" }, "driverName": "a",
        }));
        (cluster, class.key.clone())
    }

    #[test]
    fn a_stored_class_is_protected() {
        let (mut cluster, key) = cluster_with_class();
        cluster.settle(&[&AttributesClassProtection]);

        assert_eq!(meta::finalizers(&cluster.json(&key)), [ATTRIBUTES_CLASS_PROTECTION]);
    }

    #[test]
    fn a_deleted_class_stays_while_it_is_named() {
        for (mut user, path) in [
            (volume("data", "1Gi", "Retain"), "spec.volumeAttributesClassName"),
            (claim("data", None, "1Gi"), "spec.volumeAttributesClassName"),
            (claim("data", None, "1Gi"), "status.currentVolumeAttributesClassName"),
            (claim("data", None, "1Gi"), "status.modifyVolumeStatus.targetVolumeAttributesClassName"),
        ] {
            let (mut cluster, key) = cluster_with_class();
            set(&mut user, path, "gold");
            let user = cluster.put(user);
            cluster.settle(&[&AttributesClassProtection]);

            cluster.delete(cluster.json(&key), None, None);
            cluster.settle(&[&AttributesClassProtection]);
            assert_eq!(cluster.names(&ATTRIBUTES_CLASSES), ["gold"], "{path}");

            cluster.remove(&user.key);
            cluster.settle(&[&AttributesClassProtection]);
            assert!(cluster.names(&ATTRIBUTES_CLASSES).is_empty(), "{path}");
        }
    }
}
