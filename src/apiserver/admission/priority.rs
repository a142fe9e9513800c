//! A pod's priority, from its class.

use super::{Admission, Review};
use crate::kept::Kept;
use crate::outside::Halt;
use raftsman_api::status::Status;
use raftsman_api::value::{At, set};
use raftsman_state::{Key, Resource, View};
use serde_json::Value;

/// Upstream's `Priority`, with the class marked as the default of all; of several the one of the lowest value.
pub(super) struct Priority(Kept<Class>);

impl Default for Priority {
    fn default() -> Self {
        Self(Kept::of(RESOURCE))
    }
}

/// Classes that are always there.
const SYSTEM: &[(&str, i64)] = &[("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

#[derive(Clone)]
struct Class {
    name: String,
    value: i64,
    preemption: String,
}

impl Class {
    /// Where no class is the default.
    fn of_nobody() -> Self {
        Self { name: String::new(), value: 0, preemption: "PreemptLowerPriority".to_owned() }
    }
}

impl Admission for Priority {
    fn name(&self) -> &'static str {
        "Priority"
    }

    fn mutate(&self, review: &mut Review<'_>) -> Result<(), Halt> {
        if !review.creates("pods") {
            return Ok(());
        }
        let refused = |why: &str| Err(Status::forbidden("", "pods", &review.target.name, why).into());
        let asked = review.object.text("spec.priorityClassName");
        let class = if asked.is_empty() {
            let defaults = self.0.get(review.known.view, |_, class| {
                read(class).filter(|_| class.flag("globalDefault")).into_iter().collect()
            });
            defaults.iter().min_by_key(|class| class.value).cloned().unwrap_or_else(Class::of_nobody)
        } else {
            match class(review.known.view, asked) {
                Some(class) => class,
                None => return refused(&format!("no PriorityClass with name {asked} was found")),
            }
        };
        if review.object.int("spec.priority").is_some_and(|given| given != class.value) {
            return refused(&format!(
                "the integer value of priority ({}) must not be provided in pod spec; priority admission controller computed {} from the given PriorityClass name",
                review.object.int("spec.priority").unwrap_or(0),
                class.value
            ));
        }
        if class.preemption == "Never" && !matches!(review.object.text("spec.preemptionPolicy"), "" | "Never") {
            return refused(&format!("preemptionPolicy must be Never, as in the PriorityClass {}", class.name));
        }
        if asked.is_empty() && !class.name.is_empty() {
            set(review.object, "spec.priorityClassName", class.name);
        }
        set(review.object, "spec.priority", class.value);
        raftsman_api::value::set_default(review.object, "spec.preemptionPolicy", class.preemption);
        Ok(())
    }
}

const RESOURCE: &str = "scheduling.k8s.io/priorityclasses";

fn class(view: &View, name: &str) -> Option<Class> {
    if let Some((name, value)) = SYSTEM.iter().find(|(system, _)| *system == name) {
        return Some(Class { name: (*name).to_owned(), value: *value, preemption: "PreemptLowerPriority".to_owned() });
    }
    let object = view.get(&Key::new(&Resource::from(RESOURCE), "", name))?;
    read(&serde_json::from_slice(&object.json).ok()?)
}

fn read(class: &Value) -> Option<Class> {
    let preemption = match class.text("preemptionPolicy") {
        "" => "PreemptLowerPriority",
        policy => policy,
    };
    let name = class.text("metadata.name").to_owned();
    Some(Class { name, value: class.int("value")?, preemption: preemption.to_owned() })
}
