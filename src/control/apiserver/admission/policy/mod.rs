//! CEL admission policies (`ValidatingAdmissionPolicy`, `MutatingAdmissionPolicy`) and their bindings.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/validating/dispatcher.go`.

mod binding;
mod definition;
mod mutating;
mod param_access;
mod params;
#[cfg(test)]
mod tests;

pub(super) use mutating::{Mutating, Reinvocable};
pub(super) use param_access::ParamAccess;

use super::webhook::is_exempt;
use super::webhook::request::{CelVariables, conditions_hold, objects};
use super::{AdmissionContext, AdmissionPlugin};
use crate::audit;
use crate::derived::{ByName, Derived};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use binding::Binding;
use definition::{AuditAnnotation, Definition};
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_cel::Budget;
use raftsman_resources::kind::Strategy;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Policies of one kind with their bindings.
struct Policies {
    definitions: Derived<ByName<Definition>>,
    bindings: Derived<ByName<Binding>>,
}

/// One evaluation of a matching policy: there is one for each binding and parameter object.
struct Invocation<'a> {
    definition: &'a Definition,
    binding: &'a Binding,
    kind: Arc<dyn Strategy>,
    params: Value,
    /// Why the policy cannot be evaluated. Its failure policy is `Fail`.
    failure: Option<String>,
}

impl Invocation<'_> {
    /// Evaluates the match conditions against the object in its current form. `None` if the policy is skipped.
    fn check_conditions(self, review: &AdmissionContext<'_>) -> Result<Option<Self>, PlanError> {
        let definition = self.definition;
        let failure = match conditions_hold(&definition.conditions, review, &self.kind, &self.params)? {
            Ok(false) => return Ok(None),
            Ok(true) if definition.has_broken_condition && definition.fail_open => return Ok(None),
            Ok(true) if (definition.has_broken_condition || definition.is_broken) && !definition.fail_open => {
                Some("an expression of the policy does not compile; apply the policy again to see why".to_owned())
            }
            Ok(true) => None,
            Err(_) if definition.fail_open => return Ok(None),
            Err(error) => Some(error.to_string()),
        };

        Ok(Some(Self { failure, ..self }))
    }
}

impl Policies {
    fn new(definitions: &'static str, bindings: &'static str) -> Self {
        Self {
            definitions: Derived::by_name(definitions, |object, json| Some(Definition::parse(object, json))),
            bindings: Derived::by_name(bindings, |object, json| Some(Binding::parse(object, json))),
        }
    }

    fn all(&self, review: &AdmissionContext<'_>) -> (Arc<ByName<Definition>>, Arc<ByName<Binding>>) {
        let view = review.context.view;
        (self.definitions.at(view), self.bindings.at(view))
    }
}

/// The policy invocations whose rules and selectors match a request, in binding order.
fn matching_invocations<'a>(
    review: &AdmissionContext<'_>,
    definitions: &'a ByName<Definition>,
    bindings: &'a ByName<Binding>,
) -> Result<Vec<Invocation<'a>>, PlanError> {
    let mut all = Vec::new();
    if bindings.is_empty() || is_exempt(review) {
        return Ok(all);
    }

    for binding in bindings.values() {
        let Some(definition) = definitions.get(&binding.policy) else { continue };
        let Some(kind) = definition.matching.matching_kind(review) else { continue };
        if binding.matching.as_ref().is_some_and(|matching| !matching.matches_binding(review)) {
            continue;
        }
        if definition.fail_open
            && kind.conversion_webhook().is_some()
            && matches!(objects(review, &*kind), Err(PlanError::Rejected(_)))
        {
            continue;
        }

        let params = match params::resolve(review, definition, binding) {
            Ok(params) => params,
            Err(_) if definition.fail_open => continue,
            // A request that the match conditions exclude does not depend on the parameters.
            Err(_) if matches!(conditions_hold(&definition.conditions, review, &kind, &Value::Null)?, Ok(false)) => {
                continue;
            }
            Err(message) => {
                let reason = if definition.is_mutating() { "Forbidden" } else { "Invalid" };
                return Err(denial_error(review, definition, binding, &message, reason));
            }
        };

        for params in params {
            all.push(Invocation { definition, binding, kind: kind.clone(), params, failure: None });
        }
    }

    Ok(all)
}

/// The error for a denied request, worded as upstream words it.
fn denial_error(
    review: &AdmissionContext<'_>,
    definition: &Definition,
    binding: &Binding,
    detail: &str,
    reason: &str,
) -> PlanError {
    let info = review.target.info();
    let message =
        format!("{} '{}' with binding '{}' denied request: {detail}", definition.kind, definition.name, binding.name);
    let mut status = Status::forbidden(info.group, info.plural, &review.target.name, &message);
    (status.code, status.reason) = match reason {
        "Unauthorized" => (401, "Unauthorized"),
        "Forbidden" => (403, "Forbidden"),
        "RequestEntityTooLarge" => (413, "RequestEntityTooLarge"),
        _ if definition.is_mutating() => (403, "Invalid"),
        _ => (422, "Invalid"),
    };

    if let Some(details) = &mut status.details {
        let cause = Cause { reason: String::new(), message, field: String::new() };
        details["causes"] = json!([{ "message": cause.message }]);
    }

    status.into()
}

