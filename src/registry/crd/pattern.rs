//! The `pattern` of a schema. A stored pattern that does not compile rejects every string.

use raftsman_apimachinery::status::Cause;
use raftsman_cel::Pattern;
use std::sync::OnceLock;

/// Ends the message about an invalid pattern.
const REMEDY: &str = "correct the pattern in the CustomResourceDefinition";

/// A regular expression that is compiled on first use.
#[derive(Debug, Clone)]
pub(super) struct SchemaPattern {
    source: String,
    compiled: OnceLock<Compiled>,
}

#[derive(Debug, Clone)]
enum Compiled {
    Valid(Pattern),
    Invalid(String),
}

impl SchemaPattern {
    pub(super) fn new(source: &str) -> Self {
        Self { source: source.to_owned(), compiled: OnceLock::new() }
    }

    /// Why `text` is rejected, if it is.
    pub(super) fn violation(&self, text: &str) -> Option<String> {
        let source = &self.source;
        let compile = || Pattern::for_schema(source).map_or_else(Compiled::Invalid, Compiled::Valid);

        match self.compiled.get_or_init(compile) {
            Compiled::Valid(pattern) if pattern.is_match(text) => None,
            Compiled::Valid(_) => Some(format!("should match '{source}'")),
            Compiled::Invalid(reason) => {
                Some(format!("should match '{source}, but pattern is invalid: {reason}'; {REMEDY}"))
            }
        }
    }
}

pub(super) fn reports_invalid_pattern(cause: &Cause) -> bool {
    cause.message.ends_with(REMEDY)
}

#[cfg(test)]
mod tests {
    use crate::crd::Structural;
    use crate::crd::validation::validate_changes;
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
                let causes = validate_changes(&schema, &json!({ "name": "b" }), old);
                assert_eq!(causes.len(), 1, "{name}");
                assert_eq!(causes[0].field, "name");
                assert!(causes[0].message.contains("but pattern is invalid: error parsing regexp"), "{name}");
            }

            assert!(validate_changes(&schema, &json!({ "name": "a", "count": 2 }), Some(&stored)).is_empty());
        }
    }
}
