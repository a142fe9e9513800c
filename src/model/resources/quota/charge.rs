//! Quota admission: checks a write against its quotas and computes their new usage.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota/controller.go`.

use super::{Evaluator, Rules, add};
use jiff::Timestamp;
use raftsman_api::pod::Resources;
use serde_json::Value;

/// A ResourceQuota as admission sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct Quota {
    pub name: String,
    pub rules: Rules,
    /// The hard limits.
    pub hard: Resources,
    /// The current usage.
    pub used: Resources,
}

/// A write to be charged.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    pub evaluator: &'a Evaluator,
    /// The object after the write.
    pub new: &'a Value,
    /// The object before the write; `None` on creation.
    pub old: Option<&'a Value>,
    pub now: Timestamp,
    /// The write reports usage that already exists, so it is charged but never rejected for exceeding a limit.
    pub reports_usage: bool,
}

/// Charges a write to every quota that matches its object. Returns the index and new usage of each charged quota.
///
/// # Errors
///
/// The reason why the write is forbidden, in upstream's wording.
pub fn charge(write: &Write<'_>, quotas: &[Quota]) -> Result<Vec<(usize, Resources)>, String> {
    let Write { evaluator, new, old, now, reports_usage } = *write;
    let usage = evaluator.usage(new, now);

    let mut affected = Vec::new();
    for (index, quota) in quotas.iter().enumerate() {
        let rules = &quota.rules;
        if !rules.tracks_kind(evaluator) || !rules.matches(evaluator, new) {
            continue;
        }

        let before =
            old.filter(|old| rules.matches(evaluator, old)).map(|old| evaluator.usage(old, now)).unwrap_or_default();
        let delta = increase(&usage, &before);
        if delta.is_empty() {
            continue;
        }

        if let Some(missing) = evaluator.missing_constraints(new, rules.names(evaluator)) {
            return Err(format!("failed quota: {}: {missing}", quota.name));
        }
        affected.push((index, quota, rules.mask(delta)));
    }

    let mut charged = Vec::new();
    for (index, quota, delta) in affected.into_iter().filter(|(_, _, delta)| !delta.is_empty()) {
        let mut used = quota.used.clone();
        add(&mut used, &delta);

        let exceeded: Vec<&String> = delta.keys().filter(|name| used.get(*name) > quota.hard.get(*name)).collect();
        if !exceeded.is_empty() && !reports_usage {
            let format_amounts = |amounts: &Resources| {
                let format_amount =
                    |name: &&String| format!("{name}={}", amounts.get(*name).copied().unwrap_or_default());
                exceeded.iter().map(format_amount).collect::<Vec<_>>().join(",")
            };
            let requested = format_amounts(&delta);
            let previous = format_amounts(&quota.used);
            let hard = format_amounts(&quota.hard);
            return Err(format!(
                "exceeded quota: {}, requested: {requested}, used: {previous}, limited: {hard}",
                quota.name
            ));
        }

        charged.push((index, used));
    }

    Ok(charged)
}

/// The positive differences of `usage` over `before`.
fn increase(usage: &Resources, before: &Resources) -> Resources {
    let delta = usage.iter().map(|(name, amount)| (name, *amount - before.get(name).copied().unwrap_or_default()));
    delta
        .filter(|(_, amount)| !amount.is_zero() && !amount.is_negative())
        .map(|(name, delta)| (name.clone(), delta))
        .collect()
}
