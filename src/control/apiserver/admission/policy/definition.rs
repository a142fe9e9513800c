//! Compiled admission policies.

use super::super::matching::Matcher;
use raftsman_apimachinery::value::At;
use raftsman_cel::{Environment, Expression};
use raftsman_state::Object;
use serde_json::Value;

const MUTATING_KIND: &str = "MutatingAdmissionPolicy";

/// One of a policy's `validations`.
pub(super) struct Validation {
    pub text: String,
    pub expression: Expression,
    pub message: String,
    pub message_expression: Option<Expression>,
    pub reason: String,
}

/// One of a policy's `mutations`.
pub(super) enum Mutation {
    ApplyConfiguration(Expression),
    JsonPatch(Expression),
}

/// One of a policy's `auditAnnotations`.
pub(super) struct AuditAnnotation {
    pub key: String,
    /// The source of `expression`.
    pub text: String,
    pub expression: Expression,
}

/// The type of a policy's parameters.
pub(super) struct ParamKind {
    pub api_version: String,
    pub kind: String,
}

pub(super) struct Definition {
    pub name: String,
    /// `ValidatingAdmissionPolicy` or `MutatingAdmissionPolicy`.
    pub kind: &'static str,
    pub matching: Matcher,
    /// The `matchConditions` that compile.
    pub conditions: Vec<(String, Expression)>,
    /// A match condition does not compile. Unless another one is false, the failure policy applies.
    pub has_broken_condition: bool,
    pub params: Option<ParamKind>,
    /// `failurePolicy: Ignore`: a request that cannot be evaluated is allowed.
    pub fail_open: bool,
    pub validations: Vec<Validation>,
    pub mutations: Vec<Mutation>,
    pub annotations: Vec<AuditAnnotation>,
    /// `reinvocationPolicy: IfNeeded`.
    pub reinvoke_if_needed: bool,
    /// A rule does not compile, for example under stricter limits than when it was written. The failure policy applies.
    pub is_broken: bool,
}

impl Definition {
    pub fn is_mutating(&self) -> bool {
        self.kind == MUTATING_KIND
    }

    /// Parses and compiles a policy.
    pub fn parse(object: &Object, json: &Value) -> Self {
        let spec = json.at("spec");
        let params = spec.at("paramKind");
        let with_params = !params.is_null();

        let base_environment = Environment::for_admission().with_params_if(with_params).with_authorizer();
        let conditions = spec.list("matchConditions").iter().filter_map(|condition| {
            Some((condition.text("name").to_owned(), base_environment.compile(condition.text("expression")).ok()?))
        });
        let conditions: Vec<(String, Expression)> = conditions.collect();

        let mut environment = base_environment.clone().with_mutations();
        for variable in spec.list("variables") {
            let _ = environment.define(variable.text("name"), variable.text("expression"));
        }

        let optional = |text: &str| (!text.is_empty()).then(|| environment.compile(text).ok()).flatten();
        let validation = |rule: &Value| {
            Some(Validation {
                text: rule.text("expression").to_owned(),
                expression: environment.compile(rule.text("expression")).ok()?,
                message: rule.text("message").to_owned(),
                message_expression: optional(rule.text("messageExpression")),
                reason: rule.text("reason").to_owned(),
            })
        };
        let mutation = |rule: &Value| match rule.text("patchType") {
            "JSONPatch" => environment.compile(rule.text("jsonPatch.expression")).ok().map(Mutation::JsonPatch),
            _ => environment.compile(rule.text("applyConfiguration.expression")).ok().map(Mutation::ApplyConfiguration),
        };

        let validates = object.key.resource.plural() == "validatingadmissionpolicies";
        let annotation = |annotation: &Value| {
            let text = annotation.text("valueExpression");
            Some(AuditAnnotation {
                key: annotation.text("key").to_owned(),
                text: text.to_owned(),
                expression: environment.compile(text).ok()?,
            })
        };

        let validations: Vec<Validation> = spec.list("validations").iter().filter_map(validation).collect();
        let mutations: Vec<Mutation> = spec.list("mutations").iter().filter_map(mutation).collect();
        Self {
            reinvoke_if_needed: spec.text("reinvocationPolicy") == "IfNeeded",
            is_broken: validations.len() + mutations.len()
                < spec.list("validations").len() + spec.list("mutations").len(),
            name: object.key.name().to_owned(),
            kind: if validates { "ValidatingAdmissionPolicy" } else { MUTATING_KIND },
            matching: Matcher::from_json(spec.at("matchConstraints")),
            has_broken_condition: conditions.len() < spec.list("matchConditions").len(),
            conditions,
            params: with_params.then(|| ParamKind {
                api_version: params.text("apiVersion").to_owned(),
                kind: params.text("kind").to_owned(),
            }),
            fail_open: spec.text("failurePolicy") == "Ignore",
            validations,
            mutations,
            annotations: spec.list("auditAnnotations").iter().filter_map(annotation).collect(),
        }
    }
}
