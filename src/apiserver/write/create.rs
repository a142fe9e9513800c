//! Creating.

use super::convert::for_store;
use super::decode::decode;
use super::encode::draft;
use super::known::Known;
use super::managers::{self, Ownership};
use super::plan::{Change, Plan};
use super::update::seen_revision;
use super::{Api, Caller, Target, WriteOptions};
use crate::admission::{Asking, Operation};
use crate::outside::Halt;
use crate::unique;
use raftsman_api::custom::DEFINITIONS;
use raftsman_api::kind::Schema;
use raftsman_api::status::Status;
use raftsman_api::value::{At, remove, set};
use raftsman_api::{metadata, names};
use raftsman_state::{Compare, Key, Object, Resource, View};
use serde_json::Value;
use std::sync::Arc;

/// How many generated names are tried against the view.
const NAMES: usize = 8;

impl Api {
    /// Creates an object. The target's name may be empty: the JSON's `metadata.name` or `generateName` says it.
    ///
    /// # Errors
    /// 400, 403, 404 (namespace), 409 `AlreadyExists`, 422, and what the store refuses.
    pub async fn create(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        let object = addressed(target, decode(target, json, options)?)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let has_revision = target.name.is_empty() && seen_revision(&object)?.is_some();
        let plan = |known: &Known<'_>| {
            let plan = self.plan_create(known, caller, target, &object, &uid, options, Ownership::Changes);
            // As upstream, admission has its say before storage does.
            if has_revision && matches!(plan, Ok(_) | Err(Halt::Refused(Status { code: 409, .. }))) {
                return Err(Status::bad_request("resourceVersion should not be set on objects to be created").into());
            }
            plan
        };
        Ok(self.carry_out(caller, options.dry_run, plan).await?.object)
    }

    #[allow(
        clippy::too_many_arguments,
        reason = "one plan for create, apply and replace: what they differ in is passed in"
    )]
    pub(super) fn plan_create(
        &self,
        known: &Known<'_>,
        caller: &Caller,
        target: &Target,
        object: &Value,
        uid: &str,
        options: &WriteOptions,
        ownership: Ownership,
    ) -> Result<Plan, Halt> {
        let (view, moment, info) = (known.view, known.moment, target.info());
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let mut object = object.clone();
        let mut target = target.named_as(object.text("metadata.name"));
        target.kind.default(&mut object);
        if ownership == Ownership::Changes {
            managers::record(&mut object, None, &target, managers::manager(caller, options), &moment.now);
        }
        let namespace = self.namespace_compares(view, &target)?;
        self.mutate(known, asking, Operation::Create, &target, &mut object, None)?;
        remove(&mut object, "metadata.resourceVersion");
        // Before the kind's own preparation: a Job's selector and labels are made of uid and name.
        set(&mut object, "metadata.uid", uid);
        if target.name.is_empty() {
            target.name = generate(known, &target, object.text("metadata.generateName"));
            if !target.name.is_empty() {
                set(&mut object, "metadata.name", target.name.as_str());
            }
        }
        target.kind.prepare_create(&mut object, moment);
        let faults = |object: &Value| {
            let mut causes = metadata::validate(object, info);
            causes.extend(target.kind.validate(object));
            if causes.is_empty() {
                return Ok(());
            }
            Err(Status::invalid(info.group, info.kind, shown_name(object), causes))
        };
        // Before anything is drawn: what exists is refused for its name, not for its address.
        if let Some(there) = view.get(&target.key()) {
            faults(&object)?;
            self.validate_existing(known, asking, &target, &mut object)?;
            let mut exists = Status::already_exists(info.group, info.plural, &target.name);
            if there.meta.deleting {
                exists.message = format!("object is being deleted: {}", exists.message);
            }
            return Err(exists.into());
        }
        let mut effects = unique::allocate(view, &self.config, &target, None, &mut object, moment)?;
        faults(&object)?;
        effects.extend(self.validate(known, asking, Operation::Create, &target, &mut object, None)?);
        target.kind.warnings(&object).into_iter().for_each(|warning| options.warnings.add(warning));
        let object = for_store(known, &target, object)?;
        let draft = draft(&target, object)?;
        let mut compares = vec![Compare::Absent(draft.key.clone())];
        compares.extend(namespace);
        compares.extend(definition_compares(view, &target));
        compares.extend(effects.compares);
        let mut ops = vec![draft.put()];
        ops.extend(effects.ops);
        Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes: false, before: 0 })))
    }

    /// A create compares its namespace's identity and that it is not being deleted, never its revision.
    fn namespace_compares(&self, view: &View, target: &Target) -> Result<Vec<Compare>, Status> {
        if !target.info().namespaced {
            return Ok(Vec::new());
        }
        let key = Key::new(&Resource::from("namespaces"), "", &target.namespace);
        match view.get(&key) {
            Some(namespace) => {
                Ok(vec![Compare::Uid(key.clone(), namespace.meta.uid.clone()), Compare::NotDeleting(key)])
            }
            None => Err(Status::not_found("", "namespaces", &target.namespace)),
        }
    }
}

/// A custom resource must not be created after its CRD's cleanup has begun: nothing would delete it, and it would come back with the
/// next CRD of that name.
fn definition_compares(view: &View, target: &Target) -> Vec<Compare> {
    let Schema::Custom(_) = target.kind.schema() else { return Vec::new() };
    let info = target.info();
    let key = Key::new(&Resource::from(DEFINITIONS), "", &format!("{}.{}", info.plural, info.group));
    let uid = view.get(&key).map(|definition| definition.meta.uid.clone());
    uid.map(|uid| vec![Compare::Uid(key.clone(), uid), Compare::NotDeleting(key)]).unwrap_or_default()
}

fn shown_name(object: &Value) -> &str {
    match object.text("metadata.name") {
        "" => object.text("metadata.generateName"),
        name => name,
    }
}

/// A free name with the prefix; empty if there is no prefix or (hardly) no free name.
fn generate(known: &Known<'_>, target: &Target, prefix: &str) -> String {
    if prefix.is_empty() {
        return String::new();
    }
    let mut random = known.random();
    (0..NAMES)
        .map(|_| names::generate(prefix, &mut random))
        .find(|name| known.view.get(&target.named_as(name).key()).is_none())
        .unwrap_or_default()
}

/// The object at the path's namespace and name.
///
/// # Errors
/// 400 when object and path contradict each other.
pub(super) fn addressed(target: &Target, mut object: Value) -> Result<Value, Status> {
    let namespace = object.text("metadata.namespace");
    if target.info().namespaced {
        if !namespace.is_empty() && namespace != target.namespace {
            return Err(Status::bad_request(format!(
                "the namespace of the provided object does not match the namespace sent on the request: {namespace:?} is not {:?}",
                target.namespace
            )));
        }
        set(&mut object, "metadata.namespace", target.namespace.as_str());
    } else {
        // Templates give one to everything.
        remove(&mut object, "metadata.namespace");
    }
    let name = object.text("metadata.name");
    if !target.name.is_empty() {
        if !name.is_empty() && name != target.name {
            return Err(Status::bad_request(format!(
                "the name of the object ({name}) does not match the name on the URL ({})",
                target.name
            )));
        }
        set(&mut object, "metadata.name", target.name.as_str());
    }
    Ok(object)
}
