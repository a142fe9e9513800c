//! The FlowSchemas and priority levels of a view, compiled for classifying requests.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go`.

use super::class::{Distinguisher, FlowClass};
use super::counts::FlowStats;
use super::dispatcher::QueuingConfig;
use super::level::Level;
use super::matching::{RequestDigest, Rule};
use super::shares::{Limits, SeatTarget, Share, distribute, divide};
use http::HeaderValue;
use k8s_openapi::api::flowcontrol::v1 as flow;
use raftsman_api::flow_control::{self, CATCH_ALL, EXEMPT, FLOW_SCHEMAS, PRIORITY_LEVELS};
use raftsman_state::{Resource, View};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

struct NamedSpec<T> {
    name: String,
    /// Empty for a mandatory object that is not stored.
    uid: String,
    spec: T,
}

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

/// The stored objects of a resource, plus Kubernetes' mandatory ones if they are missing.
fn specs<T: DeserializeOwned>(view: &View, resource: &str, mandatory: fn(&str) -> Option<Value>) -> Vec<NamedSpec<T>> {
    let objects = view.list(&Resource::from(resource), None).filter_map(|object| {
        let mut json: Value = serde_json::from_slice(&object.json()).ok()?;
        let spec = serde_json::from_value(json["spec"].take()).ok()?;
        Some(NamedSpec { name: object.key.name().to_owned(), uid: object.meta.uid.to_string(), spec })
    });
    let mut all: Vec<NamedSpec<T>> = objects.collect();

    for name in [EXEMPT, CATCH_ALL] {
        if !all.iter().any(|existing| existing.name == name)
            && let Some(spec) = mandatory(name).and_then(|spec| serde_json::from_value(spec).ok())
        {
            all.push(NamedSpec { name: name.to_owned(), uid: String::new(), spec });
        }
    }

    all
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
    /// Builds the plan for a view. Levels that existed before keep their requests.
    pub(super) fn build(view: &View, seats: u32, previous: &Self) -> Self {
        let level_specs: Vec<NamedSpec<flow::PriorityLevelConfigurationSpec>> =
            specs(view, PRIORITY_LEVELS, flow_control::mandatory_level);
        let shares: Vec<Share> = level_specs.iter().map(|level| share(&level.spec)).collect();

        let mut uids: BTreeMap<&str, &str> = BTreeMap::new();
        let mut levels = Vec::new();
        for (NamedSpec { name, uid, spec }, limits) in level_specs.iter().zip(divide(seats, &shares)) {
            uids.insert(name, uid);
            let level = (spec.type_ != "Exempt").then(|| {
                let level = previous.level(name).unwrap_or_else(|| Arc::new(Level::new(name)));
                level.configure(queuing_config(spec), limits);
                level
            });
            levels.push(PlannedLevel { name: name.clone(), limits, level });
        }

        let mut schemas: Vec<NamedSpec<flow::FlowSchemaSpec>> =
            specs(view, FLOW_SCHEMAS, flow_control::mandatory_schema);
        schemas.retain(|schema| uids.contains_key(schema.spec.priority_level_configuration.name.as_str()));
        schemas.sort_by(|a, b| {
            let order =
                |schema: &NamedSpec<flow::FlowSchemaSpec>| (schema.name == CATCH_ALL, schema.spec.matching_precedence);
            order(a).cmp(&order(b)).then_with(|| a.name.cmp(&b.name))
        });

        let mut plan = Self { classes: Vec::new(), levels, quiescing: Vec::new() };
        for NamedSpec { name, uid, spec } in schemas {
            let level = spec.priority_level_configuration.name;
            let header = |uid: &str| HeaderValue::from_str(uid).unwrap_or_else(|_| HeaderValue::from_static(""));
            let class = FlowClass {
                schema_uid: header(&uid),
                level_uid: header(uids.get(level.as_str()).copied().unwrap_or_default()),
                rules: spec.rules.unwrap_or_default().into_iter().map(Rule::from).collect(),
                distinguisher: match spec.distinguisher_method.as_ref().map(|method| method.type_.as_str()) {
                    Some("ByUser") => Distinguisher::User,
                    Some("ByNamespace") => Distinguisher::Namespace,
                    _ => Distinguisher::None,
                },
                level: plan.level(&level),
                counts: previous.counts(&name, &level),
                level_name: level.into(),
                name: name.into(),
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

    fn counts(&self, schema: &str, level: &str) -> Arc<FlowStats> {
        let class = self.classes.iter().find(|class| &*class.name == schema && &*class.level_name == level);
        class.map(|class| class.counts.clone()).unwrap_or_default()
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