/// Upstream's `ValidatingAdmissionPolicy`.
pub(super) struct Validating(Policies);

impl Default for Validating {
    fn default() -> Self {
        Self(Policies::new(
            "admissionregistration.k8s.io/validatingadmissionpolicies",
            "admissionregistration.k8s.io/validatingadmissionpolicybindings",
        ))
    }
}

impl AdmissionPlugin for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let (definitions, bindings) = self.0.all(review);
        let mut denial = None;
        let mut annotations = AuditAnnotations::new();

        for invocation in matching_invocations(review, &definitions, &bindings)? {
            let Invocation { definition, binding, .. } = invocation;
            let Some(invocation) = invocation.check_conditions(review)? else { continue };

            for Violation { index, message, reason } in violations(review, definition, &invocation, &mut annotations)? {
                // A failed audit annotation denies the request regardless of `validationActions`.
                let is_annotation_error = invocation.failure.is_none() && index == definition.validations.len();
                if binding.warns && !is_annotation_error {
                    let kind = definition.kind;
                    let name = &definition.name;
                    let binding_name = &binding.name;
                    review
                        .warnings
                        .add(format!("Validation failed for {kind} '{name}' with binding '{binding_name}': {message}"));
                }
                if binding.audits && !is_annotation_error {
                    let failure = json!([{
                        "message": message, "policy": definition.name, "binding": binding.name, "expressionIndex": index,
                        "validationActions": binding.actions,
                    }]);
                    let key = "validation.policy.admission.k8s.io/validation_failure";
                    audit::annotate(key, failure.to_string());
                }
                if binding.denies || is_annotation_error {
                    denial.get_or_insert_with(|| denial_error(review, definition, binding, &message, &reason));
                }
            }
        }

        annotations.into_iter().for_each(|(key, values)| audit::annotate(key, values.join(", ")));
        denial.map_or(Ok(()), Err)
    }
}

/// Audit annotation values, keyed by `policy/key`.
type AuditAnnotations = BTreeMap<String, Vec<String>>;

/// Longer audit annotation values are truncated.
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

/// A validation that does not hold, or an expression that cannot be evaluated.
struct Violation {
    /// The index of the validation. For an audit annotation, the number of validations.
    index: usize,
    message: String,
    /// The `reason` of the status; empty for the default.
    reason: String,
}

impl Violation {
    fn error(index: usize, message: String) -> Self {
        Self { index, message, reason: String::new() }
    }
}

/// Evaluates a policy's validations, and adds the values of its audit annotations to `annotations`.
fn violations(
    review: &AdmissionContext<'_>,
    definition: &Definition,
    invocation: &Invocation<'_>,
    annotations: &mut AuditAnnotations,
) -> Result<Vec<Violation>, PlanError> {
    if let Some(message) = &invocation.failure {
        return Ok(vec![Violation::error(0, message.clone())]);
    }

    let variables = CelVariables::new(review, &*invocation.kind)?;
    let inputs = variables.inputs().with("params", &invocation.params);
    let mut budget = Budget::for_request();

    let mut violations = Vec::new();
    for (index, rule) in definition.validations.iter().enumerate() {
        match rule.expression.evaluate(&inputs, &mut budget) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => {
                let custom_message = rule
                    .message_expression
                    .as_ref()
                    .and_then(|custom_message| custom_message.evaluate(&inputs, &mut budget).ok());
                let custom_message = custom_message
                    .as_ref()
                    .and_then(Value::as_str)
                    .map(str::trim)
                    .filter(|custom_message| !custom_message.is_empty());
                let message = match custom_message {
                    Some(custom_message) => custom_message.to_owned(),
                    None if rule.message.is_empty() => format!("failed expression: {}", rule.text.trim()),
                    None => rule.message.clone(),
                };
                violations.push(Violation { index, message, reason: rule.reason.clone() });
            }
            Err(_) if definition.fail_open => {}
            Err(error) => {
                let message = format!("expression '{}' resulted in error: {error}", rule.text);
                violations.push(Violation::error(index, message));
            }
        }
    }

    for AuditAnnotation { key, text, expression } in &definition.annotations {
        let message = match expression.evaluate(&inputs, &mut budget) {
            Ok(Value::Null) => continue,
            Ok(Value::String(value)) => {
                let chars = value
                    .trim()
                    .char_indices()
                    .take_while(|(offset, ch)| offset + ch.len_utf8() <= MAX_ANNOTATION_BYTES);
                let truncated: String = chars.map(|(_, ch)| ch).collect();
                if !truncated.is_empty() {
                    let all = annotations.entry(format!("{}/{key}", definition.name)).or_default();
                    if !all.contains(&truncated) {
                        all.push(truncated);
                    }
                }
                continue;
            }
            Ok(_) => format!(
                "valueExpression '{text}' resulted in unsupported return type. Return type must be either string or null."
            ),
            Err(error) => format!("valueExpression '{text}' resulted in error: {error}"),
        };
        if !definition.fail_open {
            violations.push(Violation::error(definition.validations.len(), message));
        }
    }

    Ok(violations)
}
