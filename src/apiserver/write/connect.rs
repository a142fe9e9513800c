//! Admission for requests that store nothing: streams, proxies and tokens.

use super::known::Known;
use super::plan::Plan;
use super::{Api, Caller, Target, WriteOptions};
use crate::admission::{Asking, Operation};
use raftsman_api::status::Status;
use serde_json::Value;

impl Api {
    /// Asks admission whether a stream may be opened. `options` are what the request says, as an object (`v1 PodExecOptions`).
    ///
    /// # Errors
    /// The refusal, and 404.
    pub(crate) async fn may_connect(&self, caller: &Caller, target: &Target, options: &Value) -> Result<(), Status> {
        self.admit(caller, Operation::Connect, target, options, &WriteOptions::default()).await.map(drop)
    }

    /// Runs admission for a subresource request that stores nothing, and returns its body as admitted.
    ///
    /// # Errors
    /// What admission refuses, and 404.
    pub(crate) async fn admit(
        &self,
        caller: &Caller,
        operation: Operation,
        target: &Target,
        body: &Value,
        options: &WriteOptions,
    ) -> Result<Value, Status> {
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let mut admitted = Value::Null;
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, target)?;
            admitted.clone_from(body);
            self.mutate(known, asking, operation, target, &mut admitted, None)?;
            self.validate(known, asking, operation, target, &mut admitted, None)?;
            Ok(Plan::Settled(current))
        };
        self.carry_out(caller, false, plan).await?;
        Ok(admitted)
    }
}
