//! Plans the change of a stored object. Replace, modify, patch and apply differ only in how they compute the new object.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/registry/rest/update.go` and
//! `staging/src/k8s.io/apiserver/pkg/registry/generic/registry/store.go`.

use super::context::WriteContext;
use super::convert::to_storage_version;
use super::decode::{drop_duplicate_owners, prune_applied};
use super::encode::draft;
use super::managers::{self, Ownership};
use super::migration::StoredDefaults;
use super::plan::{Change, Effects, Plan};
use super::request::WriteRequest;
use super::{Preconditions, Target, deletion};
use crate::admission::Operation;
use crate::allocator;
use crate::webhook_client::PlanError;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::ChangeCauses;
use raftsman_resources::kind::Subresource;
use raftsman_resources::kinds::template;
use raftsman_resources::{managed_fields, meta_validation, unset_fields};
use raftsman_state::{Compare, Object};
use serde_json::Value;
use std::collections::HashSet;
use std::sync::Arc;

/// Upstream's message for a `resourceVersion` conflict.
const OPTIMISTIC_LOCK_ERROR: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// Plans the change of the stored object `current` to `object`. `old` is `current`, decoded in the request's version.
pub(super) fn plan_update(
    ctx: &WriteContext<'_>,
    request: WriteRequest<'_>,
    current: &Arc<Object>,
    old: &Value,
    mut object: Value,
    ownership: Ownership,
) -> Result<Plan, PlanError> {
    let WriteRequest { caller, target, options } = request;
    let view = ctx.view;
    let requester = request.requester();

    check_sent_identity(target, &object, current)?;
    set(&mut object, "metadata.resourceVersion", current.revision.to_string());

    drop_duplicate_owners(&mut object, options);
    let stored_defaults = StoredDefaults::of(view, request, &object, old);
    if let Some(defaults) = &stored_defaults {
        defaults.keep(&mut object);
    }
    target.kind.default(&mut object);
    // `old` has the zero values too, so omitting them is not a change.
    unset_fields::add_zero_values_as_sent(target.kind.schema(), &mut object);
    if ownership == Ownership::Changes {
        managers::record_update(ctx, &mut object, old, target, managers::manager(caller, options))?;
    }

    ctx.admission.mutate(ctx, requester, Operation::Update, target, &mut object, Some(old))?;
    // Again, because the spec may equal the stored one only with what a webhook adds.
    if let Some(defaults) = &stored_defaults {
        defaults.keep(&mut object);
    }
    drop_duplicate_owners(&mut object, options);
    // Again, because a webhook may have replaced parts of the object.
    unset_fields::add_zero_values(target.kind.schema(), &mut object);

    let subresource = changed_subresource(target);
    target.kind.prepare_update(&mut object, old, subresource);
    target.kind.set_update_times(&mut object, old, ctx.request_time);
    let main = Target { subresource: None, ..target.clone() };
    let reserved = allocator::allocate(view, ctx.config, &main, Some(old), &mut object, ctx.request_time)?;

    validate_change(request, &object, old)?;
    if ownership == Ownership::Applied {
        object = prune_applied(target, object)?;
    }

    let is_unchanged = managed_fields::is_unchanged(&object, old);
    // Admission also runs for no-op updates, so that the client learns whether the write is allowed.
    let mut effects = ctx.admission.validate(ctx, requester, Operation::Update, target, &mut object, Some(old))?;
    if caller.is_client || target.subresource != Some(Subresource::Scale) {
        let warnings = target.kind.update_warnings(&object, old, subresource);
        warnings.into_iter().for_each(|warning| options.warnings.add(warning));
    }

    if is_unchanged {
        return Ok(Plan::Unchanged(current.clone()));
    }

    if !deletion::is_finished(target, &object) {
        effects.extend(reserved);
    }
    let object = to_storage_version(ctx, target, object)?;

    Ok(plan_put(ctx, target, current, old, object, effects)?)
}

/// The subresource whose rules apply. Scaling changes the main resource's spec.
fn changed_subresource(target: &Target) -> Option<Subresource> {
    target.subresource.filter(|subresource| *subresource != Subresource::Scale)
}

/// Treats the UID and `resourceVersion` of the sent object as preconditions.
fn check_sent_identity(target: &Target, object: &Value, current: &Object) -> Result<(), Status> {
    let uid = Some(object.text("metadata.uid")).filter(|uid| !uid.is_empty()).map(str::to_owned);
    let resource_version = expected_revision(object)?;

    if resource_version.is_none() && !target.kind.unconditional_update() {
        let info = target.info();
        let cause = Cause::invalid("metadata.resourceVersion", 0, "must be specified for an update");
        return Err(Status::invalid(info.group, info.plural, &target.name, vec![cause]));
    }

    check_preconditions(&Preconditions { uid, resource_version }, current, target)
}

