//! Admission for requests that store nothing: streams, proxies and tokens.

use super::context::WriteContext;
use super::plan::Plan;
use super::{Api, Caller, Target, WriteOptions};
use crate::admission::{Operation, Requester};
use raftsman_apimachinery::status::Status;
use serde_json::Value;

impl Api {
    /// Runs admission for opening a stream. `options` is the request's options object, such as `v1 PodExecOptions`.
    ///
    /// # Errors
    ///
    /// Admission errors, and 404.
    pub(crate) async fn admit_connect(&self, caller: &Caller, target: &Target, options: &Value) -> Result<(), Status> {
        self.admit(caller, Operation::Connect, target, options, &WriteOptions::default()).await.map(drop)
    }

    /// Runs admission for a subresource request that stores nothing, and returns its body as admitted.
    ///
    /// # Errors
    ///
    /// Admission errors, and 404.
    pub(crate) async fn admit(
        &self,
        caller: &Caller,
        operation: Operation,
        target: &Target,
        body: &Value,
        options: &WriteOptions,
    ) -> Result<Value, Status> {
        let requester = Requester { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let mut admitted = Value::Null;

        let plan = |ctx: &WriteContext<'_>| {
            let current = self.current(ctx.view, target)?;
            admitted.clone_from(body);
            self.mutate(ctx, requester, operation, target, &mut admitted, None)?;
            self.validate(ctx, requester, operation, target, &mut admitted, None)?;
            Ok(Plan::Unchanged(current))
        };

        self.execute(caller, &target.namespace, false, plan).await?;
        Ok(admitted)
    }
}
