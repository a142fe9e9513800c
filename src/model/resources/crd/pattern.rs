//! The `pattern` of a schema. A stored pattern that does not compile rejects every string.

use raftsman_cel::{Matcher, Pattern, PatternError};
use std::sync::OnceLock;

/// A regular expression that is compiled on first use.
#[derive(Debug, Clone)]
pub(super) struct SchemaPattern {
    source: String,
    compiled: OnceLock<Result<Matcher, PatternError>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PatternViolation<'a> {
    #[error("should match '{0}'")]
    Mismatch(&'a str),
    #[error("should match '{0}, but pattern is invalid: {1}'; correct the pattern in the CustomResourceDefinition")]
    InvalidPattern(&'a str, &'a PatternError),
}

impl SchemaPattern {
    pub(super) fn new(source: &str) -> Self {
        Self { source: source.to_owned(), compiled: OnceLock::new() }
    }

    /// Why `text` is rejected, if it is.
    pub(super) fn violation(&self, text: &str) -> Option<PatternViolation<'_>> {
        match self.compiled.get_or_init(|| Pattern::for_schema(&self.source)) {
            Ok(pattern) if pattern.is_match(text) => None,
            Ok(_) => Some(PatternViolation::Mismatch(&self.source)),
            Err(error) => Some(PatternViolation::InvalidPattern(&self.source, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::crd::Structural;
    use crate::crd::validator::validate_changes;
    use serde_json::json;

    #[test]
    fn invalid_pattern_rejects_only_new_and_changed_strings() {
        let invalid = json!({ "pattern": "(" });
        let negated = json!({ "not": invalid });
        let alternative = json!({ "oneOf": [invalid, { "minLength": 1 }] });
        let stored = json!({ "name": "a", "count": 1 });

        for name in [invalid, negated, alternative] {
            let schema = Structural::from_json(&json!({ "type": "object", "properties": { "name": name } }));

            for old in [None, Some(&stored)] {
                let causes = validate_changes(&schema, &json!({ "name": "b" }), old).values;
                assert_eq!(causes.len(), 1, "{name}");
                assert_eq!(causes[0].field, "name");
                assert!(causes[0].message.contains("but pattern is invalid: error parsing regexp"), "{name}");
            }

            assert!(validate_changes(&schema, &json!({ "name": "a", "count": 2 }), Some(&stored)).values.is_empty());
        }
    }
}
