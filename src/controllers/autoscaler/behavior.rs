//! HPA scaling behavior: stabilization windows and rate limits, based on recent recommendations and scale events.

use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};
use std::time::Duration;

/// The stabilization window for scaling down, unless the rules set one.
const DEFAULT_DOWNSCALE_STABILIZATION_WINDOW: Duration = Duration::from_secs(300);
/// The longest stabilization window that rules can set.
const HISTORY_TTL: Duration = Duration::from_secs(3600);

/// An HPA's recent recommendations and scale events, on the monotonic clock. A new leader starts from the current
/// replica count.
#[derive(Debug, Clone, Default)]
pub(super) struct ScaleHistory {
    recommendations: Vec<(Duration, i32)>,
    /// Replicas added (positive) or removed (negative).
    scale_events: Vec<(Duration, i32)>,
    /// The replica counts before and after the last scale operation, until it is observed.
    pending: Option<(i32, i32)>,
}

/// A condition's status, reason and message.
pub(super) type ConditionState = (bool, &'static str, &'static str);

/// A recommendation after stabilization and rate limits.
pub(super) struct Normalized {
    pub replicas: i32,
    pub able_to_scale: ConditionState,
    pub scaling_limited: ConditionState,
}

const WITHIN_RANGE: (&str, &str) = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_FEW: (&str, &str) = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const TOO_MANY: (&str, &str) = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const SCALE_UP_LIMIT: (&str, &str) =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const SCALE_DOWN_LIMIT: (&str, &str) =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");
const SCALE_UP_STABILIZED: &str =
    "recent recommendations were lower than current one, applying the lowest recent recommendation";
const SCALE_DOWN_STABILIZED: &str =
    "recent recommendations were higher than current one, applying the highest recent recommendation";

fn seconds(number: Option<i32>) -> Option<Duration> {
    number.map(|number| Duration::from_secs(number.max(0).unsigned_abs().into()))
}

impl ScaleHistory {
    /// Records the current replica count and prunes old entries.
    pub fn observe(&mut self, current: i32, now: Duration) {
        let recent = |(at, _): &(Duration, i32)| now.saturating_sub(*at) < HISTORY_TTL;
        self.recommendations.retain(recent);
        self.scale_events.retain(recent);
        if let Some((_, to)) = self.pending.filter(|(_, to)| *to == current) {
            let (from, _) = self.pending.take().unwrap_or((to, to));
            self.scale_events.push((now, to.saturating_sub(from)));
        }
        if self.recommendations.is_empty() {
            self.recommendations.push((now, current));
        }
    }

    pub fn start_scaling(&mut self, from: i32, to: i32) {
        self.pending = Some((from, to));
    }

    fn recent_recommendations(&self, window: Duration, now: Duration) -> impl Iterator<Item = i32> {
        let recent = self.recommendations.iter().filter(move |(at, _)| now.saturating_sub(*at) < window);
        recent.map(|(_, replicas)| *replicas)
    }

    /// The replica count `period` seconds ago.
    fn replicas_at_period_start(&self, period: i32, current: i32, now: Duration) -> i32 {
        let period = seconds(Some(period)).unwrap_or_default();
        let recent = self.scale_events.iter().filter(|(at, _)| now.saturating_sub(*at) < period);
        recent.fold(current, |size, (_, change)| size.saturating_sub(*change))
    }

