//! Compile errors, formatted as upstream does.

use std::fmt::Write;

const MAX_REPORTED_ISSUES: usize = 100;
/// Longest source line that is quoted with its issue.
const MAX_SNIPPET_BYTES: usize = 16_384;

/// An error at a source position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Issue {
    /// 1-based.
    pub line: usize,
    /// 0-based, in characters.
    pub column: usize,
    pub message: String,
}

impl Issue {
    /// An issue at a byte offset.
    pub fn at(source: &str, offset: usize, message: impl Into<String>) -> Self {
        let mut end = offset.min(source.len());
        while !source.is_char_boundary(end) {
            end -= 1;
        }
        let before = source.get(..end).unwrap_or("");
        let line = before.rsplit('\n').next().unwrap_or("");
        Self { line: before.matches('\n').count() + 1, column: line.chars().count(), message: message.into() }
    }
}

/// Formats all issues in source order, each with its line.
pub(super) fn format_issues(source: &str, mut issues: Vec<Issue>) -> String {
    issues.sort_by_key(|issue| (issue.line, issue.column));
    issues.dedup();
    let omitted = issues.len().saturating_sub(MAX_REPORTED_ISSUES);

    let mut out = String::new();
    for issue in issues.iter().take(MAX_REPORTED_ISSUES) {
        if !out.is_empty() {
            out.push('\n');
        }

        let Issue { line, column, message } = issue;
        let _ = write!(out, "ERROR: <input>:{line}:{}: {message}", column + 1);

        let snippet = source.split('\n').nth(line.saturating_sub(1)).unwrap_or("").trim_end_matches('\r');
        if snippet.len() <= MAX_SNIPPET_BYTES && !source.is_empty() {
            let mut chars = snippet.chars();
            let dots: String = chars.by_ref().take(*column).map(|ch| by_width(ch, ".", "．")).collect();
            let mark = chars.next().map_or("^", |ch| by_width(ch, "^", "＾"));
            let _ = write!(out, "\n | {}\n | {dots}{mark}", snippet.replace('\t', " "));
        }
    }

    if omitted > 0 {
        let _ = write!(out, "\n{omitted} more errors were truncated");
    }

    out
}

fn by_width(ch: char, narrow: &'static str, wide: &'static str) -> &'static str {
    if ch.is_ascii() { narrow } else { wide }
}

#[cfg(test)]
mod tests {
    use super::{Issue, format_issues};

    #[test]
    fn format_matches_upstream() {
        let source = "a ==\n 'ä' + b";
        let issue = |offset, message: &str| Issue::at(source, offset, message);
        assert_eq!(
            format_issues(source, vec![issue(13, "late"), issue(0, "early")]),
            "ERROR: <input>:1:1: early\n | a ==\n | ^\nERROR: <input>:2:8: late\n |  'ä' + b\n | ..．....^"
        );
    }
}
