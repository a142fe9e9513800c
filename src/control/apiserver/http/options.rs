//! Parses and validates the options of requests: `CreateOptions`, `DeleteOptions`, `ListOptions` and the like.

use super::handler::RequestContext;
use super::params::Params;
use super::request_body;
use crate::write::{DeleteOptions, FieldValidation, Preconditions, Propagation, WriteOptions, validate_manager_name};
use http::Method;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

const VERSION_MATCH: &str = "resourceVersionMatch";

/// Fails with 422 if there are causes.
fn check(kind: &str, causes: Vec<Cause>) -> Result<(), Status> {
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("meta.k8s.io", kind, "", causes)) }
}

/// Whether a PATCH is a server-side apply.
pub(super) fn is_apply(ctx: &RequestContext) -> bool {
    let content_type = request_body::content_type(&ctx.headers);
    matches!(content_type.as_str(), "application/apply-patch+yaml" | "application/apply-patch+cbor")
}

/// A misspelled or empty `dryRun` must not write.
fn validate_dry_run(values: &[String]) -> Option<Cause> {
    let unsupported = values.iter().find(|value| *value != "All")?;
    Some(Cause::not_supported("dryRun", unsupported, &["All"]))
}

/// The options of a create, update or patch.
///
/// # Errors
/// 400 for a malformed parameter, 422 for invalid options.
pub(super) fn write_options(ctx: &RequestContext) -> Result<WriteOptions, Status> {
    let kind = match ctx.method {
        Method::PATCH => "PatchOptions",
        Method::PUT => "UpdateOptions",
        _ => "CreateOptions",
    };
    let manager = ctx.params.text("fieldManager");
    validate_manager_name(manager, kind)?;

    let mut causes = Vec::new();
    let mut force = false;
    if ctx.method == Method::PATCH && is_apply(ctx) {
        force = ctx.params.flag("force")? == Some(true);
        causes.extend(manager.is_empty().then(|| Cause::required("fieldManager", "is required for apply patch")));
    } else if ctx.method == Method::PATCH && ctx.params.has("force") {
        causes.push(Cause::forbidden("force", "may not be specified for non-apply patch"));
    }

    let dry_run = ctx.params.all("dryRun");
    causes.extend(validate_dry_run(&dry_run));

    let validation = FieldValidation::parse(ctx.params.text("fieldValidation"));
    causes.extend(validation.clone().err());
    check(kind, causes)?;

    Ok(WriteOptions {
        dry_run: !dry_run.is_empty(),
        validation: validation.unwrap_or_default(),
        manager: (!manager.is_empty()).then(|| manager.to_owned()),
        force,
        ..WriteOptions::default()
    })
}

/// The options of a delete: those in its body or, without a body, those in its query.
///
/// # Errors
/// 400 or 415 for malformed options, 422 for invalid ones.
pub(super) fn delete_options(ctx: &RequestContext, body: &[u8]) -> Result<DeleteOptions, Status> {
    let json = if body.iter().all(u8::is_ascii_whitespace) {
        delete_options_in_query(&ctx.params)?
    } else {
        request_body::object(&ctx.headers, body, &mut WriteOptions::default())?
    };

    let mut options = parse_delete_options(&ctx.params, &json)?;

    // Beside a body, upstream ignores the query, and deletes dependents that the client wants to keep.
    if options.orphan_dependents != Some(true) && asks_to_orphan(&ctx.params)? {
        options.orphan_dependents = None;
        options.propagation = Some(Propagation::Orphan);
    }

    Ok(options)
}

fn asks_to_orphan(params: &Params) -> Result<bool, Status> {
    Ok(params.text("propagationPolicy") == "Orphan" || params.flag("orphanDependents")? == Some(true))
}

fn delete_options_in_query(params: &Params) -> Result<Value, Status> {
    let precondition = |name| params.get(name).filter(|value| !value.is_empty());

    Ok(json!({
        "gracePeriodSeconds": params.number("gracePeriodSeconds")?,
        "orphanDependents": params.flag("orphanDependents")?,
        "propagationPolicy": params.get("propagationPolicy"),
        "preconditions": { "uid": precondition("uid"), "resourceVersion": precondition("resourceVersion") },
    }))
}

