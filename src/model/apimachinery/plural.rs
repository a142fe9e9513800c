//! The resource name of a kind, for code that has neither the registry nor discovery to ask.
//!
//! Corresponds to `UnsafeGuessKindToResource` in Kubernetes' `staging/src/k8s.io/apimachinery/pkg/api/meta/restmapper.go`.

/// The plural in lower case, by the rules that the built-in kinds follow. A CRD may choose any other.
pub fn guess_plural(kind: &str) -> String {
    let singular = kind.to_lowercase();
    if singular == "endpoints" {
        return singular;
    }

    match singular.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'i', 'o', 'u']) => format!("{stem}ies"),
        _ if singular.ends_with('s') => format!("{singular}es"),
        _ => format!("{singular}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_rules_of_built_in_kinds() {
        let plurals = ["Pod", "Ingress", "NetworkPolicy", "Gateway", "Endpoints"].map(guess_plural);

        assert_eq!(plurals, ["pods", "ingresses", "networkpolicies", "gateways", "endpoints"]);
    }
}
