//! HPA scaling behavior: stabilization windows and rate limits, based on recent recommendations and scale events.
//!
//! Mirrors Kubernetes' `pkg/controller/podautoscaler/horizontal.go`.

use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior, HorizontalPodAutoscalerSpec,
};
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
    /// The last scale operation, until it is observed.
    pending: Option<ScaleOperation>,
}

#[derive(Debug, Clone, Copy)]
struct ScaleOperation {
    from: i32,
    to: i32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

/// A condition's reason and message.
#[derive(Clone, Copy)]
pub(super) struct Explanation {
    pub reason: &'static str,
    pub message: &'static str,
}

/// A recommendation after stabilization and rate limits.
pub(super) struct Normalized {
    pub replicas: i32,
    /// The effect of the stabilization windows, for the condition `AbleToScale`.
    pub stabilization: Explanation,
    /// Whether a bound or rate limit changed the stabilized count.
    pub is_limited: bool,
    /// The limit that applied, for the condition `ScalingLimited`.
    pub limit: Explanation,
}

const READY: Explanation = Explanation { reason: "ReadyForNewScale", message: "recommended size matches current size" };
const SCALE_UP_STABILIZED: Explanation = Explanation {
    reason: "ScaleUpStabilized",
    message: "recent recommendations were lower than current one, applying the lowest recent recommendation",
};
const SCALE_DOWN_STABILIZED: Explanation = Explanation {
    reason: "ScaleDownStabilized",
    message: "recent recommendations were higher than current one, applying the highest recent recommendation",
};

const WITHIN_RANGE: Explanation =
    Explanation { reason: "DesiredWithinRange", message: "the desired count is within the acceptable range" };
const TOO_FEW: Explanation = Explanation {
    reason: "TooFewReplicas",
    message: "the desired replica count is less than the minimum replica count",
};
const TOO_MANY: Explanation = Explanation {
    reason: "TooManyReplicas",
    message: "the desired replica count is more than the maximum replica count",
};
const SCALE_UP_LIMIT: Explanation = Explanation {
    reason: "ScaleUpLimit",
    message: "the desired replica count is increasing faster than the maximum scale rate",
};
const SCALE_DOWN_LIMIT: Explanation = Explanation {
    reason: "ScaleDownLimit",
    message: "the desired replica count is decreasing faster than the maximum scale rate",
};

fn seconds(number: Option<i32>) -> Option<Duration> {
    number.map(|number| Duration::from_secs(number.max(0).unsigned_abs().into()))
}

impl ScaleHistory {
    /// Records the current replica count and prunes old entries.
    pub fn observe(&mut self, current: i32, now: Duration) {
        let recent = |(at, _): &(Duration, i32)| now.saturating_sub(*at) < HISTORY_TTL;
        self.recommendations.retain(recent);
        self.scale_events.retain(recent);

        if let Some(ScaleOperation { from, to }) = self.pending.take_if(|operation| operation.to == current) {
            self.scale_events.push((now, to.saturating_sub(from)));
        }

        if self.recommendations.is_empty() {
            self.recommendations.push((now, current));
        }
    }

    pub fn start_scaling(&mut self, from: i32, to: i32) {
        self.pending = Some(ScaleOperation { from, to });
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

        let stabilization = if stabilized == desired {
            READY
        } else if desired >= current && rules.is_some() {
            SCALE_UP_STABILIZED
        } else {
            SCALE_DOWN_STABILIZED
        };

        let (replicas, limit) = match rules {
            Some(behavior) => self.limit_by_rules(spec, behavior, current, stabilized, now),
            None => limit_by_default(spec, current, stabilized),
        };

        Normalized { replicas, stabilization, is_limited: replicas != stabilized, limit }
    }

    fn limit_by_rules(
        &self,
        spec: &HorizontalPodAutoscalerSpec,
        behavior: &HorizontalPodAutoscalerBehavior,
        current: i32,
        desired: i32,
        now: Duration,
    ) -> (i32, Explanation) {
        if desired > current {
            let allowed = behavior.scale_up.as_ref().map(|rules| self.limit(rules, Direction::Up, current, now));
            let rate_limit = allowed.unwrap_or(i32::MAX).max(current);
            let (max, reason) = if spec.max_replicas > rate_limit {
                (rate_limit, SCALE_UP_LIMIT)
            } else {
                (spec.max_replicas, TOO_MANY)
            };

            if desired > max {
                return (max, reason);
            }
        } else if desired < current {
            let allowed = behavior.scale_down.as_ref().map(|rules| self.limit(rules, Direction::Down, current, now));
            let rate_limit = allowed.unwrap_or(0).min(current);
            let floor = spec.min_replicas.unwrap_or(1);
            let (min, reason) = if floor < rate_limit { (rate_limit, SCALE_DOWN_LIMIT) } else { (floor, TOO_FEW) };

            if desired < min {
                return (min, reason);
            }
        }

        (desired, WITHIN_RANGE)
    }

    /// The furthest replica count that the policies currently allow.
    fn limit(&self, rules: &HPAScalingRules, direction: Direction, current: i32, now: Duration) -> i32 {
        let select = rules.select_policy.as_deref().unwrap_or("Max");
        if select == "Disabled" {
            return current;
        }

        let size = |policy: &HPAScalingPolicy| {
            let start = self.replicas_at_period_start(policy.period_seconds, current, now);
            let value = policy.value;
            match (policy.type_.as_str(), direction) {
                ("Pods", Direction::Up) => start.saturating_add(value),
                ("Pods", Direction::Down) => start.saturating_sub(value),
                (_, Direction::Up) => (f64::from(start) * (1.0 + f64::from(value) / 100.0)).ceil() as i32,
                (_, Direction::Down) => (f64::from(start) * (1.0 - f64::from(value) / 100.0)) as i32,
            }
        };

        let sizes = rules.policies.iter().flatten().map(size);
        // The policy that changes most is the highest size on the way up, and the lowest on the way down.
        let limit = if (select == "Min") == (direction == Direction::Up) { sizes.min() } else { sizes.max() };
        limit.unwrap_or(current)
    }
}

/// Without rules, scale up to at most twice the current count, or four if that is more.
fn limit_by_default(spec: &HorizontalPodAutoscalerSpec, current: i32, desired: i32) -> (i32, Explanation) {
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
