//! Regular expressions in Go's syntax (RE2), which Kubernetes uses.

use super::alphabet::Alphabet;
use super::repetitions::Repetitions;
use regex::{Regex, RegexBuilder};

/// (maximum compiled size in bytes, cost multiplier). A short pattern can compile to a very large program
/// (`(a{1000}){1000}`).
const SIZE_TIERS: &[(usize, u64)] = &[(16 << 10, 1), (128 << 10, 8), (1 << 20, 64)];
/// Each repetition of a Unicode class is one instruction in Go, but up to 50 KiB here: `\p{L}{1,253}`.
const UNICODE_SIZE_TIERS: &[(usize, u64)] =
    &[(16 << 10, 1), (128 << 10, 8), (1 << 20, 64), (4 << 20, 128), (16 << 20, 512)];
/// Size limits for schema patterns, which are compiled only once, but stay in memory for each field and version.
const SCHEMA_UNICODE_SIZE_TIERS: &[(usize, u64)] = &[(16 << 20, 1024)];
const SCHEMA_SIZE_TIERS: &[(usize, u64)] = &[(MAX_SCHEMA_BYTES, 640)];
const MAX_SCHEMA_BYTES: usize = 10 << 20;

fn has_unicode_class(text: &str) -> bool {
    text.contains(r"\p") || text.contains(r"\P")
}

fn size_tiers(text: &str) -> &'static [(usize, u64)] {
    if has_unicode_class(text) { UNICODE_SIZE_TIERS } else { SIZE_TIERS }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("error parsing regexp: {reason}: `{pattern}`")]
    Syntax { reason: String, pattern: String },
    #[error("expression too large: `{pattern}`")]
    TooLarge { pattern: String },
}

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// Length of the source text.
    length: usize,
    weight: u64,
    go_error: Option<&'static str>,
}

impl Pattern {
    pub fn new(text: &str) -> Result<Self, PatternError> {
        Self::compile(text, size_tiers(text), DoubleDash::Range)
    }

    /// Compiles the `pattern` of a schema, with a higher size limit.
    pub fn for_schema(text: &str) -> Result<Matcher, PatternError> {
        if has_unicode_class(text)
            && let Some(matcher) = Matcher::with_alphabet(text)
        {
            return Ok(matcher);
        }

        let sizes = if has_unicode_class(text) { SCHEMA_UNICODE_SIZE_TIERS } else { SCHEMA_SIZE_TIERS };
        let Self { regex, go_error, .. } = Self::compile(text, sizes, DoubleDash::Range)?;
        Ok(Matcher { regex, alphabet: None, go_error })
    }

    fn compile(text: &str, sizes: &[(usize, u64)], double_dash: DoubleDash) -> Result<Self, PatternError> {
        let Translation { text: translated, go_error } = translate(text, double_dash);

        for (size, weight) in sizes {
            match build(&translated, *size) {
                Ok(regex) => return Ok(Self { regex, length: text.len(), weight: *weight, go_error }),
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(_) if double_dash == DoubleDash::Range && text.contains("--") => {
                    return Self::compile(text, sizes, DoubleDash::Literal);
                }
                Err(error) => {
                    // The last line describes the error; the others mark its position.
                    let error = error.to_string();
                    let reason = error.lines().last().unwrap_or("").trim_start_matches("error: ").to_owned();
                    return Err(PatternError::Syntax { reason, pattern: text.to_owned() });
                }
            }
        }

        Err(PatternError::TooLarge { pattern: text.to_owned() })
    }

    /// The work that [`Pattern::new`] did, in multiples of a small expression's. A failure counts as the largest.
    pub(super) fn weight_of(text: &str, compiled: &Result<Self, PatternError>) -> u64 {
        compiled
            .as_ref()
            .map_or_else(|_| size_tiers(text).last().map_or(1, |(_, weight)| *weight), |pattern| pattern.weight)
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// All matches, from left to right.
    pub fn find_all<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        self.regex.find_iter(text).map(|regex_match| regex_match.as_str())
    }

    /// The cost of searching this many bytes.
    pub(super) fn cost(&self, bytes: usize) -> u64 {
        let text = (bytes as u64 + 1).div_ceil(10);
        text.saturating_mul((self.length as u64).div_ceil(4)).saturating_mul(self.weight)
    }
}

/// A compiled regular expression that reports only whether a text matches.
#[derive(Debug, Clone)]
pub struct Matcher {
    regex: Regex,
    alphabet: Option<Alphabet>,
    go_error: Option<&'static str>,
}

impl Matcher {
    fn with_alphabet(text: &str) -> Option<Self> {
        let translation = translate(text, DoubleDash::Range);
        let (alphabet, restricted) = Alphabet::reduce(&translation.text)?;
        let regex = build(&restricted, MAX_SCHEMA_BYTES).ok()?;

        Some(Self { regex, alphabet: Some(alphabet), go_error: translation.go_error })
    }

