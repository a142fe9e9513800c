//! From a client's JSON to an object of the kind: wrong types refused, unknown fields as the request wishes.

use super::{FieldValidation, Target, WriteOptions};
use raftsman_api::kind::Decoded;
use raftsman_api::schema;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::{At, set};
use serde_json::{Value, json};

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
    let (kind, version) = (json.text("kind"), json.text("apiVersion"));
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
    read(target, json, options).map_err(|why| {
        let (kind, version) = (info.kind, info.version);
        Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}"))
    })
}

/// Decodes what a patch has made of an object.
///
/// # Errors
/// 422 for the patch, for what [`decode`] refuses.
pub(super) fn decode_patched(
    target: &Target,
    json: Value,
    patch: &Value,
    options: &WriteOptions,
) -> Result<Value, Status> {
    let refused = |why| Status::invalid("", "", "", vec![Cause::invalid("patch", patch.to_string(), why)]);
    read(target, json, options).map_err(refused)
}

fn read(target: &Target, json: Value, options: &WriteOptions) -> Result<Value, String> {
    // An empty list ends the account of managers. Decoding drops it, as it drops all empty lists.
    let ends_account = json.at("metadata.managedFields").as_array().is_some_and(Vec::is_empty);
    let mut object = accept(target.kind.decode(json), options)?;
    if ends_account {
        set(&mut object, "metadata.managedFields", json!([{}]));
    }
    Ok(object)
}

/// Applies the request's `fieldValidation` to the result of decoding.
///
/// # Errors
/// The wrong types, or the unknown and duplicate fields of a strict request.
pub(super) fn accept(decoded: Result<Decoded, Vec<Cause>>, options: &WriteOptions) -> Result<Value, String> {
    let decoded = decoded.map_err(|causes| {
        let listed: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        listed.join(", ")
    })?;
    let unknown = decoded.unknown.iter().map(ToString::to_string);
    let complaints: Vec<String> = unknown.chain(options.duplicates.iter().cloned()).collect();
    if options.validation == FieldValidation::Strict && !complaints.is_empty() {
        return Err(format!("strict decoding error: {}", complaints.join(", ")));
    }
    if options.validation == FieldValidation::Warn {
        complaints.into_iter().for_each(|complaint| options.warnings.add(complaint));
    }
    Ok(decoded.object)
}

/// What a patch has made of an object still says its name.
///
/// # Errors
/// 400 in upstream's words.
pub(super) fn named(target: &Target, object: Value) -> Result<Value, Status> {
    if object.text("metadata.name").is_empty() {
        let name = &target.name;
        return Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )));
    }
    Ok(object)
}

/// The stored object as a client's would be decoded today: what an earlier version stored in another form is no change when
/// it comes back.
///
/// # Errors
/// 500: the store holds what is no JSON.
pub(super) fn canonical(target: &Target, object: &raftsman_state::Object) -> Result<Value, Status> {
    let mut object = match target.kind.decode(shown(target, object)?) {
        Ok(decoded) => decoded.object,
        Err(_) => shown(target, object)?,
    };
    schema::add_zero_values(target.kind.schema(), &mut object);
    Ok(object)
}

/// The stored object as the target's kind shows it.
///
/// # Errors
/// 500: the store holds what is no JSON.
pub(crate) fn shown(target: &Target, object: &raftsman_state::Object) -> Result<Value, Status> {
    target.kind.shown(&object.json, object.revision).map_or_else(|| stored(object), Ok)
}

/// The stored object as JSON.
///
/// # Errors
/// 500: the store holds what is no JSON.
pub(crate) fn stored(object: &raftsman_state::Object) -> Result<Value, Status> {
    serde_json::from_slice(&object.json)
        .map_err(|error| Status::internal(format!("the stored {} is no JSON: {error}", object.key)))
}