/// Parses a `DeleteOptions` object. The query's `dryRun` always counts; beside a body, upstream ignores it and deletes.
///
/// # Errors
/// 400 for malformed options, 422 for invalid ones.
pub(super) fn parse_delete_options(params: &Params, json: &Value) -> Result<DeleteOptions, Status> {
    check_delete_types(json)?;

    let mut causes = Vec::new();
    let orphan_dependents = json.at("orphanDependents").as_bool();
    let policy = json.at("propagationPolicy").as_str();
    if let (Some(policy), Some(_)) = (policy, orphan_dependents) {
        let message = "orphanDependents and deletionPropagation cannot be both set";
        causes.push(Cause::invalid("propagationPolicy", policy, message));
    }

    let propagation = policy.map(parse_propagation).transpose();
    causes.extend(propagation.clone().err());

    let mut dry_run = params.all("dryRun");
    dry_run.extend(json.list("dryRun").iter().map(|value| value.as_str().unwrap_or_default().to_owned()));
    causes.extend(validate_dry_run(&dry_run));
    check("DeleteOptions", causes)?;

    // An empty precondition matches no object.
    let precondition = |name| json.at("preconditions").at(name).as_str().map(str::to_owned);

    Ok(DeleteOptions {
        dry_run: !dry_run.is_empty(),
        grace: json.int("gracePeriodSeconds"),
        propagation: propagation.unwrap_or_default(),
        orphan_dependents,
        preconditions: Preconditions { uid: precondition("uid"), resource_version: precondition("resourceVersion") },
        ..DeleteOptions::default()
    })
}

fn parse_propagation(policy: &str) -> Result<Propagation, Cause> {
    match policy {
        "Background" => Ok(Propagation::Background),
        "Foreground" => Ok(Propagation::Foreground),
        "Orphan" => Ok(Propagation::Orphan),
        other => Err(Cause::not_supported("propagationPolicy", other, &["Background", "Foreground", "Orphan"])),
    }
}

fn check_delete_types(json: &Value) -> Result<(), Status> {
    if !json.is_object() && !json.is_null() {
        return Err(Status::bad_request("the body must be DeleteOptions as a JSON object"));
    }
    if !matches!(json.text("kind"), "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("the body must be DeleteOptions, not a {}", json.text("kind"))));
    }

    let at = |field: &str| json.at(field);
    let has_only_strings = json.list("dryRun").iter().all(|value| value.is_string() || value.is_null());

    for (field, has_type, expected) in [
        ("gracePeriodSeconds", at("gracePeriodSeconds").is_i64(), "an integer"),
        ("preconditions", at("preconditions").is_object(), "an object"),
        ("preconditions.uid", at("preconditions.uid").is_string(), "a string"),
        ("preconditions.resourceVersion", at("preconditions.resourceVersion").is_string(), "a string"),
        ("orphanDependents", at("orphanDependents").is_boolean(), "a boolean"),
        ("propagationPolicy", at("propagationPolicy").is_string(), "a string"),
        ("dryRun", at("dryRun").is_array() && has_only_strings, "a list of strings"),
    ] {
        if !has_type && !at(field).is_null() {
            return Err(Status::bad_request(format!("DeleteOptions: {field} must be {expected}, not {}", at(field))));
        }
    }
    Ok(())
}

/// Validates the parameters of a list or a `deletecollection`.
///
/// # Errors
/// 400 for a malformed parameter, 422 for an invalid combination.
pub(super) fn validate_list(params: &Params) -> Result<(), Status> {
    let mut causes = validate_list_or_watch(params, &["Exact", "NotOlderThan"])?;

    let conflict = match (params.text(VERSION_MATCH), params.text("resourceVersion")) {
        ("", _) => None,
        (_, "") => Some("resourceVersionMatch is forbidden unless resourceVersion is provided"),
        ("Exact", "0") => Some("resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""),
        _ => None,
    };
    causes.extend(conflict.map(|message| Cause::forbidden(VERSION_MATCH, message)));

    if params.has("sendInitialEvents") {
        causes.push(Cause::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
    }
    check("ListOptions", causes)
}

/// Validates the parameters of a watch.
///
/// # Errors
/// As [`validate_list`].
pub(super) fn validate_watch(params: &Params) -> Result<(), Status> {
    let mut causes = validate_list_or_watch(params, &["NotOlderThan"])?;

    let sends_initial_events = matches!(params.text("resourceVersion"), "" | "0");
    let conflict = match (params.has("sendInitialEvents"), params.text(VERSION_MATCH)) {
        (false, "") if sends_initial_events && !params.text("continue").is_empty() => {
            Some("a watch without a resourceVersion implies NotOlderThan, which is forbidden when continue is provided")
        }
        (true, "NotOlderThan") | (false, "") => None,
        (true, _) => Some("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"),
        (false, _) => Some("resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"),
    };
    causes.extend(conflict.map(|message| Cause::forbidden(VERSION_MATCH, message)));

    check("ListOptions", causes)
}

fn validate_list_or_watch(params: &Params, supported_matches: &[&str]) -> Result<Vec<Cause>, Status> {
    params.number("limit")?;
    params.number("timeoutSeconds")?;

    let mut causes = Vec::new();
    let version_match = params.text(VERSION_MATCH);
    if version_match.is_empty() {
        return Ok(causes);
    }

    if !params.text("continue").is_empty() {
        causes.push(Cause::forbidden(VERSION_MATCH, "resourceVersionMatch is forbidden when continue is provided"));
    }
    if !supported_matches.contains(&version_match) {
        causes.push(Cause::not_supported(VERSION_MATCH, version_match, supported_matches));
    }
    Ok(causes)
}
