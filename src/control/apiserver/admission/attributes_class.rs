//! Gives a new VolumeAttributesClass its protection finalizer, as upstream's `StorageObjectInUseProtection` does.
//!
//! Claims and volumes get theirs from their strategies.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/storage/storageobjectinuseprotection/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use raftsman_api::volumes::ATTRIBUTES_CLASS_PROTECTION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::push;

pub(super) struct AttributesClassProtection;

impl AdmissionPlugin for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "VolumeAttributesClassProtection"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let info = review.target.info();
        let is_class = (info.group, info.plural) == ("storage.k8s.io", "volumeattributesclasses");
        if !is_class || review.operation != Operation::Create {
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
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_new_class_is_protected() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let classes = Target::named("storage.k8s.io", "v1", "volumeattributesclasses", "", "").unwrap();

        let class = json!({ "metadata": { "name": "gold" }, "driverName": "a", "parameters": { "a": "a" } });
        let stored = api.create(&caller, &classes, class, &WriteOptions::default()).await.unwrap();

        let stored: Value = serde_json::from_slice(&stored.json()).unwrap();
        assert_eq!(meta::finalizers(&stored), [ATTRIBUTES_CLASS_PROTECTION]);
    }
}
