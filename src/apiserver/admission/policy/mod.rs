//! Admission policies: rules in CEL that objects of the cluster hold, and what they are bound to.

mod binding;
mod definition;
mod param_access;
mod params;
#[cfg(test)]
mod tests;

pub(super) use param_access::ParamAccess;

use super::webhook::is_exempt;
use super::webhook::request::{Told, conditions_hold, objects, take_in};
use super::{Admission, Operation, Review};
use crate::audit;
use crate::kept::Kept;
use crate::outside::Halt;
use crate::write::Effects;
use binding::Binding;
use definition::{Definition, Mutation};
use raftsman_api::cel::{Budget, Fault, apply_configuration, apply_operations};
use raftsman_api::kind::Strategy;
use raftsman_api::status::{Cause, Status};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Policies of one kind with their bindings.
struct Policies {
    definitions: Kept<Definition>,
    bindings: Kept<Binding>,
}

/// A policy that applies to a request, once for each of its parameters.
struct Applied {
    definition: usize,
    binding: usize,
    kind: Arc<dyn Strategy>,
    params: Value,
    /// Why the policy cannot be evaluated. Its failure policy is `Fail`.
    failure: Option<String>,
}

impl Policies {
    fn of(definitions: &'static str, bindings: &'static str) -> Self {
        Self { definitions: Kept::of(definitions), bindings: Kept::of(bindings) }
    }

    fn all(&self, review: &Review<'_>) -> (Arc<Vec<Definition>>, Arc<Vec<Binding>>) {
        let view = review.known.view;
        (self.definitions.get(view, Definition::read), self.bindings.get(view, Binding::read))
    }
}

/// What applies to a request, in the order of the bindings.
fn applied(review: &Review<'_>, definitions: &[Definition], bindings: &[Binding]) -> Result<Vec<Applied>, Halt> {
    let mut all = Vec::new();
    if bindings.is_empty() || is_exempt(review) {
        return Ok(all);
    }
    for (binding, bound) in bindings.iter().enumerate() {
        let found = definitions.iter().position(|definition| definition.name == bound.policy);
        let Some((place, definition)) = found.and_then(|place| Some((place, definitions.get(place)?))) else {
            continue;
        };
        let Some(kind) = definition.matching.kind(review) else { continue };
        if bound.matching.as_ref().is_some_and(|matching| !matching.narrows_to(review)) {
            continue;
        }
        if definition.ignored && kind.converter().is_some() && matches!(objects(review, &*kind), Err(Halt::Refused(_)))
        {
            continue;
        }
        let params = match params::of(review, definition, bound) {
            Ok(params) => params,
            Err(_) if definition.ignored => continue,
            // A request that the conditions leave out does not depend on the parameters.
            Err(_) if matches!(conditions_hold(&definition.conditions, review, &kind, &Value::Null)?, Ok(false)) => {
                continue;
            }
            Err(why) => return Err(refused(review, definition, bound, &why, "")),
        };
        for params in params {
            let failure = match conditions_hold(&definition.conditions, review, &kind, &params)? {
                Ok(false) => continue,
                Ok(true) if definition.is_broken && !definition.ignored => {
                    Some("an expression of the policy does not compile; apply the policy again to see why".to_owned())
                }
                Ok(true) => None,
                Err(_) if definition.ignored => continue,
                Err(fault) => Some(fault.to_string()),
            };
            all.push(Applied { definition: place, binding, kind: kind.clone(), params, failure });
        }
    }
    Ok(all)
}

/// The refusal of a request in upstream's words.
fn refused(review: &Review<'_>, definition: &Definition, binding: &Binding, why: &str, reason: &str) -> Halt {
    let info = review.target.info();
    let message =
        format!("{} '{}' with binding '{}' denied request: {why}", definition.kind, definition.name, binding.name);
    let mut status = Status::forbidden(info.group, info.plural, &review.target.name, &message);
    (status.code, status.reason) = match reason {
        "Unauthorized" => (401, "Unauthorized"),
        "Forbidden" => (403, "Forbidden"),
        "RequestEntityTooLarge" => (413, "RequestEntityTooLarge"),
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
        Self(Policies::of(
            "admissionregistration.k8s.io/validatingadmissionpolicies",
            "admissionregistration.k8s.io/validatingadmissionpolicybindings",
        ))
    }
}

impl Admission for Validating {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn validate(&self, review: &Review<'_>, _: &mut Effects) -> Result<(), Halt> {
        let (definitions, bindings) = self.0.all(review);
        let (mut denial, mut notes) = (None, Notes::new());
        for one in applied(review, &definitions, &bindings)? {
            let (Some(definition), Some(binding)) = (definitions.get(one.definition), bindings.get(one.binding)) else {
                continue;
            };
            for (place, why, reason) in violations(review, definition, &one, &mut notes)? {
                // What cannot be noted is refused, whatever else becomes of violations.
                let unnoted = one.failure.is_none() && place == definition.validations.len();
                if binding.warns && !unnoted {
                    let kind = definition.kind;
                    let (name, bound) = (&definition.name, &binding.name);
                    review.warnings.add(format!("Validation failed for {kind} '{name}' with binding '{bound}': {why}"));
                }
                if binding.audits && !unnoted {
                    let failure = json!([{
                        "message": why, "policy": definition.name, "binding": binding.name, "expressionIndex": place,
                        "validationActions": binding.actions,
                    }]);
                    let key = "validation.policy.admission.k8s.io/validation_failure";
                    audit::annotate(key, failure.to_string());
                }
                if binding.denies || unnoted {
                    denial.get_or_insert_with(|| refused(review, definition, binding, &why, &reason));
                }
            }
        }
        notes.into_iter().for_each(|(key, values)| audit::annotate(key, values.join(", ")));
        denial.map_or(Ok(()), Err)
    }
}

