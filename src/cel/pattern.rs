//! Regular expressions in Go's syntax (RE2), which Kubernetes uses.

use regex::{Regex, RegexBuilder};

/// (maximum compiled size in bytes, cost multiplier). A short pattern can compile to a very large program
/// (`(a{1000}){1000}`).
const SIZE_TIERS: &[(usize, u64)] = &[(16 << 10, 1), (128 << 10, 8), (1 << 20, 64)];
/// Size limit for schema patterns, which are compiled only once.
const SCHEMA_SIZE_TIERS: &[(usize, u64)] = &[(10 << 20, 640)];

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// Length of the source text.
    length: usize,
    weight: u64,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Self, String> {
        Self::compile(text, SIZE_TIERS)
    }

    /// Compiles the `pattern` of a schema, with a higher size limit.
    pub fn for_schema(text: &str) -> Result<Self, String> {
        Self::compile(text, SCHEMA_SIZE_TIERS)
    }

    fn compile(text: &str, sizes: &[(usize, u64)]) -> Result<Self, String> {
        let translated = translate(text);
        let mut too_large = String::new();
        for (size, weight) in sizes {
            match RegexBuilder::new(&translated).size_limit(*size).dfa_size_limit(1 << 20).build() {
                Ok(regex) => return Ok(Self { regex, length: text.len(), weight: *weight }),
                Err(regex::Error::CompiledTooBig(_)) => too_large = format!("expression too large: `{text}`"),
                Err(error) => {
                    // The last line describes the error; the others mark its position.
                    let error = error.to_string();
                    let reason = error.lines().last().unwrap_or("").trim_start_matches("error: ").to_owned();
                    return Err(format!("error parsing regexp: {reason}: `{text}`"));
                }
            }
        }
        Err(too_large)
    }

    /// The work that [`Pattern::new`] did, in multiples of a small expression's. A failure counts as the largest.
    pub(super) fn weight_of(compiled: &Result<Self, String>) -> u64 {
        compiled.as_ref().map_or_else(|_| SIZE_TIERS.last().map_or(1, |(_, weight)| *weight), |pattern| pattern.weight)
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// All matches, from left to right.
    pub fn find_all<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        self.regex.find_iter(text).map(|found| found.as_str())
    }

    /// The cost of searching this many bytes.
    pub(super) fn cost(&self, bytes: usize) -> u64 {
        let text = (bytes as u64 + 1).div_ceil(10);
        text.saturating_mul((self.length as u64).div_ceil(4)).saturating_mul(self.weight)
    }
}

/// Perl character classes, which are ASCII-only in Go: (letter, inside brackets, standalone).
const PERL_CLASSES: &[(char, &str, &str)] = &[
    ('d', "0-9", "[0-9]"),
    ('D', "[^0-9]", "[^0-9]"),
    ('w', "0-9A-Za-z_", "[0-9A-Za-z_]"),
    ('W', "[^0-9A-Za-z_]", "[^0-9A-Za-z_]"),
    ('s', r"\t\n\x0C\r\x20", r"[\t\n\x0C\r\x20]"),
    ('S', r"[^\t\n\x0C\r\x20]", r"[^\t\n\x0C\r\x20]"),
];

