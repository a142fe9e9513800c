//! The object being reconciled, as its dependents' owner references and its Events refer to it.

use crate::{Action, Now, TypeMeta, objects};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_state::Object;
use std::sync::Arc;

/// An object, with its API version and kind.
pub struct Subject {
    pub object: Arc<Object>,
    pub type_meta: TypeMeta,
}

impl Subject {
    pub fn name(&self) -> &str {
        self.object.key.name()
    }

    pub fn namespace(&self) -> &str {
        self.object.key.namespace()
    }

    pub fn uid(&self) -> &str {
        &self.object.meta.uid
    }

    pub fn is_deleting(&self) -> bool {
        self.object.meta.deleting
    }

    /// The controller reference for this object's dependents.
    pub fn reference(&self) -> OwnerReference {
        objects::controller_reference(self.type_meta.api_version, self.type_meta.kind, self.name(), self.uid())
    }

    pub fn normal_event(&self, reason: &'static str, message: String) -> Action {
        objects::normal_event(&self.object, self.type_meta, reason, message)
    }

    pub fn warning_event(&self, reason: &'static str, message: String) -> Action {
        objects::warning_event(&self.object, self.type_meta, reason, message)
    }

    /// A warning Event if the last plan failed to create or delete an object.
    pub fn failure_event(&self, now: &Now) -> Option<Action> {
        let failure = now.failure.as_ref()?;
        let (reason, activity) = match failure.verb {
            "create" => ("FailedCreate", "creating"),
            "delete" => ("FailedDelete", "deleting"),
            _ => return None,
        };
        Some(self.warning_event(reason, format!("Error {activity}: {}", failure.message)))
    }
}
