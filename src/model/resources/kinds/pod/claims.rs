//! Validation of a pod's `resourceClaims` and of the references to them.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::annotations::MIRROR;
use super::container::PodContainer;
use super::os;
use super::update::WHOLE_POD;
use crate::kinds::check::{self, text};
use k8s_openapi::api::core::v1::{PodResourceClaim, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::BTreeSet;

/// The list of claims is unbounded, and is repeated for every unknown name.
const MAX_LISTED_NAMES: usize = 32;

/// Validates the resource claims of the pod spec at `path`. `pod` is `None` in a template.
pub fn validate(containers: &[PodContainer<'_>], spec: &PodSpec, pod: Option<&ObjectMeta>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = BTreeSet::new();

    for (index, claim) in spec.resource_claims.iter().flatten().enumerate() {
        let at = format!("{path}.resourceClaims[{index}]");
        let name = claim.name.as_str();

        if name.is_empty() || names.insert(name) {
            causes.extend(check::label(&format!("{at}.name"), name));
        } else {
            causes.push(Cause::duplicate(format!("{at}.name"), name));
        }
        causes.extend(validate_source(claim, &at));
    }

    let is_mirror = pod.and_then(|pod| pod.annotations.as_ref()).is_some_and(|all| all.contains_key(MIRROR));
    if is_mirror && spec.resource_claims.is_some() {
        causes = vec![Cause::forbidden(WHOLE_POD, "static pods do not support resource claims")];
    }

    for PodContainer { container, path, .. } in containers {
        causes.extend(validate_references(&container.resources, &names, path));
    }
    if !os::is_windows(spec) {
        causes.extend(validate_references(&spec.resources, &names, path));
    }
    causes
}

fn validate_source(claim: &PodResourceClaim, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, name) in [
        ("resourceClaimName", &claim.resource_claim_name),
        ("resourceClaimTemplateName", &claim.resource_claim_template_name),
    ] {
        if let Some(name) = name {
            causes.extend(invalid_each(&format!("{path}.{field}"), name, format::dns_subdomain(name)));
        }
    }

    let detail = match (&claim.resource_claim_name, &claim.resource_claim_template_name) {
        (None, None) => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
        (Some(_), Some(_)) => "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
        _ => return causes,
    };
    causes.push(Cause::invalid(path, json!(claim), detail));
    causes
}

/// Validates the claims of the container or pod spec at `path`: each refers to a whole claim or to some of its requests.
fn validate_references(resources: &Option<ResourceRequirements>, known: &BTreeSet<&str>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = BTreeSet::new();
    let mut requests = BTreeSet::new();

    for (index, claim) in resources.iter().flat_map(|resources| resources.claims.iter().flatten()).enumerate() {
        let at = format!("{path}.resources.claims[{index}]");
        let name = claim.name.as_str();
        let request = text(&claim.request);
        if name.is_empty() {
            causes.push(Cause::required(at, ""));
            continue;
        }

        let has_whole_claim = requests.contains(&(name, ""));
        let is_new_name = names.insert(name);
        let is_new_request = requests.insert((name, request));
        if has_whole_claim || (request.is_empty() && !is_new_name) {
            causes.push(Cause::duplicate(&at, name));
        } else if !is_new_request {
            causes.push(Cause::duplicate(&at, format!("{name}/{request}")));
        }

        if !request.is_empty() && !has_whole_claim {
            causes.extend(invalid_each(&format!("{at}.request"), request, format::dns_label(request)));
        }
        if !known.contains(name) {
            causes.push(unknown_claim(name, known, at));
        }
    }
    causes
}

fn unknown_claim(name: &str, known: &BTreeSet<&str>, path: String) -> Cause {
    let listed = Vec::from_iter(known.iter().copied().take(MAX_LISTED_NAMES)).join(", ");
    let suffix = if known.is_empty() { " which is empty".to_owned() } else { format!(": {listed}") };

    let mut cause = Cause::not_found(path, name);
    cause.message.push_str(&format!(": must be one of the names in pod.spec.resourceClaims{suffix}"));
    cause
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn rejects_duplicate_unknown_and_sourceless_claims() {
        let references =
            json!([{"name": "a", "request": "x"}, {"name": "a", "request": "y"}, {"name": "a"}, {"name": "c"}]);
        let spec = json!({
            "containers": [{"name": "c", "resources": {"claims": references}}],
            "resourceClaims": [{"name": "a", "resourceClaimName": "a"}, {"name": "b"}, {"name": "a", "resourceClaimTemplateName": "t"}],
        });
        let spec = serde_json::from_value(spec).unwrap();

        let causes = super::validate(&super::super::container::all(&spec, "spec"), &spec, None, "spec");
        let actual: Vec<_> = causes.iter().map(|cause| format!("{} {}", cause.field, cause.reason)).collect();
        assert_eq!(
            actual,
            [
                "spec.resourceClaims[1] FieldValueInvalid",
                "spec.resourceClaims[2].name FieldValueDuplicate",
                "spec.containers[0].resources.claims[2] FieldValueDuplicate",
                "spec.containers[0].resources.claims[3] FieldValueNotFound",
            ]
        );
        assert!(causes[3].message.ends_with("must be one of the names in pod.spec.resourceClaims: a, b"));
    }
}
