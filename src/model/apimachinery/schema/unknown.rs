//! Unknown fields, with "did you mean" suggestions.

use std::fmt;

/// More unknown fields than this suggest an entirely different document, so the rest get no suggestion.
const MAX_SUGGESTIONS: usize = 16;

/// A field that the schema does not declare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownField {
    /// For example `spec.template.spec.foo`.
    pub path: String,
    /// A declared field with a similar name.
    pub suggestion: Option<String>,
}

impl UnknownField {
    /// `name` is the last element of `path` and is not in `known`. `before` is the number of unknown fields found so
    /// far.
    pub(super) fn new<'a>(path: &str, name: &str, known: impl Iterator<Item = &'a str>, before: usize) -> Self {
        let suggestion = if before < MAX_SUGGESTIONS { nearest(name, known) } else { None };
        Self { path: path.to_owned(), suggestion }
    }
}

/// Starts with upstream's message, which clients match on, and appends the suggestion.
impl fmt::Display for UnknownField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown field {:?}", self.path)?;
        match &self.suggestion {
            Some(suggestion) => write!(f, " (did you mean {suggestion:?}?)"),
            None => Ok(()),
        }
    }
}

/// Returns the closest known name, ignoring case, within an edit distance of a third of the length.
fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let name = name.to_lowercase();
    let max_distance = (name.len() / 3).max(1);
    let candidates = known.filter_map(|known| {
        // The length difference is a lower bound of the distance, which keeps very long names cheap.
        if known.len().abs_diff(name.len()) > max_distance {
            return None;
        }
        let distance = strsim::osa_distance(&name, &known.to_lowercase());
        (distance <= max_distance).then_some((distance, known))
    });
    candidates.min().map(|(_, known)| known.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suggestion(name: &str) -> Option<String> {
        let known = ["replicas", "template", "selector", "strategy", "paused", "containers", "initContainers", "tty"];
        nearest(name, known.into_iter())
    }

    #[test]
    fn suggests_only_for_typos() {
        for (name, expected) in [
            ("replcas", Some("replicas")),
            ("replica", Some("replicas")),
            ("Selector", Some("selector")),
            ("tempalte", Some("template")),
            ("container", Some("containers")),
            ("initcontainers", Some("initContainers")),
            ("ty", Some("tty")),
            ("image", None),
            ("foo", None),
            ("", None),
        ] {
            assert_eq!(suggestion(name).as_deref(), expected, "{name}");
        }
        assert_eq!(suggestion(&"replicas".repeat(100_000)), None);
    }

    #[test]
    fn upstream_message_comes_first() {
        let known = ["replicas"];
        let message = |name: &str, before| {
            UnknownField::new(&format!("spec.{name}"), name, known.into_iter(), before).to_string()
        };
        assert_eq!(message("replcas", 0), r#"unknown field "spec.replcas" (did you mean "replicas"?)"#);
        assert_eq!(message("replcas", MAX_SUGGESTIONS), r#"unknown field "spec.replcas""#);
        assert_eq!(message("foo", 0), r#"unknown field "spec.foo""#);
    }
}
