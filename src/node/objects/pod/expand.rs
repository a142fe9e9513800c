//! `$(VAR)` in commands, arguments and values (core/v1 `Container.command`).

/// The kernel's limit on the total size of arguments and environment (execve(2)).
pub const MAX_ARG_BYTES: usize = 6 << 20;

/// The expanded text exceeds its limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("too long after expanding $(...) references: the limit is {limit} bytes")]
pub struct ExpansionTooLong {
    pub limit: usize,
}

/// Replaces `$(NAME)` with `value(NAME)`. Unknown names are left as they are, and `$$` becomes `$`.
///
/// # Errors
///
/// The result exceeds `limit` bytes. Variables that each refer to the previous one twice grow exponentially.
pub fn expand(text: &str, limit: usize, value: impl Fn(&str) -> Option<String>) -> Result<String, ExpansionTooLong> {
    let mut out = String::new();
    let mut rest = text;
    // Searching again after each unclosed `$(` would take quadratic time.
    let mut may_close = true;
    while let Some(at) = rest.find('$') {
        check_length(out.len(), limit)?;
        out.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(tail) = after.strip_prefix('$') {
            out.push('$');
            rest = tail;
        } else if let Some(inner) = after.strip_prefix('(') {
            let reference = if may_close { inner.split_once(')') } else { None };
            may_close = reference.is_some();

            match reference {
                Some((name, tail)) => {
                    match value(name) {
                        Some(value) => out.push_str(&value),
                        None => out.push_str(&format!("$({name})")),
                    }
                    rest = tail;
                }
                None => {
                    out.push_str("$(");
                    rest = inner;
                }
            }
        } else {
            out.push('$');
            rest = after;
        }
    }
    out.push_str(rest);
    check_length(out.len(), limit)?;
    Ok(out)
}

fn check_length(length: usize, limit: usize) -> Result<(), ExpansionTooLong> {
    if length > limit { Err(ExpansionTooLong { limit }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_replaced() {
        let value = |name: &str| match name {
            "A" => Some("1".to_owned()),
            "B" => Some("$(A)".to_owned()),
            _ => None,
        };
        for (text, expected) in [
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$(NOPE)", "$(NOPE)"),
            ("$(B)", "$(A)"),
            ("$(A", "$(A"),
            ("$(A)$($$$(", "1$($$("),
            ("cost: 5$", "cost: 5$"),
            ("$A", "$A"),
            ("é$(A)é", "é1é"),
            ("", ""),
        ] {
            assert_eq!(expand(text, MAX_ARG_BYTES, value), Ok(expected.to_owned()), "{text}");
        }
    }

    #[test]
    fn rejects_expansion_beyond_limit() {
        let long = |_: &str| Some("x".repeat(1000));
        assert!(expand("$(A)$(A)", 2000, long).is_ok());
        assert!(expand("$(A)$(A).", 2000, long).is_err());
        assert!(expand(&"$(A)".repeat(100_000), 2000, long).is_err());
    }
}
