//! The FlowSchemas and priority levels of a view, compiled for classifying requests.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go`.

use super::class::FlowClass;
use super::config::{Config, Entry};
use super::counts::FlowStats;
use super::dispatcher::QueuingConfig;
use super::level::Level;
use super::matching::RequestDigest;
use super::shares::{Limits, SeatTarget, Share, distribute, divide};
use http::HeaderValue;
use k8s_openapi::api::flowcontrol::v1 as flow;
use raftsman_api::flow_control::CATCH_ALL;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(super) struct Plan {
    /// In matching order; the last one matches everything.
    pub classes: Vec<Arc<FlowClass>>,
    pub levels: Vec<PlannedLevel>,
    /// Levels whose objects were deleted but that still have requests.
    pub quiescing: Vec<Arc<Level>>,
}

/// A priority level. `level` is `None` if it is exempt.
pub(super) struct PlannedLevel {
    pub name: String,
    pub limits: Limits,
    pub level: Option<Arc<Level>>,
}

fn non_negative(number: Option<i32>) -> u32 {
    number.and_then(|number| u32::try_from(number).ok()).unwrap_or(0)
}

fn share(spec: &flow::PriorityLevelConfigurationSpec) -> Share {
    match (&spec.limited, &spec.exempt) {
        (Some(limited), _) => Share {
            shares: non_negative(limited.nominal_concurrency_shares),
            lendable: non_negative(limited.lendable_percent).min(100),
            borrowing: limited.borrowing_limit_percent.map(|percent| non_negative(Some(percent))),
        },
        (None, Some(exempt)) => Share {
            shares: non_negative(exempt.nominal_concurrency_shares),
            lendable: non_negative(exempt.lendable_percent).min(100),
            borrowing: None,
        },
        (None, None) => Share::default(),
    }
}

fn queuing_config(spec: &flow::PriorityLevelConfigurationSpec) -> QueuingConfig {
    let response = spec.limited.as_ref().and_then(|limited| limited.limit_response.as_ref());
    response.and_then(|response| response.queuing.as_ref()).map_or(QueuingConfig::default(), |queuing| QueuingConfig {
        queues: non_negative(queuing.queues),
        hand_size: non_negative(queuing.hand_size),
        length_limit: non_negative(queuing.queue_length_limit),
    })
}

impl Plan {
    /// Levels that existed before keep their requests, and classes their counts.
    pub(super) fn build(config: &Config, seats: u32, previous: &Self) -> Self {
        let shares: Vec<Share> = config.levels.values().map(|level| share(&level.spec)).collect();

        let mut levels = Vec::new();
        for ((name, Entry { spec, .. }), limits) in config.levels.iter().zip(divide(seats, &shares)) {
            let level = (spec.type_ != "Exempt").then(|| {
                let level = previous.level(name).unwrap_or_else(|| Arc::new(Level::new(name)));
                level.configure(queuing_config(spec), limits);
                level
            });
            levels.push(PlannedLevel { name: name.to_string(), limits, level });
        }

        // The sort is stable, so schemas of equal precedence stay ordered by name.
        let mut schemas: Vec<_> = config.schemas.iter().collect();
        schemas.sort_by_key(|(name, schema)| (&***name == CATCH_ALL, schema.spec.precedence));

        let counts: HashMap<(&str, &str), &Arc<FlowStats>> =
            previous.classes.iter().map(|class| ((&*class.name, &*class.level_name), &class.counts)).collect();
        let header = |uid: &str| HeaderValue::from_str(uid).unwrap_or_else(|_| HeaderValue::from_static(""));

        let mut plan = Self { classes: Vec::new(), levels, quiescing: Vec::new() };
        for (name, Entry { uid, spec }) in schemas {
            let Some(level) = config.levels.get(&spec.level) else { continue };

            let class = FlowClass {
                schema_uid: header(uid),
                level_uid: header(&level.uid),
                rules: spec.rules.clone(),
                distinguisher: spec.distinguisher,
                level: plan.level(&spec.level),
                counts: counts.get(&(&**name, &*spec.level)).copied().cloned().unwrap_or_default(),
                level_name: spec.level.clone(),
                name: name.clone(),
            };
            plan.classes.push(Arc::new(class));
        }

        let old_levels =
            previous.levels.iter().filter_map(|level| level.level.clone()).chain(previous.quiescing.iter().cloned());
        plan.quiescing = old_levels.filter(|level| plan.level(&level.name).is_none() && !level.is_idle()).collect();

        plan.adjust();
        plan
    }

    fn level(&self, name: &str) -> Option<Arc<Level>> {
        let levels = self.levels.iter().filter_map(|level| level.level.as_ref()).chain(&self.quiescing);
        levels.into_iter().find(|level| *level.name == *name).cloned()
    }

    pub(super) fn classify(&self, request: &RequestDigest<'_>) -> Option<&Arc<FlowClass>> {
        self.classes.iter().find(|class| class.matches(request)).or(self.classes.last())
    }

    /// Lets levels lend each other the seats that they have not needed recently.
    pub(super) fn adjust(&self) {
        let limited: Vec<&Arc<Level>> = self.levels.iter().filter_map(|level| level.level.as_ref()).collect();
        let mut sum: f64 = self.levels.iter().map(|level| f64::from(level.limits.nominal)).sum();
        for exempt in self.levels.iter().filter(|level| level.level.is_none()) {
            let classes = self.classes.iter().filter(|class| *class.level_name == *exempt.name);
            let used: i64 = classes.map(|class| class.counts.exempt.load(Relaxed)).sum();
            sum -= f64::from(exempt.limits.lower).max(used as f64);
        }

        let requests = limited.iter().map(|level| {
            let (limits, demand) = level.sample_demand();
            // A level keeps the seats that it used, up to its nominal limit.
            let lower = f64::from(limits.lower).max(demand.peak.min(f64::from(limits.nominal)));
            (limits, SeatTarget { lower, upper: f64::from(limits.upper), target: lower.max(demand.smoothed) })
        });
        let mut requests: Vec<(Limits, SeatTarget)> = requests.collect();

        if requests.iter().map(|(_, request)| request.lower).sum::<f64>() > sum {
            // Exempt requests take more than the others can lend: shrink all limited levels proportionally.
            for (limits, request) in &mut requests {
                *request = SeatTarget { lower: f64::from(limits.lower), upper: request.lower, target: request.lower };
            }
        }

        let requests: Vec<SeatTarget> = requests.into_iter().map(|(_, request)| request).collect();
        for (level, seats) in limited.into_iter().zip(distribute(sum, &requests)) {
            level.set_seats(seats.round().clamp(0.0, f64::from(u32::MAX)) as u32);
        }
    }
}
