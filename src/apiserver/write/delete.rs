//! Deleting.

use super::decode::stored;
use super::deletion::{self, Verdict};
use super::known::Known;
use super::plan::{Change, Draft, Effects, Plan};
use super::update::check;
use super::{Api, Caller, DeleteOptions, Target, Warnings};
use crate::admission::{Asking, Operation};
use raftsman_api::status::Status;
use raftsman_state::{Compare, Object};
use serde_json::Value;
use std::sync::Arc;

/// What a delete did.
#[derive(Debug, Clone)]
pub struct Deleted {
    /// The object: as it was if it is gone, else marked as being deleted.
    pub object: Arc<Object>,
    /// It is gone. Otherwise finalizers or a grace period hold it.
    pub gone: bool,
}

impl Api {
    /// Deletes an object: at once, or by marking it when finalizers or a grace period hold it.
    ///
    /// # Errors
    /// 403 (immortal namespaces), 404, 409 (preconditions), and what the store refuses.
    pub async fn delete(&self, caller: &Caller, target: &Target, options: &DeleteOptions) -> Result<Deleted, Status> {
        let warnings = Warnings::default();
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &warnings };
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, target)?;
            check(&options.preconditions, &current, target)?;
            let mut object = stored(&current)?;
            self.mutate(known, asking, Operation::Delete, target, &mut object.clone(), Some(&object))?;
            let old = object.clone();
            let effects = self.validate(known, asking, Operation::Delete, target, &mut object, Some(&old))?;
            Ok(self.plan_delete(known, target, &current, &old, &old, options, effects)?)
        };
        let done = self.carry_out(caller, options.dry_run, plan).await?;
        Ok(Deleted { object: done.object, gone: done.removed })
    }

    /// The transaction that deletes or marks an object. `object` is what is marked: the stored one, `old`, but for what is said of its
    /// end.
    #[allow(clippy::too_many_arguments, reason = "what deletion and eviction share")]
    pub(super) fn plan_delete(
        &self,
        known: &Known<'_>,
        target: &Target,
        current: &Arc<Object>,
        old: &Value,
        object: &Value,
        options: &DeleteOptions,
        effects: Effects,
    ) -> Result<Plan, Status> {
        match deletion::judge(target, object, options, known.moment) {
            Verdict::Pending => Ok(Plan::Settled(current.clone())),
            Verdict::Mark(marked) => self.plan_put(known, target, current, old, marked, effects),
            Verdict::Remove => {
                let mut compares = vec![Compare::Revision(current.key.clone(), current.revision)];
                compares.extend(effects.compares);
                let mut ops = deletion::removal(known.view, target, old);
                ops.extend(effects.ops);
                let draft = Draft { key: current.key.clone(), meta: current.meta.clone(), body: current.body() };
                Ok(Plan::Write(Box::new(Change { compares, ops, draft, removes: true, before: current.revision })))
            }
        }
    }
}
