//! Admission for requests that store nothing: streams, proxies and tokens.

use super::context::WriteContext;
use super::plan::Plan;
use super::request::WriteRequest;
use crate::admission::Operation;
use crate::webhook_client::PlanError;
use serde_json::Value;

/// Runs both phases of admission on the body of a request to a subresource. Its plan changes nothing.
pub(super) struct Admit<'a> {
    request: WriteRequest<'a>,
    operation: Operation,
    body: &'a Value,
    admitted: Value,
}

impl<'a> Admit<'a> {
    pub(super) fn new(request: WriteRequest<'a>, operation: Operation, body: &'a Value) -> Self {
        Self { request, operation, body, admitted: Value::Null }
    }

    pub(super) fn plan(&mut self, ctx: &WriteContext<'_>) -> Result<Plan, PlanError> {
        let target = self.request.target;
        let requester = self.request.requester();
        let current = target.find_in(ctx.view)?;

        self.admitted.clone_from(self.body);
        ctx.admission.mutate(ctx, requester, self.operation, target, &mut self.admitted, None)?;
        ctx.admission.validate(ctx, requester, self.operation, target, &mut self.admitted, None)?;

        Ok(Plan::Unchanged(current))
    }

    /// The body as the last plan admitted it.
    pub(super) fn into_admitted(self) -> Value {
        self.admitted
    }
}
