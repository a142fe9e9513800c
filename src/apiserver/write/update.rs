//! The update verb: replacing an object, and read-modify-write with retries.

use super::context::WriteContext;
use super::convert::{to_request_version, to_storage_version};
use super::create::with_path_identity;
use super::decode::{decode, drop_duplicate_owners, prune_applied};
use super::encode::draft;
use super::managers::{self, Ownership};
use super::plan::{Change, Effects, Plan};
use super::pod_compatibility::{SpecDefaults, waive_new_rules};
use super::{Api, Caller, Preconditions, Target, WriteOptions, deletion, scale};
use crate::admission::{Operation, Requester};
use crate::allocator;
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, set};
use raftsman_registry::kind::Subresource;
use raftsman_registry::{managed_fields, meta_validation};
use raftsman_state::{Compare, Object, View};
use serde_json::Value;
use std::collections::HashSet;
use std::sync::Arc;

/// Upstream's message for a `resourceVersion` conflict.
pub(super) const OPTIMISTIC_LOCK_ERROR: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

impl Api {
    /// Replaces an object or a subresource. If `metadata.resourceVersion` is set, it must be current; otherwise the
    /// last writer wins.
    ///
    /// # Errors
    ///
    /// 400, 403, 404, 409 `Conflict`, 422, and store errors.
    pub async fn update(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        self.replace(caller, target, json, options).await.map(|(object, _)| object)
    }

    /// Like [`Api::update`], but creates a missing object if its kind allows that. Returns the object and whether it
    /// was created.
    ///
    /// # Errors
    ///
    /// 400, 403, 404, 409 `Conflict`, 422, and store errors.
    pub async fn replace(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<(Arc<Object>, bool), Status> {
        let creates = target.subresource.is_none() && target.kind.creates_on_update();
        let new_uid = uuid::Uuid::new_v4().to_string();
        let mut created = false;
        let (scale, sent) = if target.subresource == Some(Subresource::Scale) {
            (scale::decode(target, json, options)?, None)
        } else {
            (Value::Null, Some(with_path_identity(target, decode(target, json, options)?)?))
        };

        let plan = |ctx: &WriteContext<'_>| {
            let lookup = self.current(ctx.view, target);
            created = creates && lookup.is_err();
            if let (true, Some(object)) = (created, &sent) {
                options.check_create_allowed()?;
                let uid = object.text("metadata.uid");
                if !uid.is_empty() {
                    // The UID refers to a deleted object, so do not create a new one in its place.
                    let info = target.info();
                    let message = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: ");
                    return Err(Status::conflict(info.group, info.plural, &target.name, &message).into());
                }

                let ownership = Ownership::Changes;
                return self.plan_create(ctx, caller, target, object, &new_uid, options, ownership);
            }

            let current = lookup?;
            let old = to_request_version(ctx, target, &current)?;
            let new = match &sent {
                Some(object) => object.clone(),
                None => scale::with_replicas(&*target.kind, &old, &scale),
            };
            self.plan_update(ctx, caller, target, &current, &old, new, options, Ownership::Changes)
        };

        let done = self.execute(caller, &target.namespace, options.dry_run, plan).await?;
        Ok((done.object, created))
    }

    /// Read-modify-write: applies `change` to the current object, and again after each conflict. `change` receives the
    /// whole object, even for a subresource, and returns the desired object or `None` for no change. The
    /// `resourceVersion` that it returns is ignored.
    ///
    /// # Errors
    ///
    /// 403, 404, 422, and store errors.
    pub async fn modify(
        &self,
        caller: &Caller,
        target: &Target,
        change: impl FnMut(&Value) -> Option<Value>,
    ) -> Result<Arc<Object>, Status> {
        self.read_modify_write(caller, target, false, change).await
    }

    /// Like [`Api::modify`] for the status subresource, but cheaper. `change` must not read `managedFields`, nor any field
    /// of the spec that field selectors cannot name: they may be missing.
    ///
    /// # Errors
    ///
    /// 403, 404, 422, and store errors.
    pub async fn modify_status(
        &self,
        caller: &Caller,
        target: &Target,
        change: impl FnMut(&Value) -> Option<Value>,
    ) -> Result<Arc<Object>, Status> {
        self.read_modify_write(caller, target, true, change).await
    }

    async fn read_modify_write(
        &self,
        caller: &Caller,
        target: &Target,
        may_abridge: bool,
        mut change: impl FnMut(&Value) -> Option<Value>,
    ) -> Result<Arc<Object>, Status> {
        let options = WriteOptions::default();
        // A no-op is planned again on a linearizable view, where the object usually has the same revision.
        let mut decoded: Option<(u64, Value)> = None;

        let plan = |ctx: &WriteContext<'_>| {
            if may_abridge && let Some(plan) = self.plan_status(ctx, caller, target, &options, &mut change) {
                return Ok(plan);
            }

            let current = self.current(ctx.view, target)?;
            let old = match decoded.take() {
                Some((revision, old)) if revision == current.revision => old,
                _ => to_request_version(ctx, target, &current)?,
            };

            let Some(mut new) = change(&old) else {
                decoded = Some((current.revision, old));
                return Ok(Plan::Unchanged(current));
            };

            set(&mut new, "metadata.resourceVersion", current.revision.to_string());
            let new = with_path_identity(target, decode(target, new, &options)?)?;
            self.plan_update(ctx, caller, target, &current, &old, new, &options, Ownership::Changes)
        };

