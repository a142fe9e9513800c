//! Rules for PriorityClasses that depend on more than the class: there is one default, and the system's classes are not deleted.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/priority/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::{Resource, View};
use serde_json::Value;

const GROUP: &str = "scheduling.k8s.io";
const PLURAL: &str = "priorityclasses";

/// Upstream makes these checks in its `Priority` plugin and in the storage of PriorityClasses.
pub(super) struct PriorityClasses;

impl AdmissionPlugin for PriorityClasses {
    fn name(&self) -> &'static str {
        "Priority"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        if (info.group, info.plural) != (GROUP, PLURAL) {
            return Ok(());
        }

        let name = meta::name(review.object);
        let forbidden = |reason: &str| Err(Status::forbidden(GROUP, PLURAL, name, reason).into());

        if review.operation == Operation::Delete {
            let is_system = matches!(name, "system-cluster-critical" | "system-node-critical");
            return if is_system { forbidden("this is a system priority class and cannot be deleted") } else { Ok(()) };
        }

        // Several defaults may be stored, as after concurrent creates. Each stays updatable.
        let was_default = review.old.is_some_and(|old| old.flag("globalDefault"));
        if review.object.flag("globalDefault")
            && !was_default
            && let Some(default) = default_class(review.context.view)
        {
            return forbidden(&format!(
                "PriorityClass {default} is already marked as default. Only one default can exist"
            ));
        }
        Ok(())
    }
}

fn default_class(view: &View) -> Option<String> {
    let resource = Resource::new(GROUP, PLURAL);
    let mut classes =
        view.list(&resource, None).filter_map(|class| serde_json::from_slice::<Value>(&class.json()).ok());

    let default = classes.find(|class| class.flag("globalDefault"))?;
    Some(meta::name(&default).to_owned())
}
