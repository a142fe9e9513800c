//! Validation of a pod's `resourceClaims` and of the containers' references to them.

use k8s_openapi::api::core::v1::{PodResourceClaim, PodSpec, ResourceClaim};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::BTreeSet;

/// Validates the resource claims of the pod spec at `path`.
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
        causes.extend(validate_source(entry, &at));
    }
    let lists = [("containers", Some(&spec.containers)), ("initContainers", spec.init_containers.as_ref())];
    for (list, containers) in lists {
        for (index, container) in containers.into_iter().flatten().enumerate() {
            if let Some(claims) = container.resources.as_ref().and_then(|resources| resources.claims.as_ref()) {
                causes.extend(validate_container_claims(
                    claims,
                    &names,
                    &format!("{path}.{list}[{index}].resources.claims"),
                ));
            }
        }
    }
    causes
}

fn validate_source(entry: &PodResourceClaim, path: &str) -> Vec<Cause> {
    let invalid = |detail: &str| vec![Cause::invalid(path, json!(entry), detail)];
    let (field, name) = match (&entry.resource_claim_name, &entry.resource_claim_template_name) {
        (Some(name), None) => ("resourceClaimName", name),
        (None, Some(name)) => ("resourceClaimTemplateName", name),
        (None, None) => return invalid("must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"),
        _ => return invalid("at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"),
    };
    invalid_each(&format!("{path}.{field}"), name, format::dns_subdomain(name))
}

/// Validates a container's claims: each refers to a whole claim or to some of its requests.
fn validate_container_claims(claims: &[ResourceClaim], known: &BTreeSet<&str>, path: &str) -> Vec<Cause> {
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
            // Capped, because the list is unbounded and is repeated for every invalid name.
            let listed = Vec::from_iter(known.iter().copied().take(32)).join(", ");
            let suffix = if known.is_empty() { " which is empty".to_owned() } else { format!(": {listed}") };
            let mut cause = Cause::not_found(at, name);
            cause.message.push_str(&format!(": must be one of the names in pod.spec.resourceClaims{suffix}"));
            causes.push(cause);
        }
    }
    causes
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
