//! The object being reconciled, as its dependents' owner references and its Events refer to it.

use crate::{Action, Now, objects};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_state::Object;
use std::sync::Arc;

/// An object, with its API version and kind.
pub struct Subject {
    pub object: Arc<Object>,
    pub type_meta: (&'static str, &'static str),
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
        objects::controller_reference(self.type_meta.0, self.type_meta.1, self.name(), self.uid())
    }

    pub fn event(&self, is_normal: bool, reason: &'static str, message: String) -> Action {
        objects::event(&self.object, self.type_meta, is_normal, reason, message)
    }

    /// A warning Event if the last plan failed to create or delete an object.
    pub fn failure_event(&self, now: &Now) -> Option<Action> {
        let failure = now.failure.as_ref()?;
        let (reason, activity) = match failure.verb {
            "create" => ("FailedCreate", "creating"),
            "delete" => ("FailedDelete", "deleting"),
            _ => return None,
        };
        Some(self.event(false, reason, format!("Error {activity}: {}", failure.message)))
    }
}
