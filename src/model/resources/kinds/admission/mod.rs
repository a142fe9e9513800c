//! `admissionregistration.k8s.io/v1`: admission webhook configurations, policies and bindings.

mod binding;
mod field_ref;
mod policy;
mod rules;
#[cfg(test)]
mod tests;
mod webhook;

pub use binding::{MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBinding};
pub use policy::{MutatingAdmissionPolicy, ValidatingAdmissionPolicy};
pub use webhook::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration, validate_client_config};

use crate::kind::{KindInfo, Subresource};
use raftsman_apimachinery::value::At;
use serde_json::Value;

const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATION_POLICIES: &[&str] = &["IfNeeded", "Never"];
/// Name suffix reserved for configurations that kube-apiserver loads from files.
const STATIC_SUFFIX: &str = ".static.k8s.io";

const fn info(
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    subresources: &'static [Subresource],
) -> KindInfo {
    KindInfo {
        group: "admissionregistration.k8s.io",
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources,
        counts_generations: true,
    }
}

fn reserved_name_warnings(object: &Value) -> Vec<String> {
    if !object.text("metadata.name").ends_with(STATIC_SUFFIX) {
        return Vec::new();
    }
    vec![format!(
        "metadata.name: names ending with \"{STATIC_SUFFIX}\" are reserved for static manifest-based configurations"
    )]
}

/// Formats a policy's `paramKind` as `GROUP/VERSION/KIND`.
fn param_kind_cell(object: &Value) -> Value {
    let kind = object.at("spec.paramKind");
    if kind.is_null() {
        return "<unset>".into();
    }
    format!("{}/{}", kind.text("apiVersion"), kind.text("kind")).into()
}
