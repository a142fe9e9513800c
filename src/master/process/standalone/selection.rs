//! Selects controllers, with the syntax of kube-controller-manager's `--controllers`.

use super::StandaloneError;

/// kube-apiserver and etcd do this work themselves, so these run unless they are switched off by name.
const PART_OF_API_SERVER: &[&str] = &[
    "customresourcedefinition-controller",
    "event-ttl-controller",
    "first-objects-controller",
    "flow-control-controller",
    super::controllers::API_SERVICES,
];

/// Returns those of `known` that `terms` enable.
pub(super) fn select(terms: &[String], mut known: Vec<&'static str>) -> Result<Vec<&'static str>, StandaloneError> {
    for term in terms.iter().filter(|term| !matches!(term.as_str(), "*" | "none")) {
        let name = term.strip_prefix('-').unwrap_or(term);
        if !known.contains(&name) {
            known.sort_unstable();
            return Err(StandaloneError::UnknownController { name: name.to_owned(), known });
        }
    }

    let has_term = |wanted: &str| terms.iter().any(|term| term == wanted);
    known.retain(|name| {
        !has_term(&format!("-{name}")) && (has_term("*") || has_term(name) || PART_OF_API_SERVER.contains(name))
    });
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_by_name_and_rejects_unknown_names() {
        let selected = |text: &str| {
            let terms: Vec<String> = text.split(',').map(str::to_owned).collect();
            select(&terms, vec!["a", "b", "event-ttl-controller"])
        };

        assert_eq!(selected("none").unwrap(), ["event-ttl-controller"]);
        assert_eq!(selected("*,-a").unwrap(), ["b", "event-ttl-controller"]);
        assert_eq!(selected("a,-event-ttl-controller").unwrap(), ["a"]);
        assert!(selected("*,-c").is_err());
    }
}
