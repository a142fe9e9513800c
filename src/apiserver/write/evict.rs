//! `pods/eviction`: a pod goes if the disruption budgets that cover it allow it.

use super::decode::stored;
use super::known::Known;
use super::plan::{Effects, Plan};
use super::reserve::restated;
use super::update::check;
use super::{Api, Caller, DeleteOptions, Target, Warnings};
use crate::admission::{Asking, Operation};
use crate::outside::Halt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::disruption::{self, Verdict};
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_api::time;
use raftsman_api::value::set;
use raftsman_state::{Object, Resource};
use serde_json::{Value, json};
use std::sync::Arc;

const BUDGETS: &str = "policy/poddisruptionbudgets";
const CONDITION: &str = "DisruptionTarget";
/// Whose budget's status it is, among its managed fields.
const MANAGER: &str = "kube-apiserver";

impl Api {
    /// Evicts a pod: what it costs its budget, the condition by which the failure policy of its Job goes, and its deletion are one
    /// write. `body` is the `policy/v1 Eviction`.
    ///
    /// # Errors
    /// 404, 409 (preconditions), 429 while a budget does not allow it, and what the store refuses.
    pub(crate) async fn evict(
        &self,
        caller: &Caller,
        target: &Target,
        body: &Value,
        options: &DeleteOptions,
    ) -> Result<Arc<Object>, Status> {
        let pods = Target { part: None, ..target.clone() };
        let part = pods.part(Subresource::Eviction);
        let warnings = Warnings::default();
        let asking = Asking { caller, dry_run: options.dry_run, warnings: &warnings };
        let plan = |known: &Known<'_>| {
            let current = self.current(known.view, &pods)?;
            check(&options.preconditions, &current, &pods)?;
            let old = stored(&current)?;
            let mut body = body.clone();
            self.mutate(known, asking, Operation::Create, &part, &mut body, None)?;
            let mut effects = self.validate(known, asking, Operation::Create, &part, &mut body, None)?;
            effects.extend(budget(known, &pods, &old)?);
            let marked = disrupted(&old, &known.moment.now);
            let plan = self.plan_delete(known, &pods, &current, &old, &marked, options, effects)?;
            Ok::<Plan, Halt>(plan)
        };
        Ok(self.carry_out(caller, options.dry_run, plan).await?.object)
    }
}

/// What an eviction costs the budget that covers the pod.
fn budget(known: &Known<'_>, pods: &Target, pod: &Value) -> Result<Effects, Status> {
    let resource = Resource::from(BUDGETS);
    let typed = |object: &Arc<Object>| serde_json::from_slice::<PodDisruptionBudget>(&object.json).ok();
    let found = known.view.list(&resource, Some(&pods.namespace)).filter_map(|object| Some((object, typed(object)?)));
    let (objects, budgets): (Vec<&Arc<Object>>, Vec<PodDisruptionBudget>) = found.unzip();
    let pod: Pod = serde_json::from_value(pod.clone()).map_err(|error| Status::internal(error.to_string()))?;
    let now = time::parse(&known.moment.now).unwrap_or_default();
    let budgets: Vec<&PodDisruptionBudget> = budgets.iter().collect();
    let (place, status) = match disruption::judge(&pod, &budgets, now) {
        // The pod's own revision is compared in any case.
        Verdict::Free | Verdict::AsSeen => return Ok(Effects::default()),
        Verdict::Refused(status) => return Err(*status),
        Verdict::Pays(place, status) => (place, status),
    };
    let Some(object) = objects.get(place) else { return Ok(Effects::default()) };
    let target = Target::at(known.kinds, &object.key).ok_or_else(|| Status::internal("budgets are not served"))?;
    let (compare, op) = restated(&target, object, json!(status), MANAGER, &known.moment.now)?;
    Ok(Effects { compares: vec![compare], ops: vec![op] })
}

/// The pod with the condition that says why it ends.
fn disrupted(pod: &Value, now: &str) -> Value {
    let mut pod = pod.clone();
    let condition = json!({
        "type": CONDITION, "status": "True", "lastProbeTime": null, "lastTransitionTime": now,
        "reason": "EvictionByEvictionAPI", "message": "Eviction API: evicting",
    });
    let conditions = raftsman_api::conditions::with(&pod, [condition]);
    set(&mut pod, "status.conditions", conditions);
    pod
}
