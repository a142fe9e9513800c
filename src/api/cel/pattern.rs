//! Regular expressions in Go's dialect (RE2), which is what users of Kubernetes write.

use regex::{Regex, RegexBuilder};

/// Bytes that the program of an expression may take, and how much more than a small one each step of it costs. A text of few
/// letters can stand for a very large program (`(a{1000}){1000}`).
const SIZES: &[(usize, u64)] = &[(16 << 10, 1), (128 << 10, 8), (1 << 20, 64)];
/// The same for the patterns of schemas, which are compiled once.
const OF_SCHEMAS: &[(usize, u64)] = &[(10 << 20, 640)];

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// Length of the text.
    length: usize,
    weight: u64,
}

impl Pattern {
    /// Compiles a text.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn new(text: &str) -> Result<Self, String> {
        Self::within(text, SIZES)
    }

    /// Compiles the `pattern` of a schema, which may be larger.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn of_schema(text: &str) -> Result<Self, String> {
        Self::within(text, OF_SCHEMAS)
    }

    fn within(text: &str, sizes: &[(usize, u64)]) -> Result<Self, String> {
        let translated = translate(text);
        let mut refused = String::new();
        for (size, weight) in sizes {
            match RegexBuilder::new(&translated).size_limit(*size).dfa_size_limit(1 << 20).build() {
                Ok(regex) => return Ok(Self { regex, length: text.len(), weight: *weight }),
                Err(regex::Error::CompiledTooBig(_)) => refused = format!("expression too large: `{text}`"),
                Err(error) => {
                    // The last line says what is wrong, those above draw where.
                    let error = error.to_string();
                    let what = error.lines().last().unwrap_or("").trim_start_matches("error: ").to_owned();
                    return Err(format!("error parsing regexp: {what}: `{text}`"));
                }
            }
        }
        Err(refused)
    }

    /// The work that [`Pattern::new`] did, in multiples of a small expression's. A failure counts as the largest.
    pub(super) fn weight_of(compiled: &Result<Self, String>) -> u64 {
        compiled.as_ref().map_or_else(|_| SIZES.last().map_or(1, |(_, weight)| *weight), |pattern| pattern.weight)
    }

    /// Whether it is found in a text.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// Where it is found in a text, from the left.
    pub fn find_all<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        self.regex.find_iter(text).map(|found| found.as_str())
    }

    /// What it costs to look for it in so many bytes.
    pub(super) fn cost(&self, bytes: usize) -> u64 {
        let text = (bytes as u64 + 1).div_ceil(10);
        text.saturating_mul((self.length as u64).div_ceil(4)).saturating_mul(self.weight)
    }
}

/// The classes of Perl, which in Go are those of ASCII; in brackets and by themselves.
const CLASSES: &[(char, &str, &str)] = &[
    ('d', "0-9", "[0-9]"),
    ('D', "[^0-9]", "[^0-9]"),
    ('w', "0-9A-Za-z_", "[0-9A-Za-z_]"),
    ('W', "[^0-9A-Za-z_]", "[^0-9A-Za-z_]"),
    ('s', r"\t\n\x0C\r\x20", r"[\t\n\x0C\r\x20]"),
    ('S', r"[^\t\n\x0C\r\x20]", r"[^\t\n\x0C\r\x20]"),
];

/// Go's dialect in that of the crate.
fn translate(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    let mut rest = text;
    // In brackets, and whether nothing stands in them yet.
    let (mut class, mut first) = (false, false);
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
                let known = CLASSES.iter().find(|(letter, ..)| *letter == escaped);
                match (escaped, known) {
                    (_, Some((_, inside, _))) if class => {
                        out.push_str(inside);
                        // A class begins no range: `[\w-.]`.
                        first = rest.starts_with('-');
                    }
                    (_, Some((_, _, alone))) => out.push_str(alone),
                    ('b', _) if !class => out.push_str(r"(?-u:\b)"),
                    ('B', _) if !class => out.push_str(r"(?-u:\B)"),
                    ('Q', _) if !class => {
                        let (literal, behind) = rest.split_once(r"\E").unwrap_or((rest, ""));
                        out.push_str(&regex::escape(literal));
                        rest = behind;
                    }
                    // The crate would take `\<` for the start of a word.
                    ('<' | '>', _) => out.push(escaped),
                    _ => out.extend(['\\', escaped]),
                }
                continue;
            }
            '[' if !class => {
                (class, first) = (true, true);
                out.push('[');
                if let Some(negated) = after.strip_prefix('^') {
                    out.push('^');
                    rest = negated;
                    continue;
                }
            }
            ']' if class && !was_first => {
                class = false;
                out.push(']');
            }
            '[' if after.starts_with(':') => {
                // A named class: taken as it is, up to its end.
                if let Some((name, behind)) = after.split_once(":]") {
                    out.extend(["[", name, ":]"]);
                    rest = behind;
                    continue;
                }
                out.push_str(r"\[");
            }
            // Signs of sets, which Go does not have.
            '[' | ']' | '&' | '~' if class => out.extend(['\\', next]),
            '{' if !class && !is_repetition(after) => out.push_str(r"\{"),
            '-' if class && (after.starts_with(['-', ']']) || was_first) => out.push_str(r"\-"),
            _ => out.push(next),
        }
        rest = after;
    }
    out
}

/// Whether what follows a `{` makes it a count. Where not, Go takes the brace for itself.
fn is_repetition(after: &str) -> bool {
    let end = after.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(after.len());
    let (inside, rest) = after.split_at(end);
    if !rest.starts_with('}') {
        return false;
    }
    let (least, most) = inside.split_once(',').unwrap_or((inside, ""));
    !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::Pattern;

    #[test]
    fn as_go_reads_them() {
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
    fn what_is_none_or_too_large_is_refused() {
        for wrong in ["(", "[a", "(?=a)", r"\8", "(a{1000}){1000}", r"\"] {
            assert!(Pattern::new(wrong).is_err(), "{wrong}");
        }
        assert!(Pattern::new("(").unwrap_err().starts_with("error parsing regexp: "));
        let (small, large) = (Pattern::new("aaaaaaaaa").unwrap(), Pattern::new("(a{1000})").unwrap());
        assert!(large.cost(100) > small.cost(100));
    }
}
