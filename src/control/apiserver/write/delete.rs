//! The delete verb.

use super::context::WriteContext;
use super::decode::stored_json;
use super::deletion::{self, DeleteAction};
use super::plan::{Change, Draft, Effects, Plan};
use super::update::{check_preconditions, plan_put};
use super::{Caller, DeleteOptions, Target, encode};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Compare, Object};
use serde_json::Value;
use std::sync::Arc;

/// The result of a delete.
#[derive(Debug, Clone)]
pub struct Deleted {
    /// The object's last state if it was removed, otherwise the object marked for deletion.
    pub object: Arc<Object>,
    /// Whether the object was removed. Otherwise finalizers or a grace period delay its removal.
    pub removed: bool,
}

pub(super) fn plan_delete(
    ctx: &WriteContext<'_>,
    caller: &Caller,
    target: &Target,
    options: &DeleteOptions,
) -> Result<Plan, PlanError> {
    let current = target.find_in(ctx.view)?;
    check_preconditions(&options.preconditions, &current, target)?;
    let old = stored_json(&current)?;

    // Policies that restrict forced deletes read the effective period. Unlike upstream, a delete that changes nothing is
    // admitted too: its response would show a node the pods of other nodes.
    let grace = deletion::grace_period(target, &old, options).or(options.grace);
    let effective_options = DeleteOptions { grace, ..options.clone() };
    let effects = ctx.admission.admit_delete(ctx, caller, target, &old, &effective_options)?;

    Ok(plan_admitted_delete(ctx, target, &current, &old, &old, options, effects)?)
}

/// Plans the transaction that removes or marks an object. `old` is the stored object; `object` is the one to mark,
/// which may add conditions about its termination.
pub(super) fn plan_admitted_delete(
    ctx: &WriteContext<'_>,
    target: &Target,
    current: &Arc<Object>,
    old: &Value,
    object: &Value,
    options: &DeleteOptions,
    effects: Effects,
) -> Result<Plan, Status> {
    match deletion::decide(target, object, options, ctx.request_time) {
        DeleteAction::Pending => Ok(Plan::Unchanged(current.clone())),
        DeleteAction::Mark(marked) => plan_put(ctx, target, current, old, marked, effects),
        DeleteAction::Remove(marked) => {
            let mut compares = vec![Compare::Revision(current.key.clone(), current.revision)];
            compares.extend(effects.compares);
            let mut ops = deletion::removal_ops(ctx.view, target, old);
            ops.extend(effects.ops);

            let marked = marked.and_then(|marked| encode::draft(target, marked).ok());
            let draft = marked.unwrap_or_else(|| Draft {
                key: current.key.clone(),
                meta: current.meta.clone(),
                body: current.body(),
            });

            Ok(Plan::Write(Box::new(Change {
                compares,
                ops,
                draft,
                removes: true,
                previous_revision: current.revision,
            })))
        }
    }
}
