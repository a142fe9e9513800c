//! The manual's page on federations, whose examples the steps run.

use anyhow::{Context, Result};

pub const MANUAL: &str = include_str!("../../../docs/federation.md");

/// A fenced code block.
pub struct Example {
    pub language: &'static str,
    pub code: &'static str,
}

/// The first example that contains `text`.
pub fn example(text: &str) -> Result<Example> {
    let block = MANUAL.split("```").skip(1).step_by(2).find(|block| block.contains(text));
    let block = block.with_context(|| format!("the manual has no example with {text:?}"))?;
    let (language, code) = block.split_once('\n').context("empty code block")?;

    Ok(Example { language, code })
}
