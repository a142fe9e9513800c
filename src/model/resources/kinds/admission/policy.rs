//! `ValidatingAdmissionPolicy` and `MutatingAdmissionPolicy`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/admissionregistration/validatingadmissionpolicy/strategy.go`
//! - strategy: `pkg/registry/admissionregistration/mutatingadmissionpolicy/strategy.go`
//! - defaults: `pkg/apis/admissionregistration/v1/defaults.go`
//! - validation: `pkg/apis/admissionregistration/validation/validation.go`

use super::{FAILURE_POLICIES, REINVOCATION_POLICIES, field_ref, info, param_kind_cell, reserved_name_warnings, rules};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{ALL_BUT_STATUS, conditions, one_of, supported, text as text_of};
use crate::kinds::columns::{self, AGE, NAME, integer, text};
use crate::kinds::expressions;
use k8s_openapi::api::admissionregistration::v1 as admission;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_cel::Environment;
use serde_json::{Value, json};
use std::collections::HashSet;

/// CEL expressions that can reject a request.
pub struct ValidatingAdmissionPolicy;

/// CEL expressions that can mutate the object of a request.
pub struct MutatingAdmissionPolicy;

const PARAM_KIND: Column =
    text("ParamKind", "ParamKind specifies the kind of resources used to parameterize this policy");
const MAX_AUDIT_ANNOTATIONS: usize = 20;
const MAX_VALUE_EXPRESSION_LEN: usize = 5 * 1024;
const REASONS: &[&str] = &["Forbidden", "Invalid", "RequestEntityTooLarge"];

/// CEL keywords, which cannot be identifiers.
const CEL_RESERVED_WORDS: &[&str] = &[
    "as",
    "break",
    "const",
    "continue",
    "else",
    "false",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "null",
    "package",
    "return",
    "true",
    "var",
    "void",
    "while",
];

fn default(object: &mut Value) {
    set_default(object, "spec", json!({}));
    set_default(object, "spec.failurePolicy", "Fail");
    rules::default_resources(object, "spec.matchConstraints");
}

impl Kind for ValidatingAdmissionPolicy {
    type Object = admission::ValidatingAdmissionPolicy;

    const INFO: KindInfo = info(
        "ValidatingAdmissionPolicy",
        "validatingadmissionpolicies",
        "validatingadmissionpolicy",
        &[Subresource::Status],
    );

    const COLUMNS: &'static [Column] = &[
        NAME,
        integer("Validations", "Validations indicates the number of validation rules defined in this configuration"),
        PARAM_KIND,
        AGE,
    ];

    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;
    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
        set_default(object, "status", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let name = object.metadata.name.as_deref().unwrap_or("");
        let spec = object.spec.clone().unwrap_or_default();

        let mut causes = supported("spec.failurePolicy", &spec.failure_policy, FAILURE_POLICIES);
        causes.extend(validate_params_and_constraints(&spec.param_kind, &spec.match_constraints));

        let mut message_environment = Environment::for_admission().with_params_if(spec.param_kind.is_some());
        let mut environment = message_environment.clone().with_authorizer();
        let match_conditions = spec.match_conditions.as_deref();
        causes.extend(rules::validate_match_conditions(match_conditions, "spec.matchConditions", &environment));

        causes.extend(define_variables(&mut environment, spec.variables.as_deref()));
        define_variables(&mut message_environment, spec.variables.as_deref());
        causes.extend(validate_validations(&spec, &environment, &message_environment));
        causes.extend(validate_audit_annotations(spec.audit_annotations.as_deref(), name, &environment));
        causes.extend(object.status.iter().flat_map(validate_status));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let count = object.list("spec.validations").len();
        vec![columns::name(object), count.into(), param_kind_cell(object), columns::age(object, now)]
    }
}

impl Kind for MutatingAdmissionPolicy {
    type Object = admission::MutatingAdmissionPolicy;

    const INFO: KindInfo = info("MutatingAdmissionPolicy", "mutatingadmissionpolicies", "mutatingadmissionpolicy", &[]);

    const COLUMNS: &'static [Column] = &[
        NAME,
        integer("Mutations", "Mutation indicates the number of mutations rules defined in this configuration"),
        PARAM_KIND,
        AGE,
    ];

    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();

        let mut causes = supported("spec.failurePolicy", &spec.failure_policy, FAILURE_POLICIES);
        causes.extend(validate_params_and_constraints(&spec.param_kind, &spec.match_constraints));
        let constraints = spec.match_constraints.iter();
        causes.extend(constraints.flat_map(|constraints| rules::forbid_delete(constraints, "spec.matchConstraints")));

        let mut environment = Environment::for_admission().with_params_if(spec.param_kind.is_some()).with_authorizer();
        let match_conditions = spec.match_conditions.as_deref();
        causes.extend(rules::validate_match_conditions(match_conditions, "spec.matchConditions", &environment));

        // Variables cannot construct `Object` or `JSONPatch`.
        causes.extend(define_variables(&mut environment, spec.variables.as_deref()));
        let environment = environment.with_mutations();

        let mutations = spec.mutations.as_deref().unwrap_or_default();
        if mutations.is_empty() {
            causes.push(Cause::required("spec.mutations", "mutations must contain at least one item"));
        }
        for (index, mutation) in mutations.iter().enumerate() {
            causes.extend(validate_mutation(mutation, &format!("spec.mutations[{index}]"), &environment));
        }

        causes.extend(one_of("spec.reinvocationPolicy", &spec.reinvocation_policy, REINVOCATION_POLICIES));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let count = object.list("spec.mutations").len();
        vec![columns::name(object), count.into(), param_kind_cell(object), columns::age(object, now)]
    }
}

