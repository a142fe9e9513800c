//! Changing an object that exists: replace, and recompute-and-retry.

use super::convert::{for_store, present};
use super::create::addressed;
use super::decode::decode;
use super::encode::draft;
use super::known::Known;
use super::managers::{self, Ownership};
use super::plan::{Change, Effects, Plan};
use super::{Api, Caller, Preconditions, Target, WriteOptions, deletion, scale};
use crate::admission::{Asking, Operation};
use crate::outside::Halt;
use crate::unique;
use raftsman_api::kind::Subresource;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::{At, set};
use raftsman_api::{managed_fields, metadata, schema};
use raftsman_state::{Compare, Object, View};
use serde_json::Value;
use std::collections::HashSet;
use std::sync::Arc;

/// Upstream's words for a lost race.
pub(super) const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

impl Api {
    /// Replaces an object or a part of it. With a `metadata.resourceVersion` it must be the present one; without, the last
    /// writer wins.
    ///
    /// # Errors
    /// 400, 403, 404, 409 `Conflict`, 422, and what the store refuses.
    pub async fn update(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        self.replace(caller, target, json, options).await.map(|(object, _)| object)
    }

    /// As [`Api::update`]; an object that is not there is created if its kind allows that. Gives the object, and whether
    /// it is new.
    ///
    /// # Errors
    /// 400, 403, 404, 409 `Conflict`, 422, and what the store refuses.
    pub async fn replace(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<(Arc<Object>, bool), Status> {
        let creates = target.part.is_none() && target.kind.creates_on_update();
        let new_uid = uuid::Uuid::new_v4().to_string();
        let mut created = false;
        let (scale, sent) = if target.part == Some(Subresource::Scale) {
            (scale::decode(target, json, options)?, None)
        } else {
            (Value::Null, Some(addressed(target, decode(target, json, options)?)?))
        };
        let plan = |known: &Known<'_>| {
            let found = self.current(known.view, target);
            created = creates && found.is_err();
            if let (true, Some(object)) = (created, &sent) {
                options.may_create()?;
                let uid = object.text("metadata.uid");
                if !uid.is_empty() {
                    // What is replaced is gone: its writer does not want another one in its place.
                    let info = target.info();
                    let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: ");
                    return Err(Status::conflict(info.group, info.plural, &target.name, &why).into());
                }
                let how = Ownership::Changes;
                return self.plan_create(known, caller, target, object, &new_uid, options, how);
            }
            let current = found?;
            let old = present(known, target, &current)?;
            let new = match &sent {
                Some(object) => object.clone(),
                None => scale::applied(&*target.kind, &old, &scale),
            };
            self.plan_update(known, caller, target, &current, &old, new, options, Ownership::Changes)
        };
        let done = self.carry_out(caller, options.dry_run, plan).await?;
        Ok((done.object, created))
    }