/// What policies want the audit log to say: by their names and keys.
type Notes = BTreeMap<String, Vec<String>>;

/// Longer notes are cut, in bytes.
const NOTE_MOST: usize = 10 * 1024;

/// What a policy holds against a request: by which of its rules, in which words, and for which reason.
fn violations(
    review: &Review<'_>,
    definition: &Definition,
    one: &Applied,
    notes: &mut Notes,
) -> Result<Vec<(usize, String, String)>, Halt> {
    if let Some(why) = &one.failure {
        return Ok(vec![(0, why.clone(), String::new())]);
    }
    let told = Told::of(review, &*one.kind)?;
    let inputs = told.inputs().with("params", &one.params);
    let (mut budget, mut found) = (Budget::for_request(), Vec::new());
    for (place, rule) in definition.validations.iter().enumerate() {
        match rule.expression.evaluate(&inputs, &mut budget) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => {
                let words = rule.words.as_ref().and_then(|words| words.evaluate(&inputs, &mut budget).ok());
                let words = words.as_ref().and_then(Value::as_str).map(str::trim).filter(|words| !words.is_empty());
                let why = match words {
                    Some(words) => words.to_owned(),
                    None if rule.message.is_empty() => format!("failed expression: {}", rule.text.trim()),
                    None => rule.message.clone(),
                };
                found.push((place, why, rule.reason.clone()));
            }
            Err(_) if definition.ignored => {}
            Err(fault) => {
                found.push((place, format!("expression '{}' resulted in error: {fault}", rule.text), String::new()));
            }
        }
    }
    for (key, text, expression) in &definition.annotations {
        let why = match expression.evaluate(&inputs, &mut budget) {
            Ok(Value::Null) => continue,
            Ok(Value::String(value)) => {
                let letters =
                    value.trim().char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= NOTE_MOST);
                let cut: String = letters.map(|(_, letter)| letter).collect();
                if !cut.is_empty() {
                    let all = notes.entry(format!("{}/{key}", definition.name)).or_default();
                    if !all.contains(&cut) {
                        all.push(cut);
                    }
                }
                continue;
            }
            Ok(_) => format!(
                "valueExpression '{text}' resulted in unsupported return type. Return type must be either string or null."
            ),
            Err(fault) => format!("valueExpression '{text}' resulted in error: {fault}"),
        };
        if !definition.ignored {
            found.push((definition.validations.len(), why, String::new()));
        }
    }
    Ok(found)
}

/// Upstream's `MutatingAdmissionPolicy`.
pub(super) struct Mutating(Policies);

impl Default for Mutating {
    fn default() -> Self {
        Self(Policies::of(
            "admissionregistration.k8s.io/mutatingadmissionpolicies",
            "admissionregistration.k8s.io/mutatingadmissionpolicybindings",
        ))
    }
}

impl Admission for Mutating {
    fn name(&self) -> &'static str {
        "MutatingAdmissionPolicy"
    }

    fn mutate(&self, review: &mut Review<'_>) -> Result<(), Halt> {
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }
        let (definitions, bindings) = self.0.all(review);
        // Policies that run again if a later one changes the object, each with the object as it left it.
        let mut reinvoked = Vec::new();
        for one in applied(review, &definitions, &bindings)? {
            let (Some(definition), Some(binding)) = (definitions.get(one.definition), bindings.get(one.binding)) else {
                continue;
            };
            apply(review, definition, binding, &one)?;
            if definition.reinvoked {
                reinvoked.push((definition, binding, one, review.object.clone()));
            }
        }
        for (definition, binding, one, left) in reinvoked {
            if left != *review.object {
                apply(review, definition, binding, &one)?;
            }
        }
        Ok(())
    }
}

/// Applies the mutations of one policy.
fn apply(review: &mut Review<'_>, definition: &Definition, binding: &Binding, one: &Applied) -> Result<(), Halt> {
    if let Some(why) = &one.failure {
        return Err(refused(review, definition, binding, why, ""));
    }
    for mutation in &definition.mutations {
        let made = changed(&Told::of(review, &*one.kind)?, mutation, one);
        let taken = match made {
            Ok(made) => take_in(review, &*one.kind, made)?,
            Err(why) => Err(why),
        };
        match taken {
            Err(why) if !definition.ignored => return Err(refused(review, definition, binding, &why, "")),
            _ => {}
        }
    }
    Ok(())
}

/// The object that a mutation makes of the present one.
fn changed(told: &Told<'_>, mutation: &Mutation, one: &Applied) -> Result<Value, String> {
    let kind = &*one.kind;
    let inputs = told.inputs().with("params", &one.params);
    let said = |fault: Fault| fault.to_string();
    let mut budget = Budget::for_request();
    match mutation {
        Mutation::Configuration(expression) => {
            let change = expression.evaluate(&inputs, &mut budget).map_err(said)?;
            apply_configuration(kind, &told.object, &change)
        }
        Mutation::Operations(expression) => {
            let operations = expression.evaluate(&inputs, &mut budget).map_err(said)?;
            apply_operations(&told.object, &operations).map_err(|error| error.to_string())
        }
    }
}
