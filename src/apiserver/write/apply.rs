//! Server-side apply: creates or updates an object, and records ownership of the applied fields.

use super::context::WriteContext;
use super::convert::to_request_version;
use super::create::with_path_identity;
use super::decode::{decode, decode_applied, require_name};
use super::integers::convert_whole_floats;
use super::managers::{self, Ownership};
use super::{Api, Caller, Target, WriteOptions, scale};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_registry::crd::normalize_numbers;
use raftsman_registry::kind::{Schema, Subresource};
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;

impl Api {
    /// Applies a manager's configuration. Returns the object and whether it was created.
    ///
    /// # Errors
    ///
    /// 400, 403, 404 (for the namespace, or a subresource of a missing object), 409 with the conflicting fields, 422,
    /// 500 as upstream for a configuration that does not match the schema, and store errors.
    pub async fn apply(
        &self,
        caller: &Caller,
        target: &Target,
        config: &Value,
        options: &WriteOptions,
    ) -> Result<(Arc<Object>, bool), Status> {
        let is_scale = target.subresource == Some(Subresource::Scale);
        let mut config = if is_scale { scale::apply_configuration(target, config, options)? } else { config.clone() };
        match target.kind.schema() {
            Schema::BuiltIn(shape) => convert_whole_floats(shape, &mut config),
            Schema::Custom(_) => normalize_numbers(&mut config),
        }

        let manager = managers::validate_apply(target, &config, options)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let mut created = false;

        let plan = |ctx: &WriteContext<'_>| {
            let current = ctx.view.get(&target.key()).cloned();
            let live = current.as_ref().map(|current| to_request_version(ctx, target, current)).transpose()?;
            let object = managers::apply(target, live.as_ref(), &config, manager, options, &ctx.request_time.now)?;

            // Add-ons and federated objects that earlier releases applied may have nulls.
            let decode_result = if caller.is_client { decode_applied } else { decode };
            let object = decode_result(target, object, options)?;

            created = current.is_none();
            if created && target.subresource.is_none() {
                options.check_create_allowed()?;
                reject_uid_on_create(target, &object)?;
            }

            let object = with_path_identity(target, require_name(target, object)?)?;
            let ownership = Ownership::Applied;
            match (current, live) {
                (Some(current), Some(old)) => {
                    self.plan_update(ctx, caller, target, &current, &old, object, options, ownership)
                }
                _ if target.subresource.is_some() => Err(self
                    .current(ctx.view, target)
                    .err()
                    .unwrap_or_else(|| Status::internal("the object unexpectedly exists"))
                    .into()),
                _ => self.plan_create(ctx, caller, target, &object, &uid, options, ownership),
            }
        };

        let done = self.execute(caller, &target.namespace, options.dry_run, plan).await?;
        Ok((done.object, created))
    }
}

/// A configuration with a UID refers to an existing object, so it must not create a new one.
fn reject_uid_on_create(target: &Target, object: &Value) -> Result<(), Status> {
    let info = target.info();
    let uid = object.text("metadata.uid");
    if uid.is_empty() {
        return Ok(());
    }
    let message = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
    Err(Status::conflict(info.group, info.plural, &target.name, &message))
}
