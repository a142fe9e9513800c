//! The incrementally maintained usage of one quota.

use jiff::Timestamp;
use raftsman_api::pod::Resources;
use raftsman_resources::quota::{self, Evaluator, Rules};
use raftsman_state::{Change, Key, Object, View};
use serde_json::Value;
use std::collections::BTreeMap;

/// The sum over all objects of a namespace.
pub(super) struct QuotaUsage {
    pub rules: Rules,
    /// Usage that changes only when objects change.
    permanent: Resources,
    /// Objects whose usage drops at a known time.
    expiring: BTreeMap<Key, ExpiringUsage>,
    /// A sum saturated, so subtracting from it would be wrong.
    saturated: bool,
}

struct ExpiringUsage {
    at: Timestamp,
    before: Resources,
    after: Resources,
}

impl QuotaUsage {
    /// Counts all tracked objects of a namespace.
    pub fn from_view(view: &View, namespace: &str, rules: &Rules) -> Self {
        let permanent = rules.zero_usage();
        let expiring = BTreeMap::new();
        let mut usage = Self { rules: rules.clone(), permanent, expiring, saturated: false };
        for (resource, _) in view.tables() {
            let evaluator = Evaluator::for_resource(resource.group(), resource.plural());
            let Some(evaluator) = evaluator.filter(|evaluator| rules.tracks_kind(evaluator)) else { continue };
            view.list(resource, Some(namespace)).for_each(|object| usage.add(&evaluator, object));
        }
        usage
    }

    /// The usage at `now`, and when it next changes without a write.
    pub fn at(&self, now: Timestamp) -> (Resources, Option<Timestamp>) {
        let mut used = self.permanent.clone();
        for entry in self.expiring.values() {
            quota::add(&mut used, if now > entry.at { &entry.after } else { &entry.before });
        }
        (used, self.expiring.values().map(|entry| entry.at).filter(|at| *at >= now).min())
    }

    /// Whether no sum has saturated.
    pub fn is_exact(&self) -> bool {
        !self.saturated
    }

    /// Applies a change in the namespace.
    pub fn apply(&mut self, evaluator: &Evaluator, change: &Change) {
        let is_update = change.previous.is_some() && !change.deleted;
        if !self.rules.tracks_kind(evaluator) || is_update && !evaluator.depends_on_content() {
            return;
        }
        if let Some(previous) = &change.previous {
            self.subtract(evaluator, previous);
        }
        if !change.deleted {
            self.add(evaluator, &change.object);
        }
    }

    fn add(&mut self, evaluator: &Evaluator, object: &Object) {
        let json = json(evaluator, object);
        let usage = |now| self.rules.usage(evaluator, &json, now);
        if let Some(at) = evaluator.expires_at(&json) {
            let entry = ExpiringUsage { at, before: usage(Timestamp::MIN), after: usage(Timestamp::MAX) };
            self.expiring.insert(object.key.clone(), entry);
            return;
        }
        let added = usage(Timestamp::MIN);
        quota::add(&mut self.permanent, &added);
        // Sums saturate at `i64::MAX`.
        self.saturated |= added.keys().filter_map(|name| self.permanent.get(name)).any(|sum| sum.value() == i64::MAX);
    }

    fn subtract(&mut self, evaluator: &Evaluator, object: &Object) {
        let json = json(evaluator, object);
        if evaluator.expires_at(&json).is_some() {
            self.expiring.remove(&object.key);
            return;
        }
        let removed = self.rules.usage(evaluator, &json, Timestamp::MIN);
        quota::add(&mut self.permanent, &removed.into_iter().map(|(name, amount)| (name, -amount)).collect());
    }
}

fn json(evaluator: &Evaluator, object: &Object) -> Value {
    if evaluator.depends_on_content() {
        serde_json::from_slice(&object.json()).unwrap_or_default()
    } else {
        Value::Null
    }
}
