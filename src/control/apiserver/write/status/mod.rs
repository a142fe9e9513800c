//! The fast path of status updates by nodes and controllers. Most of a pod or workload is its spec and the managed fields
//! of its spec, which such an update cannot change. So the update is planned as usual on an abridged object, and the text
//! that was left out is put back into the result.

use super::Target;
use super::context::WriteContext;
use super::decode::decode;
use super::managers::Ownership;
use super::plan::Plan;
use super::request::WriteRequest;
use super::splice::{range_of, splice};
use super::update::plan_update;
use crate::admission::reads_spec_field;
use raftsman_apimachinery::bounds::MAX_OBJECT_BYTES;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_resources::managed_fields::MAX_UPDATE_MANAGERS;
use raftsman_resources::unset_fields::add_zero_values;
use raftsman_state::Body;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The parts of an object's JSON that are abridged.
#[derive(Deserialize)]
struct Parts<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    #[serde(borrow)]
    spec: &'a RawValue,
}

#[derive(Deserialize)]
struct Metadata<'a> {
    #[serde(borrow, default, rename = "managedFields")]
    entries: Vec<Entry<'a>>,
}

#[derive(Deserialize)]
struct Entry<'a> {
    #[serde(default)]
    subresource: &'a str,
    #[serde(borrow, rename = "fieldsV1")]
    fields: &'a RawValue,
}

/// The parts of an object that [`abridge`] removed.
struct Omitted<'a> {
    spec: &'a str,
    /// The field sets that own nothing of the status, each with the placeholder that stands for it.
    field_sets: Vec<(String, &'a str)>,
}

/// Whether a field of the spec is read by admission, by validation or for the object's [`raftsman_state::Meta`].
fn is_needed(target: &Target, name: &str, value: &RawValue) -> bool {
    match name {
        _ if reads_spec_field(name) => true,
        "resourceClaims" => true,
        "volumes" => ["\"ephemeral\"", "\"persistentVolumeClaim\""].iter().any(|source| value.get().contains(source)),
        _ => target.kind.selectable_fields().iter().any(|path| path.strip_prefix("spec.") == Some(name)),
    }
}

/// Decodes a stored object without what a status update neither reads nor changes.
fn abridge<'a>(target: &Target, stored: &'a Body) -> Option<(Value, Omitted<'a>)> {
    let json: &'a [u8] = &stored.json;
    let Parts { metadata, spec } = serde_json::from_slice(json).ok()?;
    // One more entry would be merged with others.
    if metadata.entries.len() >= MAX_UPDATE_MANAGERS {
        return None;
    }

    let mut fields: BTreeMap<&str, &RawValue> = serde_json::from_str(spec.get()).ok()?;
    fields.retain(|name, value| is_needed(target, name, value));
    let short_spec = serde_json::to_string(&fields).ok()?;

    let mut ranges = Vec::new();
    let mut field_sets = Vec::new();
    for Entry { subresource, fields } in metadata.entries {
        if subresource != "status" && !fields.get().contains("\"f:status\"") {
            field_sets.push((format!("{{\"i:{}\":{{}}}}", ranges.len()), fields.get()));
            ranges.push(range_of(json, fields));
        }
    }

    let placeholders = field_sets.iter().map(|(placeholder, _)| placeholder.as_str());
    let parts = ranges.into_iter().zip(placeholders).chain([(range_of(json, spec), short_spec.as_str())]);
    let abridged = splice(stored, parts.collect())?;

    let parsed = serde_json::from_str(std::str::from_utf8(&abridged.json).ok()?).ok()?;
    let mut object = target.kind.decode(parsed).ok()?.object;
    add_zero_values(target.kind.schema(), &mut object);
    Some((object, Omitted { spec: spec.get(), field_sets }))
}

impl Omitted<'_> {
    /// Puts the omitted text back into an updated object.
    fn restore(&self, body: &Body) -> Option<Body> {
        let Parts { metadata, spec } = serde_json::from_slice(&body.json).ok()?;
        let mut parts = vec![(range_of(&body.json, spec), self.spec)];
        for (placeholder, text) in &self.field_sets {
            let mut matching_entries = metadata.entries.iter().filter(|entry| entry.fields.get() == placeholder);
            let (Some(entry), None) = (matching_entries.next(), matching_entries.next()) else { return None };
            parts.push((range_of(&body.json, entry.fields), *text));
        }
        splice(body, parts).filter(|body| body.json.len() <= MAX_OBJECT_BYTES)
    }
}

/// Plans an update of the status alone. `change` is as for [`super::Api::modify_status`]. Returns `None` if the update must
/// be planned on the whole object, which includes every update that is rejected.
pub(super) fn plan_status(
    ctx: &WriteContext<'_>,
    request: WriteRequest<'_>,
    change: &mut dyn FnMut(&Value) -> Option<Value>,
) -> Option<Plan> {
    let WriteRequest { caller, target, options } = request;
    let info = target.info();

    let is_eligible = !caller.is_client
        && target.subresource == Some(Subresource::Status)
        && matches!((info.group, info.plural), ("", "pods") | ("apps", "replicasets" | "deployments"))
        && !ctx.admission.may_read_any_field(ctx.view, target);
    if !is_eligible {
        return None;
    }

    let current = ctx.view.get(&target.key())?;
    let stored = Body::plain(current.json());
    let (old, omitted) = abridge(target, &stored)?;

    let Some(new) = change(&old) else { return Some(Plan::Unchanged(current.clone())) };
    if ["metadata", "spec"].iter().any(|path| new.at(path) != old.at(path)) {
        return None;
    }

    let new = decode(target, new, options).ok()?;
    match plan_update(ctx, request, current, &old, new, Ownership::Changes).ok()? {
        Plan::Write(mut planned) if !planned.removes && planned.ops.len() == 1 => {
            planned.draft.body = omitted.restore(&planned.draft.body)?;
            planned.ops = vec![planned.draft.put()];
            Some(Plan::Write(planned))
        }
        Plan::Write(_) => None,
        unchanged @ Plan::Unchanged(_) => Some(unchanged),
    }
}

#[cfg(test)]
mod tests;
