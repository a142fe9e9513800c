//! Gives a new VolumeAttributesClass its protection finalizer, as upstream's `StorageObjectInUseProtection` does.
//!
//! Claims and volumes get theirs from their strategies. This one depends on the cluster level, because an older leader would
//! never remove it.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/storage/storageobjectinuseprotection/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use raftsman_api::volumes::ATTRIBUTES_CLASS_PROTECTION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::push;
use raftsman_state::level::{RELEASE_0_2, cluster_level};

pub(super) struct AttributesClassProtection;

impl AdmissionPlugin for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "VolumeAttributesClassProtection"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let info = review.target.info();
        let is_class = (info.group, info.plural) == ("storage.k8s.io", "volumeattributesclasses");
        if !is_class || review.operation != Operation::Create || cluster_level(review.context.view) < RELEASE_0_2 {
            return Ok(());
        }

        if !meta::finalizers(review.object).contains(&ATTRIBUTES_CLASS_PROTECTION) {
            push(review.object, "metadata.finalizers", ATTRIBUTES_CLASS_PROTECTION.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_state::level;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Store as _;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_class_is_protected_once_all_masters_are_upgraded() {
        let store = Arc::new(MemoryStore::default());
        let api = Api::new(store.clone(), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let classes = Target::named("storage.k8s.io", "v1", "volumeattributesclasses", "", "").unwrap();

        let create = async |name: &str| -> Value {
            let class = json!({ "metadata": { "name": name }, "driverName": "a", "parameters": { "a": "a" } });
            let stored = api.create(&caller, &classes, class, &WriteOptions::default()).await.unwrap();
            serde_json::from_slice(&stored.json()).unwrap()
        };
        assert!(meta::finalizers(&create("before").await).is_empty());

        store.propose(level::report(&store.view(), 1, RELEASE_0_2, "").unwrap()).await.unwrap();
        store.propose(level::raise(&store.view(), &[1], 1).unwrap()).await.unwrap();
        assert_eq!(meta::finalizers(&create("after").await), [ATTRIBUTES_CLASS_PROTECTION]);
    }
}
