//! `pods/eviction`: deletes a pod if its PodDisruptionBudgets allow it.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/storage/eviction.go`.

use super::context::WriteContext;
use super::decode::stored_json;
use super::delete::plan_admitted_delete;
use super::plan::{Effects, Plan};
use super::reserve::status_update;
use super::update::check_preconditions;
use super::{Caller, DeleteOptions, Target};
use crate::admission::{Operation, Requester};
use crate::webhook_client::PlanError;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::disruption::{self, EvictionDecision};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::set;
use raftsman_decode::decoded;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Object, Resource};
use serde_json::{Value, json};
use std::sync::Arc;

const BUDGETS: &str = "policy/poddisruptionbudgets";
const CONDITION: &str = "DisruptionTarget";
/// The field manager of the budget's status update.
const MANAGER: &str = "kube-apiserver";

/// One transaction charges the budget, adds the `DisruptionTarget` condition (used by a Job's pod failure policy) and
/// deletes the pod.
pub(super) struct Evict<'a> {
    caller: &'a Caller,
    /// The `policy/v1 Eviction`.
    body: &'a Value,
    options: &'a DeleteOptions,
    pod: Target,
    /// The pod's `eviction` subresource, which is what admission sees.
    subresource: Target,
}

impl<'a> Evict<'a> {
    pub(super) fn new(caller: &'a Caller, target: &Target, body: &'a Value, options: &'a DeleteOptions) -> Self {
        let pod = Target { subresource: None, ..target.clone() };
        let subresource = pod.with_subresource(Subresource::Eviction);

        Self { caller, body, options, pod, subresource }
    }

    pub(super) fn plan(&self, ctx: &WriteContext<'_>) -> Result<Plan, PlanError> {
        let current = self.pod.find_in(ctx.view)?;
        check_preconditions(&self.options.preconditions, &current, &self.pod)?;
        let old = stored_json(&current)?;

        let warnings = &self.options.warnings;
        let requester = Requester { caller: self.caller, dry_run: self.options.dry_run, warnings };
        let mut body = self.body.clone();
        ctx.admission.mutate(ctx, requester, Operation::Create, &self.subresource, &mut body, None)?;
        let mut effects =
            ctx.admission.validate(ctx, requester, Operation::Create, &self.subresource, &mut body, None)?;
        effects.extend(charge_budget(ctx, &self.pod, &current)?);

        let marked = with_disruption_condition(&old, &ctx.request_time.now);
        Ok(plan_admitted_delete(ctx, &self.pod, &current, &old, &marked, self.options, effects)?)
    }
}

/// Checks the budgets that cover the pod, and returns the status update that records the eviction.
fn charge_budget(ctx: &WriteContext<'_>, pods: &Target, pod: &Object) -> Result<Effects, Status> {
    let resource = Resource::from(BUDGETS);
    let typed = |object: &Arc<Object>| decoded::<PodDisruptionBudget>(&object.json()).ok();
    let stored_budgets =
        ctx.view.list(&resource, Some(&pods.namespace)).filter_map(|object| Some((object, typed(object)?)));
    let (objects, budgets): (Vec<&Arc<Object>>, Vec<PodDisruptionBudget>) = stored_budgets.unzip();

    let pod: Pod = decoded(&pod.json()).map_err(|error| Status::internal(error.to_string()))?;
    let now = time::parse(&ctx.request_time.now).unwrap_or_default();
    let budgets: Vec<&PodDisruptionBudget> = budgets.iter().collect();

    let (index, status) = match disruption::check_eviction(&pod, &budgets, now) {
        // The pod's own revision is compared in any case.
        EvictionDecision::Allowed | EvictionDecision::AllowedAtRevision => return Ok(Effects::default()),
        EvictionDecision::Denied(status) => return Err(*status),
        EvictionDecision::ConsumesBudget(index, status) => (index, status),
    };

    let Some(object) = objects.get(index) else { return Ok(Effects::default()) };
    let target = Target::from_key(ctx.kinds, &object.key).ok_or_else(|| Status::internal("budgets are not served"))?;
    let (compare, op) = status_update(&target, object, json!(status), MANAGER, &ctx.request_time.now)?;
    Ok(Effects { compares: vec![compare], ops: vec![op] })
}

/// Returns the pod with the `DisruptionTarget` condition.
fn with_disruption_condition(pod: &Value, now: &str) -> Value {
    let mut pod = pod.clone();
    let condition = json!({
        "type": CONDITION, "status": "True", "lastProbeTime": null, "lastTransitionTime": now,
        "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting",
    });
    let conditions = raftsman_apimachinery::conditions::with(&pod, [condition]);
    set(&mut pod, "status.conditions", conditions);
    pod
}
