//! Evaluates eviction signals against hard and soft thresholds over time. No I/O.

use raftsman_apimachinery::duration;
use raftsman_config::{KubeletConfig, Threshold};
use raftsman_node_host::pressure::{Condition, Observations, Signal};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An eviction threshold and its state.
#[derive(Debug, Clone)]
struct TrackedThreshold {
    signal: Signal,
    threshold: Threshold,
    /// How much more must be free before a met threshold clears (`evictionMinimumReclaim`).
    min_reclaim: Option<Threshold>,
    /// Grace period of a soft threshold; `None` for a hard one.
    grace: Option<Duration>,
    /// When the threshold was first met; `None` while it is not.
    met_since: Option<Duration>,
}

/// A met threshold that calls for eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    pub signal: Signal,
    /// The amount that should be available.
    pub threshold: u64,
    pub available: u64,
    /// Whether the threshold is soft, so that the pod gets a grace period.
    pub soft: bool,
}

/// The result of one evaluation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evaluation {
    /// Active node conditions.
    pub conditions: BTreeSet<Condition>,
    /// The shortage to resolve first.
    pub shortage: Option<Shortage>,
    /// A signal is close to its threshold, so poll again soon.
    pub near_threshold: bool,
}

/// Tracks which thresholds are met and since when. Times are relative to an arbitrary origin.
#[derive(Debug, Clone)]
pub struct ThresholdTracker {
    limits: Vec<TrackedThreshold>,
    transition_period: Duration,
    last_met: BTreeMap<Condition, Duration>,
}

impl ThresholdTracker {
    pub fn new(config: &KubeletConfig) -> Self {
        let min_reclaim = |signal: &String| Threshold::parse(config.eviction_minimum_reclaim.get(signal)?);
        let limit = |signal: &String, text: &String, grace: Option<Duration>| {
            let kind = Signal::parse(signal)?;
            let threshold = Threshold::parse(text)?;
            Some(TrackedThreshold { signal: kind, threshold, min_reclaim: min_reclaim(signal), grace, met_since: None })
        };
        let grace =
            |signal: &String| config.eviction_soft_grace_period.get(signal).and_then(|text| duration::parse(text));

        let hard = config.hard_thresholds();
        let mut limits: Vec<TrackedThreshold> =
            hard.iter().filter_map(|(signal, text)| limit(signal, text, None)).collect();
        let soft = config.eviction_soft.iter();
        limits.extend(soft.filter_map(|(signal, text)| limit(signal, text, Some(grace(signal).unwrap_or_default()))));

        // Memory first: nothing else can be reclaimed without it.
        limits.sort_by_key(|limit| (limit.signal, limit.grace.is_some()));
        Self { limits, transition_period: config.pressure_transition_period(), last_met: BTreeMap::new() }
    }

    /// Whether no thresholds are configured.
    pub fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }

    /// Evaluates the observations made at `now`.
    pub fn evaluate(&mut self, observed: &Observations, now: Duration) -> Evaluation {
        let mut evaluation = Evaluation::default();
        for limit in &mut self.limits {
            let Some(observed) = observed.get(&limit.signal) else { continue };

            let threshold = limit.threshold.resolve(observed.capacity);
            let extra = limit
                .min_reclaim
                .filter(|_| limit.met_since.is_some())
                .map_or(0, |extra| extra.resolve(observed.capacity));
            let is_met = threshold > 0 && observed.available < threshold.saturating_add(extra);
            evaluation.near_threshold |= observed.available / 2 < threshold;
            limit.met_since = is_met.then(|| limit.met_since.unwrap_or(now));

            let Some(met_since) = limit.met_since else { continue };
            self.last_met.insert(limit.signal.condition(), now);
            if now.saturating_sub(met_since) >= limit.grace.unwrap_or_default() {
                let signal = limit.signal;
                let available = observed.available;
                let soft = limit.grace.is_some();
                evaluation.shortage = evaluation.shortage.or(Some(Shortage { signal, threshold, available, soft }));
            }
        }

        self.last_met.retain(|_, last_met| now.saturating_sub(*last_met) < self.transition_period || *last_met == now);
        evaluation.conditions = self.last_met.keys().copied().collect();
        evaluation
    }
}
