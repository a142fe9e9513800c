//! `ValidatingAdmissionPolicyBinding` and `MutatingAdmissionPolicyBinding`: the resources that a policy applies to, and
//! its parameters.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/admissionregistration/validatingadmissionpolicybinding/strategy.go`
//! - strategy: `pkg/registry/admissionregistration/mutatingadmissionpolicybinding/strategy.go`
//! - defaults: `pkg/apis/admissionregistration/v1/defaults.go`
//! - validation: `pkg/apis/admissionregistration/validation/validation.go`

use super::{info, reserved_name_warnings, rules};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{one_of, subdomain, text as text_of};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::template::label_selector;
use k8s_openapi::api::admissionregistration::v1 as admission;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set_default};
use serde_json::{Value, json};
use std::collections::HashSet;

pub struct ValidatingAdmissionPolicyBinding;

pub struct MutatingAdmissionPolicyBinding;

const COLUMNS: &[Column] = &[
    NAME,
    text("PolicyName", "PolicyName indicates the policy definition which the policy binding binded to"),
    text("ParamRef", "ParamRef indicates the param resource which sets the configuration param"),
    AGE,
];
const ACTIONS: &[&str] = &["Audit", "Deny", "Warn"];

fn default(object: &mut Value) {
    set_default(object, "spec", json!({}));
    rules::default_resources(object, "spec.matchResources");
}

fn cells(object: &Value, now: &str) -> Vec<Value> {
    let param = object.at("spec.paramRef");
    let reference = match (param.text("namespace"), param.text("name")) {
        (_, "") if param.has("selector") => Selector::format_json(param.at("selector")),
        (_, "") => "<unset>".to_owned(),
        // The binding does not say whether the parameter kind is namespaced.
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    };
    vec![columns::name(object), object.text("spec.policyName").into(), reference.into(), columns::age(object, now)]
}

impl Kind for ValidatingAdmissionPolicyBinding {
    type Object = admission::ValidatingAdmissionPolicyBinding;

    const INFO: KindInfo = info(
        "ValidatingAdmissionPolicyBinding",
        "validatingadmissionpolicybindings",
        "validatingadmissionpolicybinding",
        &[],
    );
    const COLUMNS: &'static [Column] = COLUMNS;
    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = subdomain("spec.policyName", &spec.policy_name);
        causes.extend(validate_binding(&spec.param_ref, &spec.match_resources));
        causes.extend(validate_actions(&spec.validation_actions));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

impl Kind for MutatingAdmissionPolicyBinding {
    type Object = admission::MutatingAdmissionPolicyBinding;

    const INFO: KindInfo = info(
        "MutatingAdmissionPolicyBinding",
        "mutatingadmissionpolicybindings",
        "mutatingadmissionpolicybinding",
        &[],
    );
    const COLUMNS: &'static [Column] = COLUMNS;
    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let mut causes = subdomain("spec.policyName", text_of(&spec.policy_name));
        causes.extend(validate_binding(&spec.param_ref, &spec.match_resources));
        let resources = spec.match_resources.iter();
        causes.extend(resources.flat_map(|resources| rules::forbid_delete(resources, "spec.matchResources")));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

fn validate_binding(param: &Option<admission::ParamRef>, resources: &Option<admission::MatchResources>) -> Vec<Cause> {
    let mut causes: Vec<Cause> = param.iter().flat_map(|param| validate_param_ref(param, "spec.paramRef")).collect();
    causes.extend(
        resources.iter().flat_map(|resources| rules::validate_match_resources(resources, "spec.matchResources")),
    );
    causes
}

fn validate_param_ref(param: &admission::ParamRef, path: &str) -> Vec<Cause> {
    let name = text_of(&param.name);
    let mut causes = invalid_each(&format!("{path}.name"), name, format::path_segment(name));
    if let Some(selector) = &param.selector {
        causes.extend(label_selector(selector, &format!("{path}.selector")));
        if !name.is_empty() {
            for field in ["name", "selector"] {
                causes.push(Cause::forbidden(format!("{path}.{field}"), "name and selector are mutually exclusive"));
            }
        }
    } else if name.is_empty() {
        causes.push(Cause::required(path, "one of name or selector must be specified"));
    }

    let at = format!("{path}.parameterNotFoundAction");
    causes.extend(one_of(&at, &param.parameter_not_found_action, &["Allow", "Deny"]));

    causes
}

fn validate_actions(actions: &[String]) -> Vec<Cause> {
    let path = "spec.validationActions";
    if actions.is_empty() {
        return vec![Cause::required(path, "at least one validation action is required")];
    }

    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, action) in actions.iter().enumerate() {
        let at = format!("{path}[{index}]");
        if !ACTIONS.contains(&action.as_str()) {
            causes.push(Cause::not_supported(&at, action, ACTIONS));
        }
        if !seen.insert(action.as_str()) {
            causes.push(Cause::duplicate(at, action.as_str()));
        }
    }

    if seen.contains("Deny") && seen.contains("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        causes.push(Cause::invalid(path, json!(actions), detail));
    }

    causes
}
