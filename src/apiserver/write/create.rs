//! The create verb.

use super::context::WriteContext;
use super::convert::to_storage_version;
use super::decode::{decode, drop_duplicate_owners, prune_applied};
use super::encode::draft;
use super::managers::{self, Ownership};
use super::plan::{Change, Plan};
use super::pod_compatibility::{SpecDefaults, waive_new_rules};
use super::template::{self, Request};
use super::update::expected_revision;
use super::{Api, Caller, Target, WriteOptions};
use crate::admission::{Operation, Requester};
use crate::allocator;
use crate::webhook_client::PlanError;
use raftsman_apimachinery::names;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, remove, set};
use raftsman_registry::crd::CRDS;
use raftsman_registry::kind::Schema;
use raftsman_registry::kinds::Job;
use raftsman_registry::meta_validation;
use raftsman_state::{Compare, Key, Object, Resource, View};
use serde_json::Value;
use std::sync::Arc;

/// How many generated names are tried against the view.
const MAX_NAME_ATTEMPTS: usize = 8;

impl Api {
    /// Creates an object. If the target's name is empty, it comes from `metadata.name` or `generateName`.
    ///
    /// # Errors
    ///
    /// 400, 403, 404 (namespace), 409 `AlreadyExists`, 422, and store errors.
    pub async fn create(
        &self,
        caller: &Caller,
        target: &Target,
        json: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, Status> {
        let uid = uuid::Uuid::new_v4().to_string();
        if template::is_eligible(caller, target, &json, options) {
            let request = Request::new(caller, target, json);
            let plan = |ctx: &WriteContext<'_>| self.plan_from_template(ctx, caller, target, &request, &uid, options);
            return Ok(self.execute(caller, &target.namespace, false, plan).await?.object);
        }

        let slot = self.planning_slots.acquire(&self.store.view(), &target.namespace).await;
        let object = with_path_identity(target, slot.run(|| decode(target, json, options))?)?;

        let has_revision = target.name.is_empty() && expected_revision(&object)?.is_some();
        let plan = |ctx: &WriteContext<'_>| {
            let plan = self.plan_create(ctx, caller, target, &object, &uid, options, Ownership::Changes);
            // As upstream, admission errors take precedence over storage errors.
            if has_revision && matches!(plan, Ok(_) | Err(PlanError::Rejected(Status { code: 409, .. }))) {
                return Err(Status::bad_request("resourceVersion should not be set on objects to be created").into());
            }
            plan
        };
        Ok(self.execute(caller, &target.namespace, options.dry_run, plan).await?.object)
    }