/// Validates `paramKind` and `matchConstraints`.
fn validate_params_and_constraints(
    kind: &Option<admission::ParamKind>,
    resources: &Option<admission::MatchResources>,
) -> Vec<Cause> {
    let mut causes: Vec<Cause> = kind.iter().flat_map(|kind| validate_param_kind(kind, "spec.paramKind")).collect();

    let path = "spec.matchConstraints";
    let Some(resources) = resources else {
        causes.push(Cause::required(path, ""));
        return causes;
    };

    causes.extend(rules::validate_match_resources(resources, path));
    if resources.resource_rules.as_ref().is_none_or(Vec::is_empty) {
        causes.push(Cause::required(format!("{path}.resourceRules"), ""));
    }

    causes
}

fn validate_param_kind(kind: &admission::ParamKind, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();

    let api_version = text_of(&kind.api_version);
    let at = format!("{path}.apiVersion");
    let (group, version_name) = api_version.split_once('/').unwrap_or(("", api_version));
    if api_version.is_empty() {
        causes.push(Cause::required(&at, ""));
    } else if version_name.contains('/') {
        causes.push(Cause::invalid(&at, api_version, format!("unexpected GroupVersion string: {api_version}")));
    } else {
        let errors = if group.is_empty() { Vec::new() } else { format::dns_subdomain(group) };
        if !errors.is_empty() {
            causes.push(Cause::invalid(&at, group, errors.join(",")));
        }

        let errors = format::dns_1035_label(version_name);
        if version_name.is_empty() {
            causes.push(Cause::invalid(&at, api_version, "version must be specified"));
        } else if !errors.is_empty() {
            causes.push(Cause::invalid(&at, version_name, errors.join(",")));
        }
    }

    let name = text_of(&kind.kind);
    let at = format!("{path}.kind");
    let errors = format::dns_1035_label(&name.to_lowercase());
    if name.is_empty() {
        causes.push(Cause::required(at, ""));
    } else if !errors.is_empty() {
        let detail = format!("may have mixed case, but should otherwise match: {}", errors.join(","));
        causes.push(Cause::invalid(at, name, detail));
    }

    causes
}

fn is_identifier(name: &str) -> bool {
    let inner = |byte: u8| byte == b'_' || byte.is_ascii_alphanumeric();
    !name.starts_with(|first: char| first.is_ascii_digit())
        && name.bytes().all(inner)
        && !CEL_RESERVED_WORDS.contains(&name)
}

/// Validates variables and defines them in `environment` for later expressions.
fn define_variables(environment: &mut Environment<'_>, variables: Option<&[admission::Variable]>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, variable) in variables.unwrap_or_default().iter().enumerate() {
        let at = |field: &str| format!("spec.variables[{index}].{field}");
        if variable.name.trim().is_empty() {
            causes.push(Cause::required(at("name"), "name is not specified"));
        } else if !is_identifier(&variable.name) {
            let detail = "must be a valid CEL identifier";
            causes.push(Cause::invalid(at("name"), variable.name.as_str(), detail));
        }

        if variable.expression.trim().is_empty() {
            causes.push(Cause::required(at("expression"), "expression is not specified"));
        } else if let Err(error) = environment.define(&variable.name, &variable.expression) {
            causes.push(Cause::invalid(at("expression"), variable.expression.as_str(), error));
            // Define a placeholder, so that expressions using the variable are not reported too.
            let _ = environment.define(&variable.name, "dyn(0)");
        }
    }

    causes
}

