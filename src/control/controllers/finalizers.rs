//! The finalizers of an object of any kind. They are kept with the object, because a deletion asks for those of the
//! same objects in each of its plans.

use raftsman_state::Object;
use serde::Deserialize;

#[derive(Default, Deserialize)]
struct PartialObject {
    metadata: PartialMetadata,
}

#[derive(Default, Deserialize)]
struct PartialMetadata {
    finalizers: Option<Vec<String>>,
}

pub(crate) fn of(object: &Object) -> &[String] {
    let partial: &PartialObject = object.summary(|json| serde_json::from_slice(json).unwrap_or_default());
    partial.metadata.finalizers.as_deref().unwrap_or_default()
}
