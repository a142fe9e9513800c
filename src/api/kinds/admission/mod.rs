//! `admissionregistration.k8s.io/v1`: who is asked before a request changes something.

mod binding;
mod policy;
mod rules;
#[cfg(test)]
mod tests;
mod webhook;

pub use binding::{MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBinding};
pub use policy::{MutatingAdmissionPolicy, ValidatingAdmissionPolicy};
pub use webhook::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration, validate_client_config};

use crate::kind::{KindInfo, Subresource};
use crate::status::Cause;
use crate::value::At;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

/// What happens when nobody can be asked.
const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATION_POLICIES: &[&str] = &["IfNeeded", "Never"];
/// Names for what a master reads from files.
const STATIC: &str = ".static.k8s.io";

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

/// A name that is kept for something else.
fn reserved(metadata: &ObjectMeta) -> Vec<Cause> {
    let name = metadata.name.as_deref().unwrap_or("");
    if !name.ends_with(STATIC) {
        return Vec::new();
    }
    let detail = format!(
        "names ending with \"{STATIC}\" are reserved for static manifest-based configurations and cannot be managed via the API"
    );
    vec![Cause::invalid("metadata.name", name, detail)]
}

/// `GROUP/VERSION/KIND` of a policy's parameters.
fn param_kind(object: &Value) -> Value {
    let kind = object.at("spec.paramKind");
    if kind.is_null() {
        return "<unset>".into();
    }
    format!("{}/{}", kind.text("apiVersion"), kind.text("kind")).into()
}
