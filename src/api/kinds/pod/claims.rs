//! A pod's claims of devices, and the containers that name them.

use crate::cause::invalid_each;
use crate::format;
use crate::status::Cause;
use k8s_openapi::api::core::v1::{PodResourceClaim, PodSpec, ResourceClaim};
use serde_json::json;
use std::collections::BTreeSet;

/// What is wrong with them in a spec that stands at `path`.
pub fn validate(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let (mut causes, mut names) = (Vec::new(), BTreeSet::new());
    for (index, entry) in spec.resource_claims.iter().flatten().enumerate() {
        let at = format!("{path}.resourceClaims[{index}]");
        let (name, field) = (entry.name.as_str(), format!("{at}.name"));
        if name.is_empty() {
            causes.push(Cause::required(field, ""));
        } else if !names.insert(name) {
            causes.push(Cause::duplicate(field, name));
        } else {
            causes.extend(invalid_each(&field, name, format::dns_label(name)));
        }
        causes.extend(source(entry, &at));
    }
    let lists = [("containers", Some(&spec.containers)), ("initContainers", spec.init_containers.as_ref())];
    for (list, containers) in lists {
        for (index, container) in containers.into_iter().flatten().enumerate() {
            if let Some(claims) = container.resources.as_ref().and_then(|resources| resources.claims.as_ref()) {
                causes.extend(named(claims, &names, &format!("{path}.{list}[{index}].resources.claims")));
            }
        }
    }
    causes
}

fn source(entry: &PodResourceClaim, path: &str) -> Vec<Cause> {
    let wrong = |detail: &str| vec![Cause::invalid(path, json!(entry), detail)];
    let (field, name) = match (&entry.resource_claim_name, &entry.resource_claim_template_name) {
        (Some(name), None) => ("resourceClaimName", name),
        (None, Some(name)) => ("resourceClaimTemplateName", name),
        (None, None) => return wrong("must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"),
        _ => return wrong("at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"),
    };
    invalid_each(&format!("{path}.{field}"), name, format::dns_subdomain(name))
}

/// A container names a claim as a whole, or some of its requests.
fn named(claims: &[ResourceClaim], known: &BTreeSet<&str>, path: &str) -> Vec<Cause> {
    let (mut causes, mut seen, mut requests) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for (index, claim) in claims.iter().enumerate() {
        let (at, name, request) =
            (format!("{path}[{index}]"), claim.name.as_str(), claim.request.as_deref().unwrap_or(""));
        if name.is_empty() {
            causes.push(Cause::required(at, ""));
            continue;
        }
        if !seen.insert(name) && (request.is_empty() || requests.contains(&(name, ""))) {
            causes.push(Cause::duplicate(&at, name));
        } else if !requests.insert((name, request)) {
            causes.push(Cause::duplicate(&at, format!("{name}/{request}")));
        }
        if !request.is_empty() {
            causes.extend(invalid_each(&format!("{at}.request"), request, format::dns_label(request)));
        }
        if !known.contains(name) {
            // Not all of them: each wrong name would repeat a list of any length.
            let some = Vec::from_iter(known.iter().copied().take(32)).join(", ");
            let which = if known.is_empty() { " which is empty".to_owned() } else { format!(": {some}") };
            let mut cause = Cause::not_found(at, name);
            cause.message.push_str(&format!(": must be one of the names in pod.spec.resourceClaims{which}"));
            causes.push(cause);
        }
    }
    causes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    #[test]
    fn a_container_names_each_of_its_pods_claims_once_and_each_has_one_source() {
        let named = json!([{"name": "a", "request": "x"}, {"name": "a", "request": "y"}, {"name": "a"}, {"name": "c"}]);
        let spec = json!({
            "containers": [{"name": "c", "resources": {"claims": named}}],
            "resourceClaims": [{"name": "a", "resourceClaimName": "a"}, {"name": "b"}, {"name": "a", "resourceClaimTemplateName": "t"}],
        });
        let causes = super::validate(&serde_json::from_value(spec).unwrap(), "spec");
        let found: Vec<_> = causes.iter().map(|cause| format!("{} {}", cause.field, cause.reason)).collect();
        assert_eq!(
            found,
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
