//! Field managers: maintains `metadata.managedFields` on every write.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/fieldmanager.go`.

use super::context::WriteContext;
use super::convert::convert;
use super::decode::with_unset_fields;
use super::{Caller, Target, WriteOptions};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::{Strategy, Subresource};
use raftsman_resources::managed_fields::{self, ApplyOptions, Conflict, Operation, Versions};
use raftsman_resources::registry::Kinds;
use serde_json::{Value, json};

/// The same as upstream's.
const MAX_NAME_BYTES: usize = 128;

/// Validates a request's `fieldManager`. `kind` is the kind of its options, for the error.
///
/// # Errors
///
/// 422 if the name is too long or not printable.
pub(crate) fn validate_manager_name(name: &str, kind: &str) -> Result<(), Status> {
    let mut causes = Vec::new();
    if name.len() > MAX_NAME_BYTES {
        causes.push(Cause::too_long("fieldManager", MAX_NAME_BYTES));
    }
    if !name.chars().all(is_printable) {
        causes.push(Cause::invalid("fieldManager", name, "should only contain printable characters"));
    }
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid("meta.k8s.io", kind, "", causes)) }
}

/// Whether a character is printable. The only whitespace allowed is the space.
pub(crate) fn is_printable(c: char) -> bool {
    c == ' ' || !c.is_control() && !c.is_whitespace()
}

/// How a write acquires field ownership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ownership {
    /// The write owns the fields that it changes.
    Changes,
    /// Server-side apply, which has already recorded ownership.
    Applied,
}

/// The manager of a write.
pub(super) fn manager<'a>(caller: &'a Caller, options: &'a WriteOptions) -> &'a str {
    options.manager.as_deref().unwrap_or(&caller.manager)
}

fn subresource_name(subresource: Option<Subresource>) -> &'static str {
    subresource.map_or("", Subresource::path)
}

/// Records that `manager` changed `old` into `object`, as the client sent it. Fields that the server sets or allocates
/// afterwards have no manager.
pub(super) fn record(object: &mut Value, old: Option<&Value>, target: &Target, manager: &str, now: &str) {
    managed_fields::update(&*target.kind, object, old, manager, subresource_name(target.subresource), now);
}

impl Versions for WriteContext<'_> {
    type Error = PlanError;

    fn kinds(&self) -> &Kinds {
        self.kinds
    }

    fn call_webhook(&self, object: Value, to: &dyn Strategy) -> Result<Value, PlanError> {
        convert(self, to, object, &to.info().api_version())
    }
}

/// Like [`record`], for an object that may have managers in versions that only a webhook can convert to.
///
/// # Errors
///
/// The webhook must be called first. As upstream, its failure does not fail the update.
pub(super) fn record_update(
    ctx: &WriteContext<'_>,
    object: &mut Value,
    old: &Value,
    target: &Target,
    manager: &str,
) -> Result<(), PlanError> {
    let now = &ctx.request_time.now;
    let subresource = subresource_name(target.subresource);

    match managed_fields::update_with(ctx, &*target.kind, object, Some(old), manager, subresource, now) {
        Err(PlanError::Rejected(_)) => {
            record(object, Some(old), target, manager, now);
            Ok(())
        }
        recorded => recorded,
    }
}

/// Validates an apply configuration and returns its manager.
///
/// # Errors
///
/// 422 without a manager, 400 for another kind or if it sets `managedFields`, 500 as upstream for fields that are not
/// in the schema.
pub(super) fn validate_apply<'a>(
    target: &Target,
    config: &Value,
    options: &'a WriteOptions,
) -> Result<&'a str, Status> {
    let Some(manager) = options.manager.as_deref().filter(|manager| !manager.is_empty()) else {
        let cause = Cause::required("fieldManager", "is required for apply patch");
        return Err(Status::invalid("meta.k8s.io", "PatchOptions", "", vec![cause]));
    };

    let info = target.info();
    let format_gvk = |version: &str, kind: &str| {
        let slash = if version.contains('/') { "" } else { "/" };
        format!("{slash}{version}, Kind={kind}")
    };
    if config.text("apiVersion") != info.api_version() || config.text("kind") != info.kind {
        let actual_gvk = format_gvk(config.text("apiVersion"), config.text("kind"));
        return Err(Status::bad_request(format!("invalid object type: {actual_gvk}")));
    }
    if config.has("metadata.managedFields") {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }

    let errors = managed_fields::validate_config(&*target.kind, config);
    if errors.is_empty() {
        return Ok(manager);
    }

    let listed = match errors.as_slice() {
        [error] => error.clone(),
        errors => format!("errors:\n  {}", errors.join("\n  ")),
    };
    let namespace = config.text("metadata.namespace");
    let name = config.text("metadata.name");
    let kind = format_gvk(&info.api_version(), info.kind);
    let message = format!("failed to create typed patch object ({namespace}/{name}; {kind}): {listed}");
    Err(Status::new(500, "", message))
}

/// Merges an apply configuration into `live` and records ownership. The result is not yet decoded.
///
/// # Errors
///
/// 409 with all conflicts. A conversion webhook must be called first, or has failed.
pub(super) fn apply(
    ctx: &WriteContext<'_>,
    target: &Target,
    live: Option<&Value>,
    config: &Value,
    manager: &str,
    options: &WriteOptions,
) -> Result<Value, PlanError> {
    let now = &ctx.request_time.now;
    let apply_options =
        ApplyOptions { manager, subresource: subresource_name(target.subresource), force: options.force, now };
    let live = live.map(|live| with_unset_fields(target, live));

    let applied = managed_fields::apply_with(ctx, &*target.kind, live.as_ref(), config, &apply_options)?;
    Ok(applied.map_err(|conflicts| conflict_error(&conflicts))?)
}

fn describe_owner(conflict: &Conflict) -> String {
    let mut text = format!("{:?}", conflict.manager);
    if !conflict.subresource.is_empty() {
        text += &format!(" with subresource {:?}", conflict.subresource);
    }
    if conflict.operation == Operation::Update {
        text += &format!(" using {}", conflict.api_version);
    }
    text
}

fn conflict_error(conflicts: &[Conflict]) -> Status {
    let fields: Vec<(&Conflict, &String)> =
        conflicts.iter().flat_map(|conflict| conflict.fields.iter().map(move |field| (conflict, field))).collect();
    let listed = match fields.as_slice() {
        [(conflict, field)] => format!("1 conflict: conflict with {}: {field}", describe_owner(conflict)),
        _ => {
            let describe = |conflict: &Conflict| {
                format!("conflicts with {}:\n- {}", describe_owner(conflict), conflict.fields.join("\n- "))
            };
            format!("{} conflicts: {}", fields.len(), conflicts.iter().map(describe).collect::<Vec<_>>().join("\n"))
        }
    };

    let cause = |(conflict, field): &(&Conflict, &String)| {
        json!({
            "reason": "FieldManagerConflict", "message": format!("conflict with {}", describe_owner(conflict)), "field": field,
        })
    };
    let causes: Vec<Value> = fields.iter().map(cause).collect();

    Status {
        details: Some(json!({ "causes": causes })),
        ..Status::new(409, "Conflict", format!("Apply failed with {listed}"))
    }
}
