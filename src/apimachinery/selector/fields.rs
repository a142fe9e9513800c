//! Field selectors: `metadata.name=x,status.phase!=Failed`.

use std::fmt;

/// The field selector is invalid for this kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldSelectorError {
    /// A term is not of the form `field=value`.
    #[error("invalid field selector: '{0}'; can't understand '{1}'")]
    Malformed(String, String),
    /// The kind does not support selecting on this field.
    #[error("field label not supported: {0}")]
    NotSupported(String),
}

/// A conjunction of field terms. The default matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSelector {
    /// Field, `true` for `=` or `false` for `!=`, and value.
    terms: Vec<(String, bool, String)>,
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

            let (field, equal, value) =
                parse_term(&part).ok_or_else(|| FieldSelectorError::Malformed(text.to_owned(), part.clone()))?;
            if !matches!(field.as_str(), "metadata.name" | "metadata.namespace")
                && !selectable.contains(&field.as_str())
            {
                return Err(FieldSelectorError::NotSupported(field));
            }

            terms.push((field, equal, value));
        }

        Ok(Self { terms })
    }

    /// Splits the terms into those whose field satisfies `predicate` and the rest.
    #[must_use]
    pub fn partition(self, predicate: impl Fn(&str) -> bool) -> (Self, Self) {
        let (matching, others) = self.terms.into_iter().partition(|(field, ..)| predicate(field));
        (Self { terms: matching }, Self { terms: others })
    }

    #[must_use]
    pub fn map_fields(mut self, name: impl Fn(&str) -> &str) -> Self {
        for (field, ..) in &mut self.terms {
            *field = name(field).to_owned();
        }
        self
    }

    /// Matches an object, given a lookup of its fields. An absent field is treated as empty.
    pub fn matches<'a>(&self, field: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.terms.iter().all(|(path, equal, value)| (field(path).unwrap_or("") == value) == *equal)
    }

    /// The value that `field` must equal, if any. Lets a caller look up one object instead of listing all.
    pub fn exact_match(&self, field: &str) -> Option<&str> {
        let term = self.terms.iter().find(|(path, equal, _)| *equal && path == field)?;
        Some(&term.2)
    }

    /// Whether the selector is empty and so matches everything.
    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }
}

/// The value that a selector requires of `metadata.name`, regardless of kind.
pub fn selected_name(text: &str) -> Option<String> {
    let mut terms = split_terms(text).into_iter().filter_map(|part| parse_term(&part));
    terms.find_map(|(field, equal, value)| (equal && field == "metadata.name").then_some(value))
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

fn parse_term(part: &str) -> Option<(String, bool, String)> {
    let at = part.find('=')?;
    let (left, right) = part.split_at(at);
    let (field, equal) = match left.strip_suffix('!') {
        Some(field) => (field, false),
        None => (left, true),
    };
    let value = right.strip_prefix("==").or_else(|| right.strip_prefix('=')).unwrap_or(right);
    Some((field.trim().to_owned(), equal, unescape(value)))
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
        for (index, (field, equal, value)) in self.terms.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            let operator = if *equal { "=" } else { "!=" };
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
