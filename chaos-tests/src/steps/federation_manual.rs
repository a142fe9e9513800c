//! The manual's page on federations, whose examples the steps run.

use crate::steps::markdown::{CodeBlock, code_blocks};
use anyhow::{Context, Result};

pub const MANUAL: &str = include_str!("../../../docs/federation.md");

/// The first example that contains `text`.
pub fn example(text: &str) -> Result<CodeBlock<'static>> {
    let block = code_blocks(MANUAL).find(|block| block.code.contains(text));

    block.with_context(|| format!("the manual has no example with {text:?}"))
}