    /// Why Go would not compile this pattern. It compiles here because stored schemas may have it.
    pub fn go_error(&self) -> Option<&'static str> {
        self.go_error
    }

    pub fn is_match(&self, text: &str) -> bool {
        match &self.alphabet {
            Some(alphabet) if !text.is_ascii() => self.regex.is_match(&alphabet.transcribe(text)),
            _ => self.regex.is_match(text),
        }
    }
}

fn build(translated: &str, max_bytes: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(translated).size_limit(max_bytes).dfa_size_limit(1 << 20).build()
}

/// Perl character classes, which are ASCII-only in Go. The `regex` crate also accepts these inside brackets.
const PERL_CLASSES: &[(char, &str)] = &[
    ('d', "[0-9]"),
    ('D', "[^0-9]"),
    ('w', "[0-9A-Za-z_]"),
    ('W', "[^0-9A-Za-z_]"),
    ('s', r"[\t\n\x0C\r\x20]"),
    ('S', r"[^\t\n\x0C\r\x20]"),
];

const INVALID_RANGE: &str = "invalid character class range";

/// The meaning of the first dash of a `--` inside brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DoubleDash {
    /// As in Go: `[+--]` is the range from `+` to `-`.
    Range,
    /// For patterns that Go rejects but stored schemas and rules may have: `[_--]`, `[+--_-.]`.
    Literal,
}

struct Translation {
    text: String,
    go_error: Option<&'static str>,
}

/// Translates Go's syntax to that of the `regex` crate, which reports most errors.
fn translate(text: &str, double_dash: DoubleDash) -> Translation {
    let mut translator = Translator {
        rest: text,
        out: String::with_capacity(text.len() + 8),
        double_dash,
        repetitions: Repetitions::default(),
        go_error: (double_dash == DoubleDash::Literal).then_some(INVALID_RANGE),
    };
    translator.pattern();

    Translation { text: translator.out, go_error: translator.go_error.or(translator.repetitions.error()) }
}

struct Translator<'t> {
    rest: &'t str,
    out: String,
    double_dash: DoubleDash,
    repetitions: Repetitions,
    go_error: Option<&'static str>,
}

