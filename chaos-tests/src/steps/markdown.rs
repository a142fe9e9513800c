//! Finds the fenced code blocks on a page of the manual.

use anyhow::{Result, anyhow};

#[derive(Debug, PartialEq, Eq)]
pub struct CodeBlock<'a> {
    /// The last line of text before the block. A comment there can mark the block for a step.
    pub preceding_line: &'a str,
    pub language: &'a str,
    pub code: &'a str,
}

pub fn code_blocks(text: &str) -> impl Iterator<Item = CodeBlock<'_>> {
    let mut parts = text.split("```");

    std::iter::from_fn(move || {
        let prose = parts.next()?;
        let fenced = parts.next()?;

        let preceding_line = prose.trim_end().lines().next_back().unwrap_or("");
        let (language, code) = fenced.split_once('\n').unwrap_or(("", fenced));
        Some(CodeBlock { preceding_line, language, code })
    })
}

/// The code of all `blocks`. Their number is fixed, so that a new block cannot go untested.
pub fn code_of<'a, const COUNT: usize>(blocks: impl Iterator<Item = CodeBlock<'a>>) -> Result<[&'a str; COUNT]> {
    let code: Vec<&str> = blocks.map(|block| block.code).collect();

    <[&str; COUNT]>::try_from(code).map_err(|code| anyhow!("expected {COUNT} code blocks, found {}", code.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Title\n\n<!-- marker -->\n```sh\none\ntwo\n```\n\n```yaml\nkey: value\n```\n\nThe end.\n";

    #[test]
    fn each_block_has_its_own_marker_language_and_code() {
        let blocks: Vec<CodeBlock<'_>> = code_blocks(PAGE).collect();

        let marked = CodeBlock { preceding_line: "<!-- marker -->", language: "sh", code: "one\ntwo\n" };
        let unmarked = CodeBlock { preceding_line: "", language: "yaml", code: "key: value\n" };
        assert_eq!(blocks, [marked, unmarked]);
    }

    #[test]
    fn an_unexpected_block_is_an_error() {
        let code: Result<[&str; 1]> = code_of(code_blocks(PAGE));

        assert_eq!(code.unwrap_err().to_string(), "expected 1 code blocks, found 2");
    }
}
