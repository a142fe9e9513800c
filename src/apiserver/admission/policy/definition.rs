//! A policy, compiled.

use super::super::matching::Matching;
use raftsman_api::cel::{Environment, Expression};
use raftsman_api::value::At;
use raftsman_state::Object;
use serde_json::Value;

/// One of a policy's `validations`.
pub(super) struct Validation {
    pub text: String,
    pub expression: Expression,
    pub message: String,
    pub words: Option<Expression>,
    pub reason: String,
}

/// One of a policy's `mutations`.
pub(super) enum Mutation {
    /// `ApplyConfiguration`.
    Configuration(Expression),
    /// `JSONPatch`.
    Operations(Expression),
}

/// A policy.
pub(super) struct Definition {
    pub name: String,
    /// `ValidatingAdmissionPolicy` or `MutatingAdmissionPolicy`.
    pub kind: &'static str,
    pub matching: Matching,
    pub conditions: Vec<(String, Expression)>,
    /// `apiVersion` and `kind` of its parameters.
    pub params: Option<(String, String)>,
    /// What cannot be judged counts as allowed.
    pub ignored: bool,
    pub validations: Vec<Validation>,
    pub mutations: Vec<Mutation>,
    /// `auditAnnotations`: their keys, expressions as they were written, and compiled.
    pub annotations: Vec<(String, String, Expression)>,
    /// `reinvocationPolicy: IfNeeded`.
    pub reinvoked: bool,
    /// A rule does not compile, for example under stricter limits than when it was written. The failure policy applies.
    pub is_broken: bool,
}

impl Definition {
    /// Reads and compiles a policy.
    pub fn read(object: &Object, json: &Value) -> Vec<Self> {
        let spec = json.at("spec");
        let params = spec.at("paramKind");
        let with_params = !params.is_null();
        let plain = Environment::for_admission(with_params, true);
        let conditions = spec.list("matchConditions").iter().filter_map(|condition| {
            Some((condition.text("name").to_owned(), plain.compile(condition.text("expression")).ok()?))
        });
        let mut environment = plain.clone().with_mutations();
        for variable in spec.list("variables") {
            let _ = environment.define(variable.text("name"), variable.text("expression"));
        }
        let optional = |text: &str| (!text.is_empty()).then(|| environment.compile(text).ok()).flatten();
        let validation = |rule: &Value| {
            Some(Validation {
                text: rule.text("expression").to_owned(),
                expression: environment.compile(rule.text("expression")).ok()?,
                message: rule.text("message").to_owned(),
                words: optional(rule.text("messageExpression")),
                reason: rule.text("reason").to_owned(),
            })
        };
        let mutation = |rule: &Value| match rule.text("patchType") {
            "JSONPatch" => environment.compile(rule.text("jsonPatch.expression")).ok().map(Mutation::Operations),
            _ => environment.compile(rule.text("applyConfiguration.expression")).ok().map(Mutation::Configuration),
        };
        let validates = object.key.resource.plural() == "validatingadmissionpolicies";
        let annotation = |one: &Value| {
            let text = one.text("valueExpression");
            Some((one.text("key").to_owned(), text.to_owned(), environment.compile(text).ok()?))
        };
        let validations: Vec<Validation> = spec.list("validations").iter().filter_map(validation).collect();
        let mutations: Vec<Mutation> = spec.list("mutations").iter().filter_map(mutation).collect();
        vec![Self {
            reinvoked: spec.text("reinvocationPolicy") == "IfNeeded",
            is_broken: validations.len() + mutations.len()
                < spec.list("validations").len() + spec.list("mutations").len(),
            name: object.key.name().to_owned(),
            kind: if validates { "ValidatingAdmissionPolicy" } else { "MutatingAdmissionPolicy" },
            matching: Matching::read(spec.at("matchConstraints")),
            conditions: conditions.collect(),
            params: with_params.then(|| (params.text("apiVersion").to_owned(), params.text("kind").to_owned())),
            ignored: spec.text("failurePolicy") == "Ignore",
            validations,
            mutations,
            annotations: spec.list("auditAnnotations").iter().filter_map(annotation).collect(),
        }]
    }
}