    #[allow(
        clippy::too_many_arguments,
        reason = "one plan for create, apply and replace: what they differ in is passed in"
    )]
    pub(super) fn plan_create(
        &self,
        ctx: &WriteContext<'_>,
        caller: &Caller,
        target: &Target,
        sent: &Value,
        uid: &str,
        options: &WriteOptions,
        ownership: Ownership,
    ) -> Result<Plan, PlanError> {
        let view = ctx.view;
        let request_time = ctx.request_time;
        let info = target.info();
        let requester = Requester { caller, dry_run: options.dry_run, warnings: &options.warnings };

        let mut object = sent.clone();
        drop_duplicate_owners(&mut object, options);
        let defaults = SpecDefaults::new(view, caller, target, &object, None);
        defaults.apply(&mut object);

        let mut target = target.with_name(object.text("metadata.name"));
        // raftsman's own Events outnumber all other objects, and managed fields would be a large part of each.
        let is_own_event = !caller.is_client && target.is_core("events");
        if ownership == Ownership::Changes && !is_own_event {
            managers::record(&mut object, None, &target, managers::manager(caller, options), &request_time.now);
        }

        let namespace = self.namespace_compares(view, &target)?;
        self.mutate(ctx, requester, Operation::Create, &target, &mut object, None)?;
        defaults.apply_after_admission(&mut object);
        drop_duplicate_owners(&mut object, options);

        remove(&mut object, "metadata.resourceVersion");
        // Set before `prepare_create`, which derives a Job's selector and labels from its UID and name.
        set(&mut object, "metadata.uid", uid);
        if target.name.is_empty() {
            target.name = generate_name(ctx, &target, object.text("metadata.generateName"));
            if !target.name.is_empty() {
                set(&mut object, "metadata.name", target.name.as_str());
            }
        }

        target.kind.create_warnings(&object).into_iter().for_each(|warning| options.warnings.add(warning));
        if (info.group, info.plural) == ("batch", "jobs") {
            Job::remove_inherited_labels(&mut object, sent);
        }
        target.kind.prepare_create(&mut object, request_time);

        let validate_object = |object: &Value| {
            let mut causes = meta_validation::validate(object, info);
            causes.extend(target.kind.validate(object));
            waive_new_rules(view, caller, Some(object), &mut causes, &options.warnings);
            if causes.is_empty() {
                return Ok(());
            }
            Err(Status::invalid(info.group, info.kind, display_name(object), causes))
        };

        // Check before allocating, so that a duplicate fails for its name and not for its IP.
        if let Some(existing) = view.get(&target.key()) {
            validate_object(&object)?;
            self.validate_existing(ctx, requester, &target, &mut object)?;
            let mut exists = Status::already_exists(info.group, info.plural, &target.name);
            if existing.meta.deleting {
                exists.message = format!("object is being deleted: {}", exists.message);
            }
            return Err(exists.into());
        }

        let mut effects = allocator::allocate(view, &self.config, &target, None, &mut object, request_time)?;
        validate_object(&object)?;
        if ownership == Ownership::Applied {
            object = prune_applied(&target, object)?;
        }

        effects.extend(self.validate(ctx, requester, Operation::Create, &target, &mut object, None)?);
        target.kind.warnings(&object).into_iter().for_each(|warning| options.warnings.add(warning));

        let object = to_storage_version(ctx, &target, object)?;
        let draft = draft(&target, object)?;

        let mut compares = vec![Compare::Absent(draft.key.clone())];
        compares.extend(namespace);
        compares.extend(crd_compares(view, &target));
        compares.extend(effects.compares);
        let mut ops = vec![draft.put()];
        ops.extend(effects.ops);

        Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes: false, previous_revision: 0 })))
    }

    /// Preconditions on the namespace: same UID and not terminating. Its revision is deliberately not compared.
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
fn crd_compares(view: &View, target: &Target) -> Vec<Compare> {
    let Schema::Custom(_) = target.kind.schema() else { return Vec::new() };
    let info = target.info();
    let key = Key::new(&Resource::from(CRDS), "", &format!("{}.{}", info.plural, info.group));
    let uid = view.get(&key).map(|crd| crd.meta.uid.clone());
    uid.map(|uid| vec![Compare::Uid(key.clone(), uid), Compare::NotDeleting(key)]).unwrap_or_default()
}

fn display_name(object: &Value) -> &str {
    match object.text("metadata.name") {
        "" => object.text("metadata.generateName"),
        name => name,
    }
}

/// Generates an unused name from `prefix`. Empty if there is no prefix or, rarely, if every attempt collides.
pub(super) fn generate_name(ctx: &WriteContext<'_>, target: &Target, prefix: &str) -> String {
    if prefix.is_empty() {
        return String::new();
    }
    let mut random = ctx.random();
    (0..MAX_NAME_ATTEMPTS)
        .map(|_| names::generate(prefix, &mut random))
        .find(|name| ctx.view.get(&target.with_name(name).key()).is_none())
        .unwrap_or_default()
}

/// Sets the object's namespace and name from the request path.
///
/// # Errors
///
/// 400 if the object and the path disagree.
pub(super) fn with_path_identity(target: &Target, mut object: Value) -> Result<Value, Status> {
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
        // Templating tools set a namespace on everything, so ignore it.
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
