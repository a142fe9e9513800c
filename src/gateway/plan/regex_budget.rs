//! Limits the memory of the regular expressions in one namespace's HTTPRoutes, or in its Ingresses. A limit for the
//! whole cluster would let one namespace invalidate the routes of the others.

use crate::plan::filters::{MAX_REGEX_BYTES, compile};
use regex::Regex;

/// Must stay far below the pod's memory limit of 512 MiB: a namespace has two budgets, an expression compiles to a
/// forward and a reverse automaton, and two tables exist during a rebuild.
const BUDGET_MIB: usize = 32;
/// The `regex` crate does not report sizes, so an expression is charged the smallest of these limits that it fits.
const SIZE_CLASSES: [usize; 4] = [16 << 10, 64 << 10, 256 << 10, MAX_REGEX_BYTES];

/// Regular expression memory used by one namespace.
#[derive(Debug, Default)]
pub struct RegexBudget {
    used: usize,
}

impl RegexBudget {
    /// Compiles an anchored pattern and charges for `copies` of it. A rejected pattern is charged once, at the largest
    /// limit tried, because every rebuild of the table compiles it again.
    pub fn compile(&mut self, text: &str, copies: usize) -> Result<Regex, String> {
        let mut problem = String::new();
        let mut tried = 0;
        for size in SIZE_CLASSES {
            let used = self.used.saturating_add(size.saturating_mul(copies.max(1)));
            if used > (BUDGET_MIB << 20) {
                problem = format!(
                    "the compiled expressions of this namespace exceed {BUDGET_MIB} MiB; use fewer or simpler ones"
                );
                break;
            }
            tried = size;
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
        self.used = self.used.saturating_add(tried);
        Err(format!("invalid regular expression {text:?}: {problem}"))
    }
}

/// The number of the smallest expressions that fill a budget.
#[cfg(test)]
pub const MAX_EXPRESSIONS: usize = (BUDGET_MIB << 20) / SIZE_CLASSES[0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_copy_is_charged() {
        let mut budget = RegexBudget::default();
        assert!(budget.compile("a", MAX_EXPRESSIONS - 1).is_ok());
        assert!(budget.compile("a", 2).is_err());
        assert!(budget.compile("a", 1).is_ok());
        assert!(budget.compile("a", 1).is_err());
    }
}