    /// Applies stabilization windows and rate limits to the count that the metrics propose.
    pub fn normalize(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        current: i32,
        desired: i32,
        now: Duration,
    ) -> Normalized {
        let rules = spec.behavior.as_ref();
        let up = rules.and_then(|rules| rules.scale_up.as_ref());
        let down = rules.and_then(|rules| rules.scale_down.as_ref());

        let window =
            |rules: Option<&HPAScalingRules>| rules.and_then(|rules| seconds(rules.stabilization_window_seconds));
        let lowest = self.recent_recommendations(window(up).unwrap_or_default(), now).fold(desired, i32::min);
        let highest = self
            .recent_recommendations(window(down).unwrap_or(DEFAULT_DOWNSCALE_STABILIZATION_WINDOW), now)
            .fold(desired, i32::max);

        // Move the current count as little as both windows allow.
        let stabilized = if rules.is_some() { current.max(lowest).min(highest) } else { highest };
        self.recommendations.push((now, desired));

        let able_to_scale = match desired >= current {
            _ if stabilized == desired => (true, "ReadyForNewScale", "recommended size matches current size"),
            true if rules.is_some() => (true, "ScaleUpStabilized", SCALE_UP_STABILIZED),
            _ => (true, "ScaleDownStabilized", SCALE_DOWN_STABILIZED),
        };

        let (replicas, (reason, message)) = if rules.is_some() {
            self.limit_by_rules(spec, (up, down), current, stabilized, now)
        } else {
            limit_by_default(spec, current, stabilized)
        };

        Normalized { replicas, able_to_scale, scaling_limited: (replicas != stabilized, reason, message) }
    }

    fn limit_by_rules(
        &self,
        spec: &HorizontalPodAutoscalerSpec,
        (up, down): (Option<&HPAScalingRules>, Option<&HPAScalingRules>),
        current: i32,
        desired: i32,
        now: Duration,
    ) -> (i32, (&'static str, &'static str)) {
        if desired > current {
            let rate_limit = up.map_or(i32::MAX, |rules| self.limit(rules, current, now, true)).max(current);
            let (max, reason) = if spec.max_replicas > rate_limit {
                (rate_limit, SCALE_UP_LIMIT)
            } else {
                (spec.max_replicas, TOO_MANY)
            };
            if desired > max {
                return (max, reason);
            }
        } else if desired < current {
            let rate_limit = down.map_or(0, |rules| self.limit(rules, current, now, false)).min(current);
            let floor = spec.min_replicas.unwrap_or(1);
            let (min, reason) = if floor < rate_limit { (rate_limit, SCALE_DOWN_LIMIT) } else { (floor, TOO_FEW) };
            if desired < min {
                return (min, reason);
            }
        }

        (desired, WITHIN_RANGE)
    }

    /// The furthest replica count that the policies currently allow.
    fn limit(&self, rules: &HPAScalingRules, current: i32, now: Duration, up: bool) -> i32 {
        let select = rules.select_policy.as_deref().unwrap_or("Max");
        if select == "Disabled" {
            return current;
        }

        let size = |policy: &HPAScalingPolicy| {
            let start = self.replicas_at_period_start(policy.period_seconds, current, now);
            let value = policy.value;
            match (policy.type_ == "Pods", up) {
                (true, true) => start.saturating_add(value),
                (true, false) => start.saturating_sub(value),
                (false, true) => (f64::from(start) * (1.0 + f64::from(value) / 100.0)).ceil() as i32,
                (false, false) => (f64::from(start) * (1.0 - f64::from(value) / 100.0)) as i32,
            }
        };

        let sizes = rules.policies.iter().flatten().map(size);
        // The policy that changes most is the highest size on the way up, and the lowest on the way down.
        let limit = if (select == "Min") == up { sizes.min() } else { sizes.max() };
        limit.unwrap_or(current)
    }
}

/// Without rules, scale up to at most twice the current count, or four if that is more.
fn limit_by_default(
    spec: &HorizontalPodAutoscalerSpec,
    current: i32,
    desired: i32,
) -> (i32, (&'static str, &'static str)) {
    let rate_limit = current.saturating_mul(2).max(4);
    let (max, reason) =
        if spec.max_replicas > rate_limit { (rate_limit, SCALE_UP_LIMIT) } else { (spec.max_replicas, TOO_MANY) };
    let min = spec.min_replicas.unwrap_or(1);

    if desired < min {
        (min, TOO_FEW)
    } else if desired > max {
        (max, reason)
    } else {
        (desired, WITHIN_RANGE)
    }
}
