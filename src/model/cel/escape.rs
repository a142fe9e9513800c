//! Kubernetes' escaping of field names that are not valid CEL identifiers.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/escaping.go`.

/// CEL keywords and reserved words.
const RESERVED: &[&str] = &[
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];
const ESCAPES: &[(&str, &str)] = &[("underscores", "__"), ("dot", "."), ("dash", "-"), ("slash", "/")];

/// The identifier for a field: `foo-bar` is `foo__dash__bar`, `namespace` is `__namespace__`. `None` if the name cannot
/// be escaped.
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }

    let mut out = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(next) = rest.chars().next() {
        if let Some((word, symbol)) = ESCAPES.iter().find(|(_, symbol)| rest.starts_with(*symbol)) {
            out.extend(["__", *word, "__"]);
            rest = &rest[symbol.len()..];
        } else if next.is_ascii_alphanumeric() || next == '_' {
            out.push(next);
            rest = &rest[1..];
        } else {
            return None;
        }
    }

    Some(out)
}

/// Reverses [`escape`]. `None` if the name contains no escape, or an invalid one.
pub fn unescape(name: &str) -> Option<String> {
    let mut out = String::with_capacity(name.len());
    let mut rest = name;
    let mut changed = false;

    while let Some((before, after)) = rest.split_once("__") {
        let (word, remainder) = after.split_once("__")?;
        out.push_str(before);
        match ESCAPES.iter().find(|(known, _)| *known == word) {
            Some((_, symbol)) => out.push_str(symbol),
            None if RESERVED.contains(&word)
                && rest.len() == name.len()
                && before.is_empty()
                && remainder.is_empty() =>
            {
                out.push_str(word);
            }
            None => return None,
        }

        rest = remainder;
        changed = true;
    }

    out.push_str(rest);
    changed.then_some(out)
}

#[cfg(test)]
mod tests {
    use super::{escape, unescape};

    #[test]
    fn escaping_round_trips() {
        for (name, escaped) in [
            ("a", Some("a")),
            ("namespace", Some("__namespace__")),
            ("if", Some("__if__")),
            ("a.b-c/d", Some("a__dot__b__dash__c__slash__d")),
            ("a__b", Some("a__underscores__b")),
            ("_a_", Some("_a_")),
            ("-", Some("__dash__")),
            ("", None),
            ("1a", None),
            ("a b", None),
            ("ä", None),
        ] {
            assert_eq!(escape(name).as_deref(), escaped, "{name}");
            if let Some(escaped) = escaped.filter(|escaped| *escaped != name) {
                assert_eq!(unescape(escaped).as_deref(), Some(name));
            }
        }

        for plain in ["a", "__", "__nothing__", "a__if__", "__dot", ""] {
            assert_eq!(unescape(plain), None, "{plain}");
        }
    }
}