    /// Changes an object by a function of what it is, computed anew whenever another write came first. The function gets
    /// the whole object whatever the part, and gives the object as it should be, or `None` to leave it. The
    /// `resourceVersion` in what it gives is not compared.
    ///
    /// # Errors
    /// 403, 404, 422, and what the store refuses.
    pub async fn modify(
        &self,
        caller: &Caller,
        target: &Target,
        mut change: impl FnMut(&Value) -> Option<Value>,
    ) -> Result<Arc<Object>, Status> {
        let options = WriteOptions::default();
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, target)?;
            let old = present(known, target, &current)?;
            let Some(mut new) = change(&old) else {
                return Ok(Plan::Settled(current));
            };
            set(&mut new, "metadata.resourceVersion", current.revision.to_string());
            let new = addressed(target, decode(target, new, &options)?)?;
            self.plan_update(known, caller, target, &current, &old, new, &options, Ownership::Changes)
        };
        Ok(self.carry_out(caller, false, plan).await?.object)
    }

    /// The object as the view has it.
    pub(super) fn current(&self, view: &View, target: &Target) -> Result<Arc<Object>, Status> {
        let info = target.info();
        view.get(&target.key()).cloned().ok_or_else(|| Status::not_found(info.group, info.plural, &target.name))
    }

    #[allow(clippy::too_many_arguments, reason = "one plan for all changes: what they differ in is passed in")]
    pub(super) fn plan_update(
        &self,
        known: &Known<'_>,
        caller: &Caller,
        target: &Target,
        current: &Arc<Object>,
        old: &Value,
        mut object: Value,
        options: &WriteOptions,
        ownership: Ownership,
    ) -> Result<Plan, Halt> {
        let (view, moment, info) = (known.view, known.moment, target.info());
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let uid = Some(object.text("metadata.uid")).filter(|uid| !uid.is_empty()).map(str::to_owned);
        let resource_version = seen_revision(&object)?;
        if resource_version.is_none() && !target.kind.unconditional_update() {
            let cause = Cause::invalid("metadata.resourceVersion", 0, "must be specified for an update");
            return Err(Status::invalid(info.group, info.plural, &target.name, vec![cause]).into());
        }
        check(&Preconditions { uid, resource_version }, current, target)?;
        set(&mut object, "metadata.resourceVersion", current.revision.to_string());
        if target.part.is_none() {
            unique::carry_over(target, old, &mut object);
        }
        target.kind.default(&mut object);
        // `old` has them too: leaving them out is no change.
        schema::add_zero_values(target.kind.schema(), &mut object);
        if ownership == Ownership::Changes {
            managers::record(&mut object, Some(old), target, managers::manager(caller, options), &moment.now);
        }
        self.mutate(known, asking, Operation::Update, target, &mut object, Some(old))?;
        // Again, for what a webhook has replaced.
        schema::add_zero_values(target.kind.schema(), &mut object);
        // A scale is a change of the main resource's spec.
        let part = target.part.filter(|part| *part != Subresource::Scale);
        target.kind.prepare_update(&mut object, old, part);
        let main = Target { part: None, ..target.clone() };
        let reserved = unique::allocate(view, &self.config, &main, Some(old), &mut object, moment)?;
        let (own, mut changed) = target.kind.validate_change(&object, old, part);
        let mut causes = metadata::validate(&object, info);
        causes.extend(own);
        if !causes.is_empty() {
            // Rules become stricter: what was taken before them must still report its status, and end.
            let mut before = metadata::validate(old, info);
            before.extend(target.kind.tolerated(old));
            let before: HashSet<_> = before.iter().map(|cause| (&cause.field, &cause.message)).collect();
            causes.retain(|cause| !before.contains(&(&cause.field, &cause.message)));
        }
        if !changed.is_empty() {
            // A default that is younger than the object is no change of it.
            let mut old = old.clone();
            target.kind.default(&mut old);
            changed = target.kind.validate_update(&object, &old, part);
        }
        causes.extend(changed);
        if !causes.is_empty() {
            return Err(Status::invalid(info.group, info.kind, &target.name, causes).into());
        }
        let unchanged = managed_fields::is_unchanged(&object, old);
        // Admission refuses also what would change nothing: who tries a write learns whether it is allowed.
        let mut effects = self.validate(known, asking, Operation::Update, target, &mut object, Some(old))?;
        if unchanged {
            return Ok(Plan::Settled(current.clone()));
        }
        if !deletion::is_finished(target, &object) {
            effects.extend(reserved);
        }
        if target.part.is_none() {
            let mut warnings = target.kind.warnings(&object);
            // All of them again to who writes the spec; to others, who may not know of it, what is new.
            if !warnings.is_empty() && object.at("spec") == old.at("spec") {
                let told: HashSet<String> = target.kind.warnings(old).into_iter().collect();
                warnings.retain(|warning| !told.contains(warning));
            }
            warnings.into_iter().for_each(|warning| options.warnings.add(warning));
        }
        let object = for_store(known, target, object)?;
        Ok(self.plan_put(known, target, current, old, object, effects)?)
    }

    /// The transaction that puts a changed object; a deleting one that nothing holds any more is removed instead.
    pub(super) fn plan_put(
        &self,
        known: &Known<'_>,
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
        let mut ops = if removes { deletion::removal(known.view, target, old) } else { vec![draft.put()] };
        ops.extend(effects.ops);
        Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes, before: current.revision })))
    }
}

/// The revision that the writer of an object has seen; `None`, also for `"0"`: whatever is there is replaced.
///
/// # Errors
/// 400 for what is no revision.
pub(super) fn seen_revision(object: &Value) -> Result<Option<String>, Status> {
    match object.text("metadata.resourceVersion") {
        "" => Ok(None),
        text => match text.parse::<u64>() {
            Ok(0) => Ok(None),
            Ok(revision) => Ok(Some(revision.to_string())),
            Err(_) => Err(Status::bad_request(format!(
                "metadata.resourceVersion: {text:?} is no revision: it must be a number"
            ))),
        },
    }
}

/// The request's expectations of the object.
///
/// # Errors
/// 409 in upstream's words.
pub(super) fn check(asked: &Preconditions, current: &Object, target: &Target) -> Result<(), Status> {
    let info = target.info();
    let conflict = |why: &str| Err(Status::conflict(info.group, info.plural, &target.name, why));
    if let Some(uid) = &asked.uid
        && **uid != *current.meta.uid
    {
        return conflict(&format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            current.meta.uid
        ));
    }
    match &asked.resource_version {
        Some(version) if *version != current.revision.to_string() => conflict(MODIFIED),
        _ => Ok(()),
    }
}
