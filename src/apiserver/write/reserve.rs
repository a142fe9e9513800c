//! Objects that are put along with another one: they take no path of their own.

use super::{Target, decode, encode, managers};
use raftsman_api::kind::{Moment, Subresource};
use raftsman_api::registry;
use raftsman_api::status::Status;
use raftsman_api::value::{At, set};
use raftsman_state::{Compare, Object, Op};
use serde_json::Value;

/// A new object of a served, cluster-scoped kind, put if absent in another object's transaction.
///
/// # Errors
/// The kind is not served, or the object is not valid: in words.
pub(crate) fn reservation(object: &Value, moment: &Moment) -> Result<(Compare, Op), String> {
    let (group, version) = object.text("apiVersion").rsplit_once('/').unwrap_or(("", object.text("apiVersion")));
    let kind = registry::by_kind(group, version, object.text("kind"))
        .ok_or_else(|| format!("{} is not served", object.text("kind")))?;
    let mut object = object.clone();
    kind.default(&mut object);
    kind.prepare_create(&mut object, moment);
    set(&mut object, "metadata.uid", uuid::Uuid::new_v4().to_string());
    let target = Target::new(kind.clone(), "", object.text("metadata.name"));
    let draft = encode::draft(&target, object).map_err(|error| error.to_string())?;
    Ok((Compare::Absent(draft.key.clone()), draft.put()))
}

/// Another status for an object of a served kind, put in another object's transaction if it is still as it was seen.
///
/// # Errors
/// 500: the store holds what is no JSON, or the object cannot be written as JSON.
pub(crate) fn restated(
    target: &Target,
    seen: &Object,
    status: Value,
    manager: &str,
    now: &str,
) -> Result<(Compare, Op), Status> {
    let old = decode::stored(seen)?;
    let mut object = old.clone();
    set(&mut object, "status", status);
    managers::record(&mut object, Some(&old), &target.part(Subresource::Status), manager, now);
    let draft = encode::draft(target, object)?;
    Ok((Compare::Revision(draft.key.clone(), seen.revision), draft.put()))
}