impl Translator<'_> {
    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn consume(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn copy_chars(&mut self, count: usize) {
        for _ in 0..count {
            let next = self.next_char();
            self.out.extend(next);
        }
    }

    fn copy_through(&mut self, end: char) {
        let length = self.rest.chars().take_while(|next| *next != end).count();
        self.copy_chars(length + 1);
    }

    fn pattern(&mut self) {
        loop {
            self.operators();
            let Some(next) = self.next_char() else { break };

            self.repetitions.read(next);
            match next {
                '\\' if self.consume("b") => self.out.push_str(r"(?-u:\b)"),
                '\\' if self.consume("B") => self.out.push_str(r"(?-u:\B)"),
                '\\' if self.consume("Q") => {
                    let (literal, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                    self.out.push_str(&regex::escape(literal));
                    self.rest = rest;
                }
                '\\' => self.escape(),
                '[' => self.brackets(),
                '(' => self.group(),
                '{' => self.out.push_str(r"\{"),
                _ => self.out.push(next),
            }
        }
    }

    /// Translates the repetitions and flags between two operands. In Go, `a(?i)+` repeats the `a`, so flags are written last.
    fn operators(&mut self) {
        let mut all_flags = String::new();
        self.repetition_operators();

        while let Some(flags) = leading_flags(self.rest) {
            all_flags.push_str(flags);
            self.consume(flags);
            self.repetitions.read_flags();

            // A `?` would make the repetition before the flags lazy.
            if self.consume("?") {
                self.repetitions.repeat(1);
                self.out.push_str("{0,1}");
            }
            self.repetition_operators();
        }

        self.out.push_str(&all_flags);
    }

    fn repetition_operators(&mut self) {
        loop {
            if let Some(count) = self.rest.strip_prefix('{').and_then(repetition_count) {
                self.repetitions.repeat(count);
                self.copy_through('}');
            } else if let Some(operator @ ('*' | '+' | '?')) = self.rest.chars().next() {
                self.repetitions.read(operator);
                self.copy_chars(1);
            } else {
                return;
            }
        }
    }

    /// Translates what follows a `(`. A name is dropped, because only Go lets it repeat or start with a digit.
    fn group(&mut self) {
        self.out.push('(');

        if let Some(rest) = after_group_name(self.rest) {
            self.out.push_str("?:");
            self.rest = rest;
        }
    }

    /// Translates what follows a `[`. The first member may be a `]`.
    fn brackets(&mut self) {
        let opening = if self.consume("^") { "[^" } else { "[" };
        self.out.push_str(opening);

        while !self.rest.is_empty() {
            if starts_with_reversed_range_to_class(self.rest) {
                self.go_error = Some(INVALID_RANGE);
            }

            let is_class = starts_with_class(self.rest);
            self.member();

            if !is_class && self.rest.starts_with("-\\") && !self.is_at_range_dash() {
                self.go_error = Some(INVALID_RANGE);
            }
            if !is_class && self.is_at_range_dash() {
                self.copy_chars(1);
                self.member();
            }
            if self.consume("]") {
                self.out.push(']');
                break;
            }
        }
    }

    /// Go rejects `[.-\w]`. Stored schemas may have it, so its dash is a literal.
    fn is_at_range_dash(&self) -> bool {
        let Some(end) = self.rest.strip_prefix('-') else { return false };
        let is_literal = end.starts_with('-') && self.double_dash == DoubleDash::Literal;

        !(end.starts_with(']') || starts_with_class(end) || is_literal)
    }

    /// Translates one character or class inside brackets.
    fn member(&mut self) {
        if starts_with_posix_class(self.rest) {
            self.copy_through(']');
            return;
        }

        match self.next_char() {
            Some('\\') => self.escape(),
            // Set operators, which Go does not have.
            Some(operator @ ('[' | ']' | '&' | '~' | '-')) => self.out.extend(['\\', operator]),
            other => self.out.extend(other),
        }
    }

    /// Translates what follows a backslash.
    fn escape(&mut self) {
        if let Some(code) = self.octal_code() {
            let hexadecimal = format!(r"\x{{{code:X}}}");
            self.out.push_str(&hexadecimal);
            return;
        }

        let escaped = self.next_char();
        if let Some((_, class)) = PERL_CLASSES.iter().find(|(letter, _)| Some(*letter) == escaped) {
            self.out.push_str(class);
            return;
        }

        if matches!(escaped, Some('u' | 'U')) {
            self.go_error = Some("invalid escape sequence");
        }

        match escaped {
            Some(letter @ ('p' | 'P')) if self.consume("{^") => {
                self.out.push_str(if letter == 'p' { r"\P{" } else { r"\p{" });
                self.copy_through('}');
            }
            Some(letter @ ('p' | 'P' | 'x')) => {
                self.out.extend(['\\', letter]);
                if self.rest.starts_with('{') {
                    self.copy_through('}');
                } else {
                    self.copy_chars(if letter == 'x' { 2 } else { 1 });
                }
            }
            // The `regex` crate would read `\<` as a start-of-word assertion.
            Some(literal @ ('<' | '>')) => self.out.push(literal),
            other => {
                self.out.push('\\');
                self.out.extend(other);
            }
        }
    }

    /// Reads up to three octal digits. A single digit other than 0 is a backreference, which is not supported.
    fn octal_code(&mut self) -> Option<u32> {
        let length = self.rest.chars().take(3).take_while(|digit| digit.is_digit(8)).count();
        let (digits, rest) = self.rest.split_at(length);
        let code = u32::from_str_radix(digits, 8).ok().filter(|code| length > 1 || *code == 0)?;

        self.rest = rest;
        Some(code)
    }
}

/// Flags for the rest of the group, such as `(?i)`.
fn leading_flags(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("(?")?.trim_start_matches(['i', 'm', 's', 'U', '-']).strip_prefix(')')?;
    text.get(..text.len() - rest.len())
}

/// What follows `?P<name>` or `?<name>`.
fn after_group_name(text: &str) -> Option<&str> {
    let is_word = |next: char| next == '_' || next.is_ascii_alphanumeric();
    let name = text.strip_prefix("?P<").or_else(|| text.strip_prefix("?<"))?;

    name.strip_prefix(is_word)?.trim_start_matches(is_word).strip_prefix('>')
}

fn starts_with_class(text: &str) -> bool {
    starts_with_posix_class(text)
        || text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'p', 'P']))
}

/// Go reads `_-[:alpha:]` as a range that ends in `[`, and rejects it because `_` is the greater character.
fn starts_with_reversed_range_to_class(text: &str) -> bool {
    let mut chars = text.chars();
    let is_greater = chars.next().is_some_and(|start| start > '[' && start != '\\');

    is_greater && chars.as_str().strip_prefix('-').is_some_and(starts_with_posix_class)
}

/// `[:alpha:]` or `[:^alpha:]`.
fn starts_with_posix_class(text: &str) -> bool {
    let Some(name) = text.strip_prefix("[:") else { return false };
    name.trim_start_matches(|next: char| next == '^' || next.is_ascii_alphabetic()).starts_with(":]")
}

/// The largest number in the repetition count that follows a `{`. Without a count, Go treats the brace as a literal.
fn repetition_count(after: &str) -> Option<u64> {
    let end = after.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(after.len());
    let (inside, rest) = after.split_at(end);
    let (min, max) = inside.split_once(',').unwrap_or((inside, ""));
    if !rest.starts_with('}') || min.is_empty() || max.contains(',') {
        return None;
    }

    let largest = if max.is_empty() { min } else { max };
    Some(largest.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
