//! The `Priority` plugin: resolves a pod's priority from its PriorityClass.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/priority/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::derived::{ByName, Derived};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_state::{Key, Resource, View};
use serde_json::Value;

/// Holds the classes marked `globalDefault`. If there are several, the lowest value wins.
pub(super) struct Priority(Derived<ByName<Class>>);

impl Default for Priority {
    fn default() -> Self {
        Self(Derived::by_name(RESOURCE, |_, class| parse_class(class).filter(|_| class.flag("globalDefault"))))
    }
}

/// Built-in classes that always exist.
const SYSTEM_CLASSES: &[(&str, i64)] =
    &[("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

#[derive(Clone)]
struct Class {
    name: String,
    value: i64,
    preemption: String,
}

impl Class {
    /// Used when there is no default class.
    fn fallback() -> Self {
        Self { name: String::new(), value: 0, preemption: "PreemptLowerPriority".to_owned() }
    }
}

impl AdmissionPlugin for Priority {
    fn name(&self) -> &'static str {
        "Priority"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[RESOURCE])
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if let Some(old) = review.old
            && review.operation == Operation::Update
            && review.target.is_core("pods")
        {
            // A client that replaces a pod need not repeat what this plugin has set.
            for path in ["spec.priority", "spec.preemptionPolicy"] {
                set_default(review.object, path, old.at(path).clone());
            }
        }

        if !review.creates("pods") {
            return Ok(());
        }
        let forbidden = |reason: &str| Err(Status::forbidden("", "pods", &review.target.name, reason).into());
        let class_name = review.object.text("spec.priorityClassName");
        let class = if class_name.is_empty() {
            let defaults = self.0.at(review.context.view);
            defaults.values().min_by_key(|class| class.value).cloned().unwrap_or_else(Class::fallback)
        } else {
            match find_class(review.context.view, class_name) {
                Some(class) => class,
                None => return forbidden(&format!("no PriorityClass with name {class_name} was found")),
            }
        };
        if review.object.int("spec.priority").is_some_and(|given| given != class.value) {
            return forbidden(&format!(
                "the integer value of priority ({}) must not be provided in pod spec; priority admission controller computed {} from the given PriorityClass name",
                review.object.int("spec.priority").unwrap_or(0),
                class.value
            ));
        }

        let policy = review.object.at("spec.preemptionPolicy").as_str();
        if policy.is_some_and(|policy| policy != class.preemption) {
            return forbidden(&format!("preemptionPolicy must be {}, as in the pod's PriorityClass", class.preemption));
        }

        if class_name.is_empty() && !class.name.is_empty() {
            set(review.object, "spec.priorityClassName", class.name);
        }
        set(review.object, "spec.priority", class.value);
        set_default(review.object, "spec.preemptionPolicy", class.preemption);
        Ok(())
    }
}

const RESOURCE: &str = "scheduling.k8s.io/priorityclasses";

fn find_class(view: &View, name: &str) -> Option<Class> {
    if let Some((name, value)) = SYSTEM_CLASSES.iter().find(|(system, _)| *system == name) {
        return Some(Class { name: (*name).to_owned(), value: *value, preemption: "PreemptLowerPriority".to_owned() });
    }
    let object = view.get(&Key::new(&Resource::from(RESOURCE), "", name))?;
    parse_class(&serde_json::from_slice(&object.json()).ok()?)
}

fn parse_class(class: &Value) -> Option<Class> {
    let preemption = match class.text("preemptionPolicy") {
        "" => "PreemptLowerPriority",
        policy => policy,
    };
    let name = class.text("metadata.name").to_owned();
    Some(Class { name, value: class.int("value")?, preemption: preemption.to_owned() })
}
