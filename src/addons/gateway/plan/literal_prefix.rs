//! Bounds the paths that a rejected regular expression may have matched.

const QUANTIFIERS: [char; 4] = ['?', '*', '+', '{'];

/// Returns text that every match of the expression starts with. The expression may be invalid, so it is not parsed, and
/// the result may be shorter than necessary.
pub fn literal_prefix(expression: &str) -> &str {
    if may_skip_start(expression) {
        return "";
    }

    let expression = expression.strip_prefix('^').unwrap_or(expression);
    let rest = expression.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || "/-_~".contains(next));
    // A quantifier may make the character before it optional.
    let end = (expression.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(QUANTIFIERS)));
    expression.get(..end).unwrap_or_default()
}

/// Whether there may be an alternative outside all groups, or a quantifier on the group in which the expression is
/// wrapped. Those within a group, as in `/app(/|$)(.*)?`, leave the start alone.
fn may_skip_start(expression: &str) -> bool {
    // After a class, an escape or a comment has begun, a `(` may be literal. Too low a depth only shortens the prefix.
    let plain_end = expression.find(['[', '\\', '#']).unwrap_or(expression.len());
    let is_quantified = |index: usize| expression.get(index + 1..).is_some_and(|rest| rest.starts_with(QUANTIFIERS));

    let mut depth = 0_usize;
    for (index, character) in expression.char_indices() {
        match character {
            '(' if index < plain_end => depth += 1,
            ')' if depth > 0 => depth -= 1,
            ')' if is_quantified(index) => return true,
            '|' if depth == 0 => return true,
            _ => {}
        }
    }
    false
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
            ("/app(/|$)(.*)", "/app"),
            ("/app(/.*)?", "/app"),
            ("/a(x|y)|/b", ""),
            ("/a[(]|/b", ""),
            (r"/a\(|/b", ""),
        ] {
            assert_eq!(literal_prefix(expression), expected, "{expression}");
        }
    }
}
