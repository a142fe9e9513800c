//! The API server's create path, run on a decoded body.

use crate::limits::{Limit, WRITE};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::{RequestTime, Strategy};
use raftsman_resources::{managed_fields, meta_validation, registry};
use serde_json::Value;

pub(crate) const NOW: &str = "2030-01-01T00:00:00Z";

pub(crate) fn kind_of(object: &Value) -> Option<&'static dyn Strategy> {
    let version = object.text("apiVersion");
    let (group, version) = version.rsplit_once('/').unwrap_or(("", version));
    registry::by_kind(group, version, object.text("kind")).map(|kind| &**kind)
}

/// Creates an object of the kind that it names, and asserts that an accepted object decodes again and renders in every
/// format.
pub(crate) fn create(sent: Value) -> Option<Value> {
    let text = sent.to_string();
    Limit::new(WRITE, text.len()).with_regexes_of(&text).check("creating", || write(sent.clone()))
}

fn write(sent: Value) -> Option<Value> {
    let kind = kind_of(&sent)?;
    let mut object = kind.decode(sent).ok()?.object;
    kind.default(&mut object);
    managed_fields::update(kind, &mut object, None, "creator", "", NOW);
    kind.prepare_create(&mut object, &RequestTime { now: NOW.to_owned() });

    let mut causes = meta_validation::validate(&object, kind.info());
    causes.extend(kind.validate(&object));
    if !causes.is_empty() {
        return None;
    }

    let _ = (kind.warnings(&object), kind.fields(&object), kind.index(&object));
    raftsman_resources::unset_fields::add_unset_fields(kind.schema(), &mut object);
    assert_eq!(kind.cells(&object, NOW).len(), kind.columns().len());
    assert!(kind.decode(object.clone()).is_ok(), "accepted object fails to decode again: {object}");
    assert!(
        raftsman_resources::protobuf::body(object.to_string().as_bytes()).is_some(),
        "accepted object has no protobuf encoding: {object}"
    );

    Some(object)
}
