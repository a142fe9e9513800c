//! The `DefaultStorageClass` plugin: sets the class of new claims that specify none, so that the scheduler, quota and
//! policies never see them without one. The volume controller covers claims that are older than the default class.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/storage/storageclass/setdefault/admission.go`.

use super::default_class::DefaultClass;
use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use raftsman_api::volumes::{BETA_CLASS_ANNOTATION, DEFAULT_CLASS_ANNOTATIONS};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};

pub(super) struct DefaultStorageClass(DefaultClass);

impl Default for DefaultStorageClass {
    fn default() -> Self {
        Self(DefaultClass::new("storage.k8s.io/storageclasses", DEFAULT_CLASS_ANNOTATIONS))
    }
}

impl AdmissionPlugin for DefaultStorageClass {
    fn name(&self) -> &'static str {
        "DefaultStorageClass"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        // An empty name asks for no class.
        if review.creates("persistentvolumeclaims")
            && review.object.at("spec.storageClassName").is_null()
            && meta::annotation(review.object, BETA_CLASS_ANNOTATION).is_none()
            && let Some(class) = self.0.name(review.context.view)
        {
            set(review.object, "spec.storageClassName", class);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[tokio::test]
    async fn only_claims_without_a_class_get_the_default() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();

        let claims = Target::named("", "v1", "persistentvolumeclaims", "default", "").unwrap();
        for (name, class, expected) in
            [("unset", None, "local-path"), ("empty", Some(""), ""), ("own", Some("fast"), "fast")]
        {
            let mut spec =
                json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
            if let Some(class) = class {
                spec["storageClassName"] = json!(class);
            }
            api.create(&caller, &claims, json!({ "metadata": { "name": name }, "spec": spec }), &options)
                .await
                .unwrap();

            let json = api.store().view().get(&claims.with_name(name).key()).unwrap().json();
            let stored: Value = serde_json::from_slice(&json).unwrap();
            assert_eq!(stored["spec"]["storageClassName"], expected, "{name}");
        }
    }
}
