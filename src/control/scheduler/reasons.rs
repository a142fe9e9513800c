//! Builds the message for an unschedulable pod (upstream's `FitError`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/types.go`.

use crate::plugins::{Reason, Rejection};
use std::collections::BTreeMap;

/// Number of nodes per rejection reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reasons(BTreeMap<Reason, usize>);

impl Reasons {
    pub fn add(&mut self, reason: impl Into<Reason>, nodes: usize) {
        if nodes > 0 {
            *self.0.entry(reason.into()).or_default() += nodes;
        }
    }

    pub fn add_rejection(&mut self, rejection: Rejection) {
        rejection.reasons.into_iter().for_each(|reason| self.add(reason, 1));
    }

    /// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable.`
    pub fn message(&self, total: usize) -> String {
        let mut texts: Vec<String> = self.0.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
        texts.sort_unstable();
        format!("0/{total} nodes are available: {}.", texts.join(", "))
    }
}
