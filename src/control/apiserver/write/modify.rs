//! Read-modify-write: applies a function to the current object, and again after each conflict.

use super::context::WriteContext;
use super::convert::to_request_version;
use super::create::with_path_identity;
use super::decode::decode;
use super::managers::Ownership;
use super::plan::Plan;
use super::request::WriteRequest;
use super::status::plan_status;
use super::update::plan_update;
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::set;
use serde_json::Value;

pub(super) struct Modify<'a, F> {
    request: WriteRequest<'a>,
    change: F,
    /// The revision and the decoded object of a no-op. It is planned again on a linearizable view, where the object
    /// usually has the same revision.
    decoded: Option<(u64, Value)>,
}

impl<'a, F: FnMut(&Value) -> Option<Value>> Modify<'a, F> {
    pub(super) fn new(request: WriteRequest<'a>, change: F) -> Self {
        Self { request, change, decoded: None }
    }

    pub(super) fn plan(&mut self, ctx: &WriteContext<'_>) -> Result<Plan, PlanError> {
        let WriteRequest { target, options, .. } = self.request;

        let current = target.find_in(ctx.view)?;
        let old = match self.decoded.take() {
            Some((revision, old)) if revision == current.revision => old,
            _ => to_request_version(ctx, target, &current)?,
        };

        let Some(mut new) = (self.change)(&old) else {
            self.decoded = Some((current.revision, old));
            return Ok(Plan::Unchanged(current));
        };

        set(&mut new, "metadata.resourceVersion", current.revision.to_string());
        let new = with_path_identity(target, decode(target, new, options)?)?;
        plan_update(ctx, self.request, &current, &old, new, Ownership::Changes)
    }

    /// Like [`Self::plan`], but first tries the fast path of status updates, where the function sees an abridged object.
    pub(super) fn plan_abridged(&mut self, ctx: &WriteContext<'_>) -> Result<Plan, PlanError> {
        match plan_status(ctx, self.request, &mut self.change) {
            Some(plan) => Ok(plan),
            None => self.plan(ctx),
        }
    }
}