fn validate_validations(
    spec: &admission::ValidatingAdmissionPolicySpec,
    environment: &Environment<'_>,
    message_environment: &Environment<'_>,
) -> Vec<Cause> {
    let validations = spec.validations.as_deref().unwrap_or_default();
    if validations.is_empty() && spec.audit_annotations.as_ref().is_none_or(Vec::is_empty) {
        let detail = "validations or auditAnnotations must contain at least one item";
        return ["spec.validations", "spec.auditAnnotations"].map(|path| Cause::required(path, detail)).to_vec();
    }

    let mut causes = Vec::new();
    for (index, validation) in validations.iter().enumerate() {
        let at = |field: &str| format!("spec.validations[{index}].{field}");
        if validation.expression.trim().is_empty() {
            causes.push(Cause::required(at("expression"), "expression is not specified"));
        } else {
            causes.extend(expressions::check(environment, &validation.expression, &["bool"], &at("expression")));
        }

        for (field, value) in [("messageExpression", &validation.message_expression), ("message", &validation.message)]
        {
            let value = text_of(value);
            if !value.is_empty() && value.trim().is_empty() {
                causes.push(Cause::invalid(at(field), value, "must be non-empty if specified"));
            } else if field == "message" && value.trim().contains(['\n', '\r']) {
                causes.push(Cause::invalid(at(field), value, "must not contain line breaks"));
            } else if field == "messageExpression" && !value.is_empty() {
                causes.extend(expressions::check(message_environment, value, &["string"], &at(field)));
            }
        }

        causes.extend(supported(&at("reason"), &validation.reason, REASONS));
    }

    causes
}

fn validate_audit_annotations(
    annotations: Option<&[admission::AuditAnnotation]>,
    name: &str,
    environment: &Environment<'_>,
) -> Vec<Cause> {
    let annotations = annotations.unwrap_or_default();
    let mut causes = Vec::new();
    if annotations.len() > MAX_AUDIT_ANNOTATIONS {
        let detail = format!("must not have more than {MAX_AUDIT_ANNOTATIONS} auditAnnotations");
        causes.push(Cause::invalid("spec.auditAnnotations", json!(annotations), detail));
    }

    let mut keys = HashSet::new();
    for (index, annotation) in annotations.iter().enumerate() {
        let at = |field: &str| format!("spec.auditAnnotations[{index}].{field}");
        if name.is_empty() {
            let detail = "requires metadata.name be non-empty";
            causes.push(Cause::invalid(at("key"), annotation.key.as_str(), detail));
        } else {
            let key = format!("{name}/{}", annotation.key);
            causes.extend(invalid_each(&at("key"), &key, format::qualified_name(&key)));
        }

        let expression = annotation.value_expression.trim();
        if expression.is_empty() {
            causes.push(Cause::required(at("valueExpression"), "valueExpression is not specified"));
        } else if expression.len() > MAX_VALUE_EXPRESSION_LEN {
            let detail = format!("must not exceed {MAX_VALUE_EXPRESSION_LEN} bytes in length");
            causes.push(Cause::required(at("valueExpression"), &detail));
        } else {
            let result_types = ["string", "null_type"];
            causes.extend(expressions::check(environment, expression, &result_types, &at("valueExpression")));
        }

        if !keys.insert(&annotation.key) {
            causes.push(Cause::duplicate(at("key"), annotation.key.as_str()));
        }
    }

    causes
}

fn validate_status(status: &admission::ValidatingAdmissionPolicyStatus) -> Vec<Cause> {
    let warnings = status.type_checking.iter().flat_map(|warnings| warnings.expression_warnings.iter().flatten());
    let mut causes = Vec::new();
    for (index, warning) in warnings.enumerate() {
        let path = format!("status.typeChecking.expressionWarnings[{index}]");
        if warning.warning.is_empty() {
            causes.push(Cause::required(format!("{path}.warning"), ""));
        }
        causes.extend(field_ref::validate(&warning.field_ref, &format!("{path}.fieldRef")));
    }

    causes.extend(conditions("status.conditions", status.conditions.as_deref()));
    causes
}

fn validate_mutation(mutation: &admission::Mutation, path: &str, environment: &Environment<'_>) -> Vec<Cause> {
    let patch = mutation.json_patch.as_ref().map(|patch| &patch.expression);
    let configuration = mutation.apply_configuration.as_ref().map(|configuration| &configuration.expression);
    let patch = ("jsonPatch", patch, "list(JSONPatch)");
    let configuration = ("applyConfiguration", configuration, "Object");

    let kind = mutation.patch_type.as_str();
    let (selected, other) = match kind {
        "" => return vec![Cause::required(format!("{path}.patchType"), "")],
        "JSONPatch" => (patch, configuration),
        "ApplyConfiguration" => (configuration, patch),
        _ => {
            let supported_values = ["ApplyConfiguration", "JSONPatch"];
            return vec![Cause::not_supported(format!("{path}.patchType"), kind, &supported_values)];
        }
    };

    let mut causes = Vec::new();
    let at = format!("{path}.{}", selected.0);
    match selected.1 {
        None => causes.push(Cause::required(at, &format!("must be specified when patchType is {kind}"))),
        Some(expression) if text_of(expression).trim().is_empty() => {
            causes.push(Cause::required(format!("{at}.expression"), ""));
        }
        Some(expression) => {
            let text = text_of(expression).trim();
            causes.extend(expressions::check(environment, text, &[selected.2], &format!("{at}.expression")));
        }
    }

    if other.1.is_some() {
        let detail = format!("must not be specified when patchType is {kind}");
        causes.push(Cause::invalid(format!("{path}.{}", other.0), format!("{{{}}}", other.0), detail));
    }

    causes
}
