//! Limits the memory of the regular expressions in one namespace's HTTPRoutes. A limit for the whole cluster would let one
//! namespace invalidate the routes of the others.

use crate::plan::filters::{MOST_PATTERN, compile};
use regex::Regex;

const BUDGET_MIB: usize = 256;
/// The `regex` crate does not report sizes, so an expression counts as the first of these limits that it fits.
const SIZE_CLASSES: [usize; 4] = [16 << 10, 64 << 10, 256 << 10, MOST_PATTERN];

/// What one namespace has used.
#[derive(Debug, Default)]
pub struct RegexBudget {
    used: usize,
}

impl RegexBudget {
    /// Compiles a pattern for a whole text, and charges `copies` of it.
    pub fn compile(&mut self, text: &str, copies: usize) -> Result<Regex, String> {
        let mut problem = String::new();
        for size in SIZE_CLASSES {
            let used = self.used.saturating_add(size.saturating_mul(copies.max(1)));
            if used > (BUDGET_MIB << 20) {
                problem = format!(
                    "the compiled expressions of this namespace's HTTPRoutes exceed {BUDGET_MIB} MiB; use fewer or simpler ones"
                );
                break;
            }
            match compile(text, size) {
                Ok(regex) => {
                    self.used = used;
                    return Ok(regex);
                }
                Err(error @ regex::Error::CompiledTooBig(_)) => problem = error.to_string(),
                Err(error) => {
                    problem = error.to_string();
                    break;
                }
            }
        }
        Err(format!("the regular expression {text:?} cannot be used: {problem}"))
    }
}