/// Validates the new object, and its difference from the old one.
fn validate_change(request: WriteRequest<'_>, object: &Value, old: &Value) -> Result<(), Status> {
    let WriteRequest { caller, target, .. } = request;
    let info = target.info();
    let subresource = changed_subresource(target);

    let ChangeCauses { object: object_errors, update: mut update_errors } =
        target.kind.validate_change(object, old, subresource);
    let mut causes = meta_validation::validate(object, info);
    causes.extend(object_errors);
    if !causes.is_empty() {
        // Ratcheting: an object stored before a rule became stricter must still be able to change its other fields and be
        // deleted.
        let mut existing = meta_validation::validate(old, info);
        existing.extend(target.kind.tolerated_causes(old));
        let existing: HashSet<_> = existing.iter().map(|cause| (&cause.field, &cause.message)).collect();

        let tolerated = causes.extract_if(.., |cause| existing.contains(&(&cause.field, &cause.message)));
        let tolerated: Vec<Cause> = tolerated.collect();
        warn_of_invalid_template(request, object, old, &tolerated);
    }

    if !update_errors.is_empty() {
        // A default introduced after the object was stored does not count as a change.
        let mut old = old.clone();
        target.kind.default(&mut old);
        update_errors = target.kind.validate_update(object, &old, subresource);
    }
    causes.extend(update_errors);
    if caller.is_client {
        causes.extend(target.kind.validate_client_update(object, old, subresource));
    }

    if causes.is_empty() { Ok(()) } else { Err(Status::invalid(info.group, info.kind, &target.name, causes)) }
}

/// An update may keep the errors of a stored template, but what a controller creates from it is validated in full. Without a
/// warning, the author of a rollout or of a scale-up would learn that only from Events.
fn warn_of_invalid_template(request: WriteRequest<'_>, object: &Value, old: &Value, tolerated: &[Cause]) {
    let Some(path) = template::path(request.target.info()) else { return };
    if meta::generation(object) == meta::generation(old) {
        return;
    }

    for Cause { field, message, .. } in tolerated.iter().filter(|cause| cause.field.starts_with(path)) {
        request.options.warnings.add(format!("{field}: {message}; correct this, or new pods may be rejected"));
    }
}

/// Plans the transaction that stores a changed object. A terminating object without finalizers or a grace period is
/// removed instead.
pub(super) fn plan_put(
    ctx: &WriteContext<'_>,
    target: &Target,
    current: &Arc<Object>,
    old: &Value,
    object: Value,
    effects: Effects,
) -> Result<Plan, Status> {
    let removes = deletion::is_finished(target, &object);
    let draft = draft(target, object)?;

    let mut compares = vec![Compare::Revision(draft.key.clone(), current.revision)];
    compares.extend(effects.compares);
    let mut ops = if removes { deletion::removal_ops(ctx.view, target, old) } else { vec![draft.put()] };
    ops.extend(effects.ops);

    Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes, previous_revision: current.revision })))
}

/// The revision that the writer expects. `None`, also for `"0"`, means an unconditional update.
///
/// # Errors
///
/// 400 if it is not a number.
pub(super) fn expected_revision(object: &Value) -> Result<Option<String>, Status> {
    match object.text("metadata.resourceVersion") {
        "" => Ok(None),
        text => match text.parse::<u64>() {
            Ok(0) => Ok(None),
            Ok(revision) => Ok(Some(revision.to_string())),
            Err(_) => Err(Status::bad_request(format!(
                "metadata.resourceVersion: {text:?} is not a valid revision: it must be a number"
            ))),
        },
    }
}

/// Checks a request's preconditions against the object.
///
/// # Errors
///
/// 409, with upstream's message.
pub(super) fn check_preconditions(
    preconditions: &Preconditions,
    current: &Object,
    target: &Target,
) -> Result<(), Status> {
    let info = target.info();
    let conflict = |message: &str| Err(Status::conflict(info.group, info.plural, &target.name, message));

    if let Some(uid) = &preconditions.uid
        && **uid != *current.meta.uid
    {
        return conflict(&format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            current.meta.uid
        ));
    }

    match &preconditions.resource_version {
        Some(version) if *version != current.revision.to_string() => conflict(OPTIMISTIC_LOCK_ERROR),
        _ => Ok(()),
    }
}
