//! Secondary objects that are written in another object's transaction, bypassing the full write path.

use super::{Target, decode, encode, managers};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::{RequestTime, Subresource};
use raftsman_resources::registry;
use raftsman_state::{Compare, Object, Op};
use serde_json::Value;

/// Builds a put-if-absent of a new object of a served kind, for another object's transaction.
///
/// # Errors
///
/// 500 if the kind is not served, or the object cannot be encoded.
pub(crate) fn reservation(object: &Value, request_time: &RequestTime) -> Result<(Compare, Op), Status> {
    let (group, version) = object.text("apiVersion").rsplit_once('/').unwrap_or(("", object.text("apiVersion")));
    let kind = registry::by_kind(group, version, object.text("kind"))
        .ok_or_else(|| Status::internal(format!("{} is not served", object.text("kind"))))?;

    let mut object = object.clone();
    kind.default(&mut object);
    kind.prepare_create(&mut object, request_time);
    set(&mut object, "metadata.uid", uuid::Uuid::new_v4().to_string());

    let target = Target::new(kind.clone(), object.text("metadata.namespace"), object.text("metadata.name"));
    let draft = encode::draft(&target, object).map_err(|status| Status::internal(status.message))?;

    Ok((Compare::Absent(draft.key.clone()), draft.put()))
}

/// Builds a status update for another object's transaction, conditional on the revision of `current`.
///
/// # Errors
///
/// 500 if the stored object is not valid JSON, or the result cannot be serialized.
pub(crate) fn status_update(
    target: &Target,
    current: &Object,
    status: Value,
    manager: &str,
    now: &str,
) -> Result<(Compare, Op), Status> {
    let old = decode::stored_json(current)?;
    let mut object = old.clone();
    set(&mut object, "status", status);
    managers::record(&mut object, Some(&old), &target.with_subresource(Subresource::Status), manager, now);

    let draft = encode::draft(target, object)?;
    Ok((Compare::Revision(draft.key.clone(), current.revision), draft.put()))
}
