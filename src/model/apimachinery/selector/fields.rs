//! Field selectors: `metadata.name=x,status.phase!=Failed`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/fields/selector.go`.

use std::fmt;

/// The field selector is invalid for this kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldSelectorError {
    /// A term is not of the form `field=value`.
    #[error("invalid field selector: '{selector}'; can't understand '{term}'")]
    Malformed { selector: String, term: String },
    /// The kind does not support selecting on this field.
    #[error("field label not supported: {0}")]
    NotSupported(String),
}

/// A conjunction of field terms. The default matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSelector {
    terms: Vec<Term>,
}

/// `field=value` or `field!=value`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Term {
    field: String,
    is_negated: bool,
    value: String,
}

impl Term {
    fn parse(text: &str) -> Option<Self> {
        let (left, right) = text.split_at(text.find('=')?);
        let negated_field = left.strip_suffix('!');
        let value = right.strip_prefix("==").or_else(|| right.strip_prefix('=')).unwrap_or(right);

        Some(Self {
            field: negated_field.unwrap_or(left).trim().to_owned(),
            is_negated: negated_field.is_some(),
            value: unescape(value),
        })
    }

    /// Whether the term requires `field` to have one particular value.
    fn fixes(&self, field: &str) -> bool {
        !self.is_negated && self.field == field
    }
}

impl FieldSelector {
    /// `selectable` lists the kind's fields other than `metadata.name` and `metadata.namespace`.
    ///
    /// # Errors
    ///
    /// A term is malformed or a field is not selectable.
    pub fn parse(text: &str, selectable: &[&str]) -> Result<Self, FieldSelectorError> {
        let mut terms = Vec::new();
        for part in split_terms(text) {
            if part.is_empty() {
                continue;
            }

            let Some(term) = Term::parse(&part) else {
                return Err(FieldSelectorError::Malformed { selector: text.to_owned(), term: part });
            };

            let field = term.field.as_str();
            if !matches!(field, "metadata.name" | "metadata.namespace") && !selectable.contains(&field) {
                return Err(FieldSelectorError::NotSupported(term.field));
            }

            terms.push(term);
        }

        Ok(Self { terms })
    }

    /// Splits the terms into those whose field satisfies `predicate` and the rest.
    #[must_use]
    pub fn partition(self, predicate: impl Fn(&str) -> bool) -> (Self, Self) {
        let (matching, others) = self.terms.into_iter().partition(|term| predicate(&term.field));
        (Self { terms: matching }, Self { terms: others })
    }

    #[must_use]
    pub fn map_fields(mut self, name: impl Fn(&str) -> &str) -> Self {
        for term in &mut self.terms {
            term.field = name(&term.field).to_owned();
        }
        self
    }

    /// Matches an object, given a lookup of its fields. An absent field is treated as empty.
    pub fn matches<'a>(&self, field: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.terms.iter().all(|term| (field(&term.field).unwrap_or("") == term.value) != term.is_negated)
    }

    /// The value that `field` must equal, if any. Lets a caller look up one object instead of listing all.
    pub fn exact_match(&self, field: &str) -> Option<&str> {
        let term = self.terms.iter().find(|term| term.fixes(field))?;
        Some(&term.value)
    }

    /// Whether the selector is empty and so matches everything.
    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }
}

/// The value that a selector requires of `metadata.name`, regardless of kind.
pub fn selected_name(text: &str) -> Option<String> {
    let mut terms = split_terms(text).into_iter().filter_map(|part| Term::parse(&part));
    terms.find(|term| term.fixes("metadata.name")).map(|term| term.value)
}

/// Splits at unescaped commas.
fn split_terms(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut escaped = false;
    for c in text.chars() {
        if c == ',' && !escaped {
            parts.push(String::new());
            continue;
        }

        escaped = c == '\\' && !escaped;
        if let Some(part) = parts.last_mut() {
            part.push(c);
        }
    }

    parts
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        out.push(if c == '\\' { chars.next().unwrap_or('\\') } else { c });
    }
    out
}

impl fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Term { field, is_negated, value }) in self.terms.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let operator = if *is_negated { "!=" } else { "=" };
            let value = value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
            write!(f, "{comma}{field}{operator}{value}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_and_their_errors() {
        let fields = &["spec.nodeName", "status.phase"];
        let selector =
            FieldSelector::parse("spec.nodeName=n1,status.phase!=Failed,metadata.name==a\\,b", fields).unwrap();
        let object = |phase: &'static str| {
            move |field: &str| match field {
                "spec.nodeName" => Some("n1"),
                "metadata.name" => Some("a,b"),
                _ => Some(phase),
            }
        };

        assert!(selector.matches(object("Running")));
        assert!(!selector.matches(object("Failed")));
        assert_eq!(selector.exact_match("metadata.name"), Some("a,b"));
        assert_eq!(selector.exact_match("status.phase"), None);

        assert_eq!(FieldSelector::parse(&selector.to_string(), fields).unwrap(), selector);
        assert!(FieldSelector::parse("", fields).unwrap().is_everything());

        assert_eq!(
            FieldSelector::parse("spec.foo=1", fields).unwrap_err().to_string(),
            "field label not supported: spec.foo"
        );
        assert_eq!(
            FieldSelector::parse("oops", fields).unwrap_err().to_string(),
            "invalid field selector: 'oops'; can't understand 'oops'"
        );
    }

    #[test]
    fn absent_reads_as_empty() {
        let selector = FieldSelector::parse("spec.nodeName=", &["spec.nodeName"]).unwrap();
        assert!(selector.matches(|_| None));
        assert!(!selector.matches(|_| Some("n1")));
    }
}
