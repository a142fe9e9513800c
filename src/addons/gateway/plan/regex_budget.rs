//! Charges compiled regular expressions to their namespace.

use crate::plan::filters::{MAX_REGEX_BYTES, compile};
use crate::plan::memory::MemoryPool;
use crate::plan::regex_cache::RegexCache;
use crate::plan::regex_cost::class_cost;
use regex::Regex;

/// The `regex` crate does not report sizes, so an expression is charged the smallest of these limits that it fits.
const SMALLEST_SIZE_CLASS: usize = 16 << 10;
const LARGER_SIZE_CLASSES: [usize; 3] = [64 << 10, 256 << 10, MAX_REGEX_BYTES];

/// The longest expression of a tenant, and the longest parameter that nginx accepts.
const MAX_TENANT_PATTERN_BYTES: usize = 4096;
const PARSE_COST_PER_BYTE: usize = 32;

/// An expression that is not compiled.
#[derive(Debug, thiserror::Error)]
#[error("invalid regular expression {text:?}: {source}")]
pub struct RejectedRegex {
    text: String,
    source: RegexError,
}

#[derive(Debug, thiserror::Error)]
pub enum RegexError {
    #[error(transparent)]
    Compile(#[from] regex::Error),
    #[error("it is longer than {} bytes; split it", MAX_TENANT_PATTERN_BYTES)]
    TooLong,
    #[error("this tenant's expressions take too long to compile; use fewer, or ASCII classes such as [a-z]")]
    WorkLimit,
    #[error(
        "the compiled expressions of this namespace exceed {} MiB; use fewer or simpler ones",
        mebibytes(*.limit_bytes)
    )]
    MemoryLimit { limit_bytes: usize },
}

fn mebibytes(bytes: usize) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Regular expression memory used by one namespace.
#[derive(Debug)]
pub struct RegexBudget<'a> {
    pub pool: &'a mut MemoryPool,
    pub namespace: &'a str,
    pub is_tenant: bool,
    pub compiled: &'a RegexCache,
}

impl RegexBudget<'_> {
    /// Charges a tenant for parsing an expression, whose time and memory do not depend on the compiled size.
    pub fn charge_parsing(&mut self, text: &str, copies: usize) -> Result<(), RegexError> {
        if !self.is_tenant {
            return Ok(());
        }
        if text.len() > MAX_TENANT_PATTERN_BYTES {
            return Err(RegexError::TooLong);
        }

        self.charge_work((text.len() * PARSE_COST_PER_BYTE).saturating_mul(copies))?;
        self.charge_work(class_cost(text).saturating_mul(copies))
    }

    /// Charges a tenant in advance, and without a refund if the work fails.
    pub fn charge_work(&mut self, bytes: usize) -> Result<(), RegexError> {
        if !self.is_tenant || self.pool.charge(self.namespace, bytes) {
            return Ok(());
        }

        Err(RegexError::WorkLimit)
    }

    /// Compiles an anchored pattern and charges for `copies` of it. A rejected pattern is charged once, at the largest
    /// limit tried, which bounds the time spent on it.
    pub fn compile(&mut self, text: &str, copies: usize) -> Result<Regex, RejectedRegex> {
        let rejected = |source| RejectedRegex { text: text.to_owned(), source };
        let copies = copies.max(1);

        // The anchored text is what gets compiled, and it may be valid although the pattern alone is not.
        self.charge_parsing(&format!("^(?:{text})$"), copies).map_err(rejected)?;

        let mut tried = 0;
        let mut larger_classes = LARGER_SIZE_CLASSES.iter();
        let mut size = SMALLEST_SIZE_CLASS;

        let problem = loop {
            let bytes = size.saturating_mul(copies);
            if !self.pool.charge(self.namespace, bytes) {
                break RegexError::MemoryLimit { limit_bytes: self.pool.namespace_limit };
            }

            tried = size;
            let result = self.compiled.expressions.get((text.to_owned(), size), |_| compile(text, size));

            match (result.inspect_err(|_| self.pool.refund(self.namespace, bytes)), larger_classes.next()) {
                (Ok(regex), _) => return Ok(regex),
                (Err(regex::Error::CompiledTooBig(_)), Some(&larger)) => size = larger,
                (Err(error), _) => break error.into(),
            }
        };

        self.pool.charge(self.namespace, tried);
        Err(rejected(problem))
    }
}

/// The number of the smallest expressions that fill a budget.
#[cfg(test)]
pub const MAX_EXPRESSIONS: usize = (32 << 20) / SMALLEST_SIZE_CLASS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_copy_is_charged() {
        let mut pool = MemoryPool::new(32 << 20, usize::MAX);
        let compiled = RegexCache::default();
        let mut budget = RegexBudget { pool: &mut pool, namespace: "a", is_tenant: false, compiled: &compiled };
        assert!(budget.compile("a", MAX_EXPRESSIONS - 1).is_ok());
        assert!(budget.compile("a", 2).is_err());
        assert!(budget.compile("a", 1).is_ok());
        assert!(budget.compile("a", 1).is_err());
    }
}
