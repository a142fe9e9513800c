//! Runtime cost limits, in upstream's units: about one per step, and one per ten bytes of text read or written.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/apis/cel/config.go`.

use std::borrow::Cow;

const PER_EXPRESSION_LIMIT: u64 = 1_000_000;
/// Total for one policy's expressions in one request, or for the rules of one custom resource.
const PER_REQUEST_LIMIT: u64 = 10_000_000;
/// Total for the match conditions of one webhook or policy.
const MATCH_CONDITIONS_LIMIT: u64 = 2_500_000;

/// Why an evaluation failed. The messages are upstream's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// A runtime error, such as a missing key, an overflow or a failed conversion.
    #[error("{0}")]
    Failed(Cow<'static, str>),
    /// The per-expression cost limit was exceeded.
    #[error("operation cancelled: actual cost limit exceeded")]
    CostLimitExceeded,
    /// The request's cost budget is exhausted.
    #[error("validation failed due to running out of cost budget, no further validation rules will be run")]
    OutOfBudget,
}

/// The remaining cost budget.
#[derive(Debug, Clone)]
pub struct Budget {
    remaining: u64,
    expression_remaining: u64,
}

impl Budget {
    /// A budget shared by all expressions evaluated with it.
    pub fn new(limit: u64) -> Self {
        Self { remaining: limit, expression_remaining: PER_EXPRESSION_LIMIT }
    }

    /// For the rules of a custom resource, or the expressions of a policy binding.
    pub fn for_request() -> Self {
        Self::new(PER_REQUEST_LIMIT)
    }

    /// For the match conditions of a webhook or a policy.
    pub fn for_conditions() -> Self {
        Self::new(MATCH_CONDITIONS_LIMIT)
    }

    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Runs one expression under a fresh per-expression limit.
    pub(super) fn with_expression_limit<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.expression_remaining, PER_EXPRESSION_LIMIT);
        let result = run(self);
        self.expression_remaining = outer;
        result
    }

    pub(super) fn spend(&mut self, cost: u64) -> Result<(), EvalError> {
        self.expression_remaining = self.expression_remaining.checked_sub(cost).ok_or(EvalError::CostLimitExceeded)?;
        let remaining = self.remaining.checked_sub(cost);
        self.remaining = remaining.unwrap_or(0);
        remaining.map(|_| ()).ok_or(EvalError::OutOfBudget)
    }

    /// Charges for reading or writing this many bytes, in addition to the step itself.
    pub(super) fn spend_bytes(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.spend(bytes as u64 / 10)
    }
}

#[cfg(test)]
mod tests;
