//! The `MutatingAdmissionPolicy` plugin. Policies with `reinvocationPolicy: IfNeeded` run twice. Both passes precede
//! the mutating webhooks, whereas upstream alternates the passes of policies and webhooks.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating/dispatcher.go`.

use super::binding::Binding;
use super::definition::{Definition, Mutation};
use super::{Invocation, Policies, denial_error, matching_invocations};
use crate::admission::webhook::request::{CelVariables, replace_object};
use crate::admission::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::status::Status;
use raftsman_cel::{Budget, EvalError};
use raftsman_resources::kind::{Schema, Strategy};
use raftsman_resources::policy_mutation::{apply_configuration, apply_operations};
use serde_json::Value;
use std::sync::Arc;

/// An invocation of the first pass that the second pass may repeat.
pub(in crate::admission) struct Reinvocable {
    /// The binding's name.
    binding: String,
    params: Value,
}

impl Reinvocable {
    fn is_for(&self, invocation: &Invocation<'_>) -> bool {
        self.binding == invocation.binding.name && self.params == invocation.params
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    Second,
}

pub(in crate::admission) struct Mutating {
    policies: Arc<Policies>,
    pass: Pass,
}

impl Default for Mutating {
    fn default() -> Self {
        let policies = Policies::new(
            "admissionregistration.k8s.io/mutatingadmissionpolicies",
            "admissionregistration.k8s.io/mutatingadmissionpolicybindings",
        );

        Self { policies: Arc::new(policies), pass: Pass::First }
    }
}

impl Mutating {
    /// The plugin for the second pass, which shares the compiled policies.
    pub fn reinvocation(&self) -> Self {
        Self { policies: self.policies.clone(), pass: Pass::Second }
    }

    fn is_due(&self, review: &AdmissionContext<'_>, invocation: &Invocation<'_>) -> bool {
        self.pass == Pass::First || review.reinvocable_policies.iter().any(|first| first.is_for(invocation))
    }
}

impl AdmissionPlugin for Mutating {
    fn name(&self) -> &'static str {
        "MutatingAdmissionPolicy"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let has_work = match self.pass {
            Pass::First => matches!(review.operation, Operation::Create | Operation::Update),
            Pass::Second => !review.reinvocable_policies.is_empty(),
        };
        if !has_work {
            return Ok(());
        }

        let (definitions, bindings) = self.policies.all(review);
        for invocation in matching_invocations(review, &definitions, &bindings)? {
            let Invocation { definition, binding, .. } = invocation;
            if !self.is_due(review, &invocation) {
                continue;
            }

            let Some(invocation) = invocation.check_conditions(review)? else { continue };
            apply(review, definition, binding, &invocation)?;

            // As upstream, a policy is repeated even if no other one changes the object.
            if self.pass == Pass::First && definition.reinvoke_if_needed {
                let reinvocable = Reinvocable { binding: binding.name.clone(), params: invocation.params };
                review.reinvocable_policies.push(reinvocable);
            }
        }

        Ok(())
    }
}

/// Applies the mutations of one policy.
fn apply(
    review: &mut AdmissionContext<'_>,
    definition: &Definition,
    binding: &Binding,
    invocation: &Invocation<'_>,
) -> Result<(), PlanError> {
    if let Some(message) = &invocation.failure {
        return Err(denial_error(review, definition, binding, message, ""));
    }

    for mutation in &definition.mutations {
        let mutated = apply_mutation(&CelVariables::new(review, &*invocation.kind)?, mutation, invocation);
        if let (Mutation::JsonPatch(_), Ok(patched)) = (mutation, &mutated) {
            check_patched(definition, &*invocation.kind, patched)?;
        }

        let result = match mutated {
            Ok(mutated) => replace_object(review, &*invocation.kind, mutated)?,
            Err(message) => Err(message),
        };
        if let Err(message) = result
            && !definition.fail_open
        {
            return Err(denial_error(review, definition, binding, &message, ""));
        }
    }
    Ok(())
}

/// As upstream, a patched built-in object is decoded strictly, whatever the failure policy.
fn check_patched(definition: &Definition, kind: &dyn Strategy, patched: &Value) -> Result<(), Status> {
    // The object of a subresource may have another kind.
    if matches!(kind.schema(), Schema::Custom(_)) || patched["kind"] != kind.info().kind {
        return Ok(());
    }

    let problems: Vec<String> = match kind.decode(patched.clone()) {
        Ok(decoded) => decoded.unknown.iter().map(ToString::to_string).collect(),
        Err(causes) => causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect(),
    };
    if problems.is_empty() {
        return Ok(());
    }

    let problems = problems.join(", ");
    Err(Status::internal(format!("{} '{}': strict decoding error: {problems}", definition.kind, definition.name)))
}

/// Returns the object with one mutation applied.
fn apply_mutation(
    variables: &CelVariables<'_>,
    mutation: &Mutation,
    invocation: &Invocation<'_>,
) -> Result<Value, String> {
    let kind = &*invocation.kind;
    let inputs = variables.inputs().with("params", &invocation.params);
    let describe = |error: EvalError| error.to_string();
    let mut budget = Budget::for_request();

    match mutation {
        Mutation::ApplyConfiguration(expression) => {
            let change = expression.evaluate(&inputs, &mut budget).map_err(describe)?;
            apply_configuration(kind, &variables.object, &change)
        }
        Mutation::JsonPatch(expression) => {
            let operations = expression.evaluate(&inputs, &mut budget).map_err(describe)?;
            apply_operations(&variables.object, &operations).map_err(|error| error.to_string())
        }
    }
}
