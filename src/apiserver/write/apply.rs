//! Server-side apply: creates or changes, and owns what the configuration says.

use super::convert::present;
use super::create::addressed;
use super::decode::{decode, named};
use super::known::Known;
use super::managers::{self, Ownership};
use super::{Api, Caller, Target, WriteOptions, scale};
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;

impl Api {
    /// Applies a manager's configuration. Gives the object, and whether it is new.
    ///
    /// # Errors
    /// 400, 403, 404 (namespace, or a part of what is not there), 409 with the conflicting fields, 422, 500 in upstream's
    /// way for a configuration that does not fit the kind, and what the store refuses.
    pub async fn apply(
        &self,
        caller: &Caller,
        target: &Target,
        config: &Value,
        options: &WriteOptions,
    ) -> Result<(Arc<Object>, bool), Status> {
        let is_scale = target.part == Some(Subresource::Scale);
        let translated = is_scale.then(|| scale::configuration(target, config, options)).transpose()?;
        let config = translated.as_ref().unwrap_or(config);
        let manager = managers::applier(target, config, options)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let mut created = false;
        let plan = |known: &Known<'_>| {
            let current = known.view.get(&target.key()).cloned();
            let live = current.as_ref().map(|current| present(known, target, current)).transpose()?;
            let object = managers::apply(target, live.as_ref(), config, manager, options, &known.moment.now)?;
            let object = decode(target, object, options)?;
            created = current.is_none();
            if created && target.part.is_none() {
                options.may_create()?;
                gone(target, &object)?;
            }
            let object = addressed(target, named(target, object)?)?;
            let how = Ownership::Applied;
            match (current, live) {
                (Some(current), Some(old)) => {
                    self.plan_update(known, caller, target, &current, &old, object, options, how)
                }
                _ if target.part.is_some() => Err(self
                    .current(known.view, target)
                    .err()
                    .unwrap_or_else(|| Status::internal("it is there"))
                    .into()),
                _ => self.plan_create(known, caller, target, &object, &uid, options, how),
            }
        };
        let done = self.carry_out(caller, options.dry_run, plan).await?;
        Ok((done.object, created))
    }
}

/// A configuration that names a uid means one object, and no other in its place.
fn gone(target: &Target, object: &Value) -> Result<(), Status> {
    let (info, uid) = (target.info(), object.text("metadata.uid"));
    if uid.is_empty() {
        return Ok(());
    }
    let why = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
    Err(Status::conflict(info.group, info.plural, &target.name, &why))
}
