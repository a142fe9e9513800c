//! The `PersistentVolumeClaimResize` plugin: a claim may grow only if its StorageClass allows volume expansion.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/storage/persistentvolume/resize/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Resource, View};
use serde_json::Value;

pub(super) struct ClaimResize;

fn requested_storage(claim: &Value) -> Quantity {
    claim.at("spec.resources.requests.storage").as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn allows_expansion(view: &View, class: &str) -> bool {
    let class = view.get(&Key::new(&Resource::from("storage.k8s.io/storageclasses"), "", class));
    let class = class.and_then(|class| serde_json::from_slice::<Value>(&class.json()).ok());
    class.is_some_and(|class| class.flag("allowVolumeExpansion"))
}

impl AdmissionPlugin for ClaimResize {
    fn name(&self) -> &'static str {
        "PersistentVolumeClaimResize"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _effects: &mut Effects) -> Result<(), PlanError> {
        let target = review.target;
        if review.operation != Operation::Update
            || !target.is_core("persistentvolumeclaims")
            || target.subresource.is_some()
        {
            return Ok(());
        }
        let Some(old) = review.old.filter(|old| requested_storage(review.object) > requested_storage(old)) else {
            return Ok(());
        };

        let forbidden =
            |reason: &str| Err(Status::forbidden("", "persistentvolumeclaims", &target.name, reason).into());
        if old.text("status.phase") != "Bound" {
            return forbidden("Only bound persistent volume claims can be expanded");
        }
        if !allows_expansion(review.context.view, old.text("spec.storageClassName")) {
            return forbidden(
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
            );
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_apimachinery::value::set;
    use raftsman_resources::kind::Subresource;
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn claim_expands_only_if_class_allows_it() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();

        let classes = Target::named("storage.k8s.io", "v1", "storageclasses", "", "").unwrap();
        let claims = Target::named("", "v1", "persistentvolumeclaims", "default", "").unwrap();
        for (name, grows) in [("fixed", false), ("grows", true)] {
            let class = json!({ "metadata": { "name": name }, "provisioner": "p", "allowVolumeExpansion": grows });
            api.create(&caller, &classes, class, &options).await.unwrap();

            let spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": name,
                "resources": { "requests": { "storage": "1Gi" } } });
            let claim = json!({ "metadata": { "name": name }, "spec": spec });
            api.create(&caller, &claims, claim, &options).await.unwrap();

            let target = claims.with_name(name);
            let grow = async || {
                let change = |claim: &serde_json::Value| {
                    let mut new = claim.clone();
                    set(&mut new, "spec.resources.requests.storage", "2Gi");
                    Some(new)
                };
                api.modify(&caller, &target, change).await
            };
            assert!(grow().await.is_err(), "an unbound claim cannot be expanded");

            let status = target.with_subresource(Subresource::Status);
            let bind = api.modify(&caller, &status, |claim| {
                let mut new = claim.clone();
                set(&mut new, "status", json!({ "phase": "Bound", "capacity": { "storage": "1Gi" } }));
                Some(new)
            });
            bind.await.unwrap();
            assert_eq!(grow().await.is_ok(), grows, "{name}");
        }
    }
}
