//! Bounds the paths that a rejected regular expression may have matched.

/// Returns text that every match of the expression starts with. The expression may be invalid, so it is not parsed, and
/// the result may be shorter than necessary.
pub fn literal_prefix(expression: &str) -> &str {
    const QUANTIFIERS: [char; 4] = ['?', '*', '+', '{'];
    // An alternative may start differently. A quantified `)` may close the group in which the expression is wrapped.
    if expression.contains('|') || expression.split(')').skip(1).any(|rest| rest.starts_with(QUANTIFIERS)) {
        return "";
    }

    let expression = expression.strip_prefix('^').unwrap_or(expression);
    let rest = expression.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || "/-_~".contains(next));
    // A quantifier may make the character before it optional.
    let end = (expression.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(QUANTIFIERS)));
    expression.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::literal_prefix;

    #[test]
    fn literal_prefix_starts_every_match() {
        for (expression, expected) in [
            ("/admin/([0-9]+)", "/admin/"),
            ("/v1.0/(", "/v1"),
            ("/users?", "/user"),
            ("/ab{0}$", "/a"),
            ("/a|/b", ""),
            ("/a)?(/b", ""),
            ("*", ""),
            ("^/admin/(", "/admin/"),
            ("^?/a", ""),
        ] {
            assert_eq!(literal_prefix(expression), expected, "{expression}");
        }
    }
}