        Ok(self.execute(caller, &target.namespace, false, plan).await?.object)
    }

    /// Returns the target object from the view, or a 404.
    pub(super) fn current(&self, view: &View, target: &Target) -> Result<Arc<Object>, Status> {
        let info = target.info();
        view.get(&target.key()).cloned().ok_or_else(|| Status::not_found(info.group, info.plural, &target.name))
    }

    #[allow(clippy::too_many_arguments, reason = "one plan for all changes: what they differ in is passed in")]
    pub(super) fn plan_update(
        &self,
        ctx: &WriteContext<'_>,
        caller: &Caller,
        target: &Target,
        current: &Arc<Object>,
        old: &Value,
        mut object: Value,
        options: &WriteOptions,
        ownership: Ownership,
    ) -> Result<Plan, PlanError> {
        let view = ctx.view;
        let request_time = ctx.request_time;
        let info = target.info();
        let requester = Requester { caller, dry_run: options.dry_run, warnings: &options.warnings };

        let uid = Some(object.text("metadata.uid")).filter(|uid| !uid.is_empty()).map(str::to_owned);
        let resource_version = expected_revision(&object)?;
        if resource_version.is_none() && !target.kind.unconditional_update() {
            let cause = Cause::invalid("metadata.resourceVersion", 0, "must be specified for an update");
            return Err(Status::invalid(info.group, info.plural, &target.name, vec![cause]).into());
        }
        check_preconditions(&Preconditions { uid, resource_version }, current, target)?;

        set(&mut object, "metadata.resourceVersion", current.revision.to_string());
        drop_duplicate_owners(&mut object, options);
        let defaults = SpecDefaults::new(view, caller, target, &object, Some(old));
        defaults.apply(&mut object);
        // `old` has the zero values too, so omitting them is not a change.
        raftsman_registry::unset_fields::add_zero_values_as_sent(target.kind.schema(), &mut object);
        if ownership == Ownership::Changes {
            managers::record(&mut object, Some(old), target, managers::manager(caller, options), &request_time.now);
        }

        self.mutate(ctx, requester, Operation::Update, target, &mut object, Some(old))?;
        defaults.apply_after_admission(&mut object);
        drop_duplicate_owners(&mut object, options);
        // Again, because a webhook may have replaced parts of the object.
        raftsman_registry::unset_fields::add_zero_values(target.kind.schema(), &mut object);

        // Scaling changes the main resource's spec.
        let subresource = target.subresource.filter(|subresource| *subresource != Subresource::Scale);
        target.kind.prepare_update(&mut object, old, subresource);
        target.kind.set_update_times(&mut object, old, request_time);
        let main = Target { subresource: None, ..target.clone() };
        let reserved = allocator::allocate(view, &self.config, &main, Some(old), &mut object, request_time)?;

        let (object_errors, mut update_errors) = target.kind.validate_change(&object, old, subresource);
        let mut causes = meta_validation::validate(&object, info);
        causes.extend(object_errors);
        if !causes.is_empty() {
            // Ratcheting: an object stored before a rule became stricter must still be able to update its status and be
            // deleted.
            let mut existing = meta_validation::validate(old, info);
            existing.extend(target.kind.tolerated_causes(old));
            let existing: HashSet<_> = existing.iter().map(|cause| (&cause.field, &cause.message)).collect();
            causes.retain(|cause| !existing.contains(&(&cause.field, &cause.message)));
        }

        if !update_errors.is_empty() {
            // A default introduced after the object was stored does not count as a change.
            let mut old = old.clone();
            target.kind.default(&mut old);
            update_errors = target.kind.validate_update(&object, &old, subresource);
        }
        causes.extend(update_errors);
        if caller.is_client {
            causes.extend(target.kind.validate_client_update(&object, old, subresource));
        }

        waive_new_rules(view, caller, None, &mut causes, &options.warnings);
        if !causes.is_empty() {
            return Err(Status::invalid(info.group, info.kind, &target.name, causes).into());
        }

        if ownership == Ownership::Applied {
            object = prune_applied(target, object)?;
        }
        let unchanged = managed_fields::is_unchanged(&object, old);
        // Admission also runs for no-op updates, so that the client learns whether the write is allowed.
        let mut effects = self.validate(ctx, requester, Operation::Update, target, &mut object, Some(old))?;
        if caller.is_client || target.subresource != Some(Subresource::Scale) {
            let warnings = target.kind.update_warnings(&object, old, subresource);
            warnings.into_iter().for_each(|warning| options.warnings.add(warning));
        }

        if unchanged {
            return Ok(Plan::Unchanged(current.clone()));
        }

        if !deletion::is_finished(target, &object) {
            effects.extend(reserved);
        }
        let object = to_storage_version(ctx, target, object)?;
        Ok(self.plan_put(ctx, target, current, old, object, effects)?)
    }

    /// Plans the transaction that stores a changed object. A terminating object without finalizers or a grace period is
    /// removed instead.
    pub(super) fn plan_put(
        &self,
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