/// Translates Go's syntax to that of the `regex` crate.
fn translate(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    let mut rest = text;
    // Whether we are inside brackets, and at their first position.
    let (mut in_class, mut first) = (false, false);
    while let Some(next) = rest.chars().next() {
        let after = &rest[next.len_utf8()..];
        let was_first = std::mem::take(&mut first);
        match next {
            '\\' => {
                let Some(escaped) = after.chars().next() else {
                    out.push('\\');
                    break;
                };
                rest = &after[escaped.len_utf8()..];
                let perl_class = PERL_CLASSES.iter().find(|(letter, ..)| *letter == escaped);
                match (escaped, perl_class) {
                    (_, Some((_, inside, _))) if in_class => {
                        out.push_str(inside);
                        // A class cannot start a range: `[\w-.]`.
                        first = rest.starts_with('-');
                    }
                    (_, Some((_, _, alone))) => out.push_str(alone),
                    ('b', _) if !in_class => out.push_str(r"(?-u:\b)"),
                    ('B', _) if !in_class => out.push_str(r"(?-u:\B)"),
                    ('Q', _) if !in_class => {
                        let (literal, remainder) = rest.split_once(r"\E").unwrap_or((rest, ""));
                        out.push_str(&regex::escape(literal));
                        rest = remainder;
                    }
                    // The `regex` crate would read `\<` as a start-of-word assertion.
                    ('<' | '>', _) => out.push(escaped),
                    _ => out.extend(['\\', escaped]),
                }
                continue;
            }
            '[' if !in_class => {
                (in_class, first) = (true, true);
                out.push('[');
                if let Some(negated) = after.strip_prefix('^') {
                    out.push('^');
                    rest = negated;
                    continue;
                }
            }
            ']' if in_class && !was_first => {
                in_class = false;
                out.push(']');
            }
            '[' if after.starts_with(':') => {
                // A named class: copy it unchanged.
                if let Some((name, remainder)) = after.split_once(":]") {
                    out.extend(["[", name, ":]"]);
                    rest = remainder;
                    continue;
                }
                out.push_str(r"\[");
            }
            // Set operators, which Go does not have.
            '[' | ']' | '&' | '~' if in_class => out.extend(['\\', next]),
            '{' if !in_class && !is_repetition(after) => out.push_str(r"\{"),
            '-' if in_class && (after.starts_with(['-', ']']) || was_first) => out.push_str(r"\-"),
            _ => out.push(next),
        }
        rest = after;
    }
    out
}

/// Whether the text after a `{` is a repetition count. Otherwise Go treats the brace as a literal.
fn is_repetition(after: &str) -> bool {
    let end = after.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(after.len());
    let (inside, rest) = after.split_at(end);
    if !rest.starts_with('}') {
        return false;
    }
    let (min, max) = inside.split_once(',').unwrap_or((inside, ""));
    !min.is_empty() && min.bytes().chain(max.bytes()).all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn syntax_matches_go() {
        for (pattern, text, found) in [
            (r"^\d+$", "123", true),
            (r"^\d+$", "١٢٣", false),
            (r"^[\w.]+$", "a_1.b", true),
            (r"^[\w-.]+$", "a-1.b", true),
            (r"^[\s-z]+$", "a", false),
            (r"^[^\W]+$", "ab", true),
            (r"^\w$", "ä", false),
            (r"^[[:alpha:]]+$", "ab", true),
            (r"^[]a]+$", "]a", true),
            (r"^[a&&b]+$", "&a", true),
            (r"^[a[]+$", "[a", true),
            (r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", "a-b", true),
            (r"^[a-]+$", "a-", true),
            (r"\Qa.b\E$", "a.b", true),
            (r"\Qa.b\E$", "axb", false),
            (r"a$", "a\n", false),
            (r"\bfoo\b", "a foo b", true),
            (r"^{a}{2,}$", "{a}}", true),
            (r"(?i)ABC", "abc", true),
            (r"^[+-]?\d", "-1", true),
        ] {
            assert_eq!(Pattern::new(pattern).unwrap().is_match(text), found, "{pattern} in {text}");
        }
    }

    #[test]
    fn rejects_invalid_and_oversized_patterns() {
        for invalid in ["(", "[a", "(?=a)", r"\8", "(a{1000}){1000}", r"\"] {
            assert!(Pattern::new(invalid).is_err(), "{invalid}");
        }
        assert!(Pattern::new("(").unwrap_err().starts_with("error parsing regexp: "));
        let (small, large) = (Pattern::new("aaaaaaaaa").unwrap(), Pattern::new("(a{1000})").unwrap());
        assert!(large.cost(100) > small.cost(100));
    }
}
