//! Parsing, using the `cel` crate's parser behind limits on length and depth.

use super::issue::Issue;
use cel::common::ast::{IdedExpr, SourceInfo};
use raftsman_util::panic_guard;

/// Upstream's limit.
const MAX_EXPRESSION_CHARS: usize = 100_000;
pub(super) const MAX_EXPRESSION_DEPTH: usize = 250;
/// For brackets and conditionals, which take far more of the parser's stack than a link in a chain.
const MAX_NESTING: usize = 96;

pub(super) fn parse(text: &str) -> Result<(IdedExpr, SourceInfo), Vec<Issue>> {
    let reject = |message: String| Err(vec![Issue::at(text, 0, message)]);

    let length = text.chars().count();
    if length > MAX_EXPRESSION_CHARS {
        return reject(format!(
            "expression code point size exceeds limit: size: {length}, limit {MAX_EXPRESSION_CHARS}"
        ));
    }

    // The parser builds the tree of a chain such as `a.b.c` before it applies its own limit.
    let estimate = estimate_depth(text);
    if estimate.tree > 2 * MAX_EXPRESSION_DEPTH {
        return reject(too_deep_message(MAX_EXPRESSION_DEPTH));
    }

    // The parser has one limit for both chains and nesting.
    let limit = if estimate.nesting < MAX_NESTING { MAX_EXPRESSION_DEPTH } else { MAX_NESTING };
    let parser = cel::Env::default().parser().max_recursion_depth(limit as u16);
    // The parser is not known to panic. If it does, fail the expression, not the server.
    match panic_guard::try_catch(|| parser.parse_with_source_info(text)) {
        Ok(Ok(parsed)) => Ok(parsed),
        Ok(Err(error)) => Err(issues(&error, limit)),
        Err(_) => reject("Syntax error: failed to parse the expression".to_owned()),
    }
}

pub(super) fn too_deep_message(limit: usize) -> String {
    format!("expression recursion limit exceeded: {limit}")
}

fn issues(parse_errors: &cel::ParseErrors, limit: usize) -> Vec<Issue> {
    const SYNTAX: &str = "Syntax error: ";

    // If there are syntax errors, the other errors are only their consequences.
    let has_syntax_error = parse_errors.errors.iter().any(|error| error.msg.starts_with(SYNTAX));
    let reported = parse_errors.errors.iter().filter(|error| !has_syntax_error || error.msg.starts_with(SYNTAX));

    reported
        .map(|error| {
            let position = |at: isize| usize::try_from(at).unwrap_or(0);
            let is_too_deep = error.msg.contains("Recursion limit of ");
            let message = if is_too_deep { too_deep_message(limit) } else { error.msg.clone() };
            Issue { line: position(error.pos.0).max(1), column: position(error.pos.1).saturating_sub(1), message }
        })
        .collect()
}

/// One bracket level: the length of the current operator chain, and the depth of what is nested in it.
#[derive(Default)]
struct Level {
    links: usize,
    inner: usize,
    deepest: usize,
}

impl Level {
    fn end_chain(&mut self) {
        self.deepest = self.deepest.max(self.links + self.inner);
        self.links = 0;
        self.inner = 0;
    }
}

/// Upper bounds, computed without parsing.
struct Depth {
    /// Of the syntax tree.
    tree: usize,
    /// Of brackets and conditionals.
    nesting: usize,
}

fn estimate_depth(text: &str) -> Depth {
    let mut levels = vec![Level::default()];
    let mut brackets = 0;
    let mut rest = text;

    while let Some(next) = rest.chars().next() {
        let after = &rest[next.len_utf8()..];
        rest = match next {
            '\'' | '"' => skip_string(rest, Escapes::Interpreted),
            'r' | 'R' if after.starts_with(['\'', '"']) => skip_string(after, Escapes::Raw),
            '/' if after.starts_with('/') => after.split_once('\n').map_or("", |(_, rest)| rest),
            _ if next.is_ascii_alphanumeric() || next == '_' => {
                let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
                // `br'…'` is a string, too.
                let end = if rest[..end].ends_with(['r', 'R']) && rest[end..].starts_with(['\'', '"']) {
                    end - 1
                } else {
                    end
                };

                if &rest[..end] == "in" {
                    add_link(&mut levels);
                }
                &rest[end.max(1)..]
            }
            '(' | '{' | '[' => {
                add_link(&mut levels);
                brackets = brackets.max(levels.len());
                levels.push(Level::default());
                after
            }
            ')' | '}' | ']' => {
                if let Some(mut inner) = levels.pop() {
                    inner.end_chain();
                    match levels.last_mut() {
                        Some(outer) => outer.inner = outer.inner.max(inner.deepest),
                        None => levels.push(inner),
                    }
                }
                after
            }
            ',' | '&' | '|' | '?' | ':' => {
                levels.last_mut().into_iter().for_each(Level::end_chain);
                after
            }
            '.' | '+' | '-' | '*' | '/' | '%' | '<' | '>' | '=' | '!' => {
                add_link(&mut levels);
                after
            }
            _ => after,
        };
    }

    let tree = levels.iter_mut().rev().fold(0, |inner, level| {
        level.inner = level.inner.max(inner);
        level.end_chain();
        level.deepest
    });
    Depth { tree, nesting: brackets + text.matches('?').count() }
}

fn add_link(levels: &mut [Level]) {
    if let Some(level) = levels.last_mut() {
        level.links += 1;
    }
}

/// The meaning of backslashes in a string literal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    Interpreted,
    /// `r'…'`
    Raw,
}

/// Returns the text after the string literal that `text` starts with.
fn skip_string(text: &str, escapes: Escapes) -> &str {
    let quote = if text.starts_with("'''") || text.starts_with("\"\"\"") { &text[..3] } else { &text[..1] };
    let mut rest = &text[quote.len()..];
    while let Some(next) = rest.chars().next() {
        if let Some(remainder) = rest.strip_prefix(quote) {
            return remainder;
        }

        rest = &rest[next.len_utf8()..];
        if next == '\\' && escapes == Escapes::Interpreted {
            rest = rest.chars().next().map_or("", |escaped| &rest[escaped.len_utf8()..]);
        }
    }

    rest
}

#[cfg(test)]
mod tests {
    use super::estimate_depth;

    #[test]
    fn depth_counts_chains_and_brackets_but_not_strings() {
        for (text, expected) in [
            ("a", 0),
            ("a.b.c", 2),
            ("a.b, a.b", 1),
            ("(a.b).c", 3),
            ("'a.b.c' + \"...\"", 1),
            ("r'\\' + 1", 1),
            ("br'\\' + 1", 1),
            ("'''a.'b''' + 1 // .....", 1),
            ("x in y", 1),
            ("((((", 4),
            (")", 0),
            ("'", 0),
            ("'\\", 0),
        ] {
            assert_eq!(estimate_depth(text).tree, expected, "{text}");
        }
    }
}
