//! What an autoscaler scales.

use crate::scale::Scalable;
use crate::{Action, Key, selector};
use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use raftsman_api::selector::Selector;
use raftsman_state::{Object, View};
use std::sync::Arc;

/// An object with a scale.
pub(super) struct Target {
    object: Arc<Object>,
    kind: Scalable,
    pub replicas: i32,
    /// How many pods it says that it has.
    pub counted: i32,
    selector: Option<Selector>,
}

/// Finds it.
///
/// # Errors
/// Why there is no such scale.
pub(super) fn find(view: &View, namespace: &str, to: &CrossVersionObjectReference) -> Result<Target, String> {
    let version = to.api_version.as_deref().unwrap_or("");
    let group = version.split_once('/').map_or("", |(group, _)| group);
    let kind = Scalable::named(view, group, &to.kind);
    let kind = kind.ok_or_else(|| format!("no matches for kind {:?} in group {group:?}", to.kind))?;
    let object = view.get(&Key::new(&kind.resource, namespace, &to.name));
    let object = object.ok_or_else(|| format!("{} {:?} not found", kind.name, to.name))?;
    let scale = kind.scale(object)?;
    let [replicas, counted] = [scale.replicas, scale.counted].map(|count| i32::try_from(count).unwrap_or(i32::MAX));
    Ok(Target { object: object.clone(), kind, replicas, counted, selector: scale.selector })
}

impl Target {
    pub fn selects(&self, pod: &Object) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector::matches(selector, pod))
    }

    /// Its selector as people write it; empty if it has none.
    pub fn selector(&self) -> String {
        self.selector.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// Gives it another size.
    pub fn resize(&self, replicas: i32) -> Action {
        Action::patch(&self.object, self.kind.sized(replicas))
    }
}
