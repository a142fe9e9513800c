//! Decodes a client's JSON into an object of its kind. Wrong types are rejected; unknown fields are handled according
//! to `fieldValidation`.

use super::{FieldValidation, Target, WriteOptions};
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, at_mut, copy, set};
use raftsman_resources::kind::{Decoded, Schema};
use serde::de::Error as _;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Decodes the JSON of an object of the target's kind.
///
/// # Errors
/// 400 for another kind or version than the path's, for wrong types, and for unknown or duplicate fields when the
/// request is strict.
pub(super) fn decode(target: &Target, json: Value, options: &WriteOptions) -> Result<Value, Status> {
    let info = target.info();
    if !json.is_object() {
        return Err(Status::bad_request(format!("the body must be a {} as a JSON object", info.kind)));
    }

    let kind = json.text("kind");
    let version = json.text("apiVersion");
    if !version.is_empty() && version != info.api_version() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version ({})",
            info.api_version()
        )));
    }
    if !kind.is_empty() && kind != info.kind {
        return Err(Status::bad_request(format!(
            "the kind in the data ({kind}) does not match the expected kind ({})",
            info.kind
        )));
    }

    decode_fields(target, json, options).map_err(|message| {
        let kind = info.kind;
        let version = info.version;
        Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {message}"))
    })
}

/// Decodes the result of an apply. As upstream, a custom resource is validated as it was applied, so a null that its schema
/// does not allow is an error. [`prune_applied`] completes the decoding afterwards.
///
/// # Errors
///
/// Those of [`decode`].
pub(super) fn decode_applied(target: &Target, mut object: Value, options: &WriteOptions) -> Result<Value, Status> {
    if let Schema::BuiltIn(_) = target.kind.schema() {
        return decode(target, object, options);
    }

    let decoded = decode(target, json!({ "metadata": object.at("metadata") }), options)?;
    copy(&mut object, &decoded, "metadata");

    Ok(object)
}

/// Removes from an applied custom resource what its schema does not keep.
///
/// # Errors
///
/// 422 if the metadata of an embedded resource is malformed.
pub(super) fn prune_applied(target: &Target, object: Value) -> Result<Value, Status> {
    if let Schema::BuiltIn(_) = target.kind.schema() {
        return Ok(object);
    }

    let info = target.info();
    let decoded = target.kind.decode(object);
    decoded.map(|decoded| decoded.object).map_err(|causes| Status::invalid(info.group, info.kind, &target.name, causes))
}

/// Removes repeated owner references, with a warning.
pub(super) fn drop_duplicate_owners(object: &mut Value, options: &WriteOptions) {
    let Some(Value::Array(owners)) = at_mut(object, "metadata.ownerReferences") else { return };
    if owners.len() < 2 {
        return;
    }

    let mut seen = HashSet::new();
    let mut repeated_uids = Vec::new();
    owners.retain(|owner| {
        let is_new = seen.insert(owner.clone());
        if !is_new {
            repeated_uids.push(owner.text("uid").to_owned());
        }
        is_new
    });

    if !repeated_uids.is_empty() {
        let uids = repeated_uids.join(", ");
        options
            .warnings
            .add(format!(".metadata.ownerReferences contains duplicate entries, which were removed: {uids}"));
    }
}

/// Decodes the result of a patch.
///
/// # Errors
///
/// 422 on the field `patch`, where [`decode`] would fail.
pub(super) fn decode_patched(
    target: &Target,
    json: Value,
    patch: &Value,
    options: &WriteOptions,
) -> Result<Value, Status> {
    let invalid = |message| Status::invalid("", "", "", vec![Cause::invalid("patch", patch.to_string(), message)]);
    decode_fields(target, json, options).map_err(invalid)
}

fn decode_fields(target: &Target, json: Value, options: &WriteOptions) -> Result<Value, String> {
    // An empty list resets `managedFields`, but decoding drops all empty lists.
    let resets_managed_fields = json.at("metadata.managedFields").as_array().is_some_and(Vec::is_empty);
    let mut object = apply_field_validation(target.kind.decode(json), options)?;
    if resets_managed_fields {
        set(&mut object, "metadata.managedFields", json!([{}]));
    }
    Ok(object)
}

/// Applies the request's `fieldValidation` to the result of decoding.
///
/// # Errors
/// The wrong types, or the unknown and duplicate fields of a strict request.
pub(super) fn apply_field_validation(
    decoded: Result<Decoded, Vec<Cause>>,
    options: &WriteOptions,
) -> Result<Value, String> {
    let decoded = decoded.map_err(|causes| {
        let listed: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        listed.join(", ")
    })?;

    let unknown = decoded.unknown.iter().map(ToString::to_string);
    let problems: Vec<String> = unknown.chain(options.duplicates.iter().cloned()).collect();
    if options.validation == FieldValidation::Strict && !problems.is_empty() {
        return Err(format!("strict decoding error: {}", problems.join(", ")));
    }
    if options.validation == FieldValidation::Warn {
        problems.into_iter().for_each(|problem| options.warnings.add(problem));
    }

    Ok(decoded.object)
}

/// Checks that a patched object still has a name.
///
/// # Errors
///
/// 400, with upstream's message.
pub(super) fn require_name(target: &Target, object: Value) -> Result<Value, Status> {
    if object.text("metadata.name").is_empty() {
        let name = &target.name;
        return Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )));
    }
    Ok(object)
}

/// Normalizes the stored object as a client's would be decoded now, so that an object stored in an older form does not
/// count as changed when it is sent back.
///
/// # Errors
///
/// 500 if the stored object is not valid JSON.
pub(super) fn canonical(target: &Target, object: &raftsman_state::Object) -> Result<Value, Status> {
    let mut object = match target.kind.decode(served_json(target, object)?) {
        Ok(decoded) => decoded.object,
        Err(_) => served_json(target, object)?,
    };
    raftsman_resources::unset_fields::add_zero_values(target.kind.schema(), &mut object);
    Ok(object)
}

/// Restores the nulls that [`canonical`] omits. JSON patches and applied atomic values are compared with what clients see.
pub(super) fn with_unset_fields(target: &Target, object: &Value) -> Value {
    let mut served = object.clone();
    raftsman_resources::unset_fields::add_unset_fields(target.kind.schema(), &mut served);
    served
}

/// Returns the stored object as the target's kind serves it.
///
/// # Errors
///
/// 500 if the stored object is not valid JSON.
pub(crate) fn served_json(target: &Target, object: &raftsman_state::Object) -> Result<Value, Status> {
    target.kind.convert_stored(&object.json(), object.revision).map_or_else(|| stored_json(object), Ok)
}

/// Parses the stored object.
///
/// # Errors
///
/// 500 if it is not valid JSON.
pub(crate) fn stored_json(object: &raftsman_state::Object) -> Result<Value, Status> {
    // One check of the whole text is cheaper than one for each string.
    let json = object.json();
    let parsed = std::str::from_utf8(&json).map_err(serde_json::Error::custom).and_then(serde_json::from_str::<Value>);
    parsed.map_err(|error| Status::internal(format!("the stored object {} is not valid JSON: {error}", object.key)))
}
