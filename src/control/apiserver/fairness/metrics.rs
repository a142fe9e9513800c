//! Priority and fairness metrics, under upstream's names.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/metrics/metrics.go`.

use super::plan::Plan;
use raftsman_util::metrics::Registry;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// Names and help texts of the gauges of a priority level.
const LEVEL_GAUGES: [(&str, &str); 4] = [
    (
        "apiserver_flowcontrol_nominal_limit_seats",
        "Nominal number of seats of each priority level, according to its shares.",
    ),
    ("apiserver_flowcontrol_lower_limit_seats", "Minimum number of seats of each priority level after lending."),
    ("apiserver_flowcontrol_upper_limit_seats", "Maximum number of seats of each priority level after borrowing."),
    ("apiserver_flowcontrol_current_limit_seats", "Current number of seats of each priority level."),
];

/// Names and help texts of the gauges of a FlowSchema.
const SCHEMA_GAUGES: [(&str, &str); 4] = [
    ("apiserver_flowcontrol_current_inqueue_requests", "Number of requests waiting for seats."),
    ("apiserver_flowcontrol_current_inqueue_seats", "Number of seats needed by waiting requests."),
    (
        "apiserver_flowcontrol_current_executing_requests",
        "Number of executing requests. Watches count only during their initial stage.",
    ),
    ("apiserver_flowcontrol_current_executing_seats", "Number of seats occupied by executing requests."),
];

#[derive(Default)]
struct Load {
    requests: i64,
    seats: i64,
}

#[derive(Default)]
struct InFlight {
    waiting: Load,
    executing: Load,
}

/// By priority level and FlowSchema.
type InFlightBySchema = BTreeMap<[String; 2], InFlight>;

pub(super) fn render(plan: &Plan) -> String {
    let mut registry = Registry::default();
    let in_flight = collect_levels(plan, &mut registry);
    collect_schemas(plan, in_flight, &mut registry);
    registry.encode()
}

/// Adds the limits of each priority level, and returns the requests that the levels hold.
fn collect_levels(plan: &Plan, registry: &mut Registry) -> InFlightBySchema {
    let mut in_flight = InFlightBySchema::new();
    let mut limits: Vec<(&str, [u32; 4])> = Vec::new();
    for level in &plan.levels {
        let mut seats = level.limits.nominal;
        if let Some(level) = &level.level {
            let guard = level.inspect();
            seats = guard.seats();
            let lists = level.lists.as_ref().map(|lists| lists.inspect());

            // Lists that hold a list slot are already among the level's own entries.
            let waiting = lists.iter().flat_map(|lists| lists.entries()).filter(|entry| entry.started.is_none());
            for entry in guard.entries().chain(waiting) {
                let in_flight = in_flight.entry([level.name.to_string(), entry.label.schema.to_string()]).or_default();
                let counted = if entry.started.is_some() { &mut in_flight.executing } else { &mut in_flight.waiting };
                counted.requests += 1;
                counted.seats += i64::from(entry.work.width());
            }
        }

        let bounds = level.limits;
        limits.push((level.name.as_str(), [bounds.nominal, bounds.lower, bounds.upper, seats]));
    }

    for (index, (name, help)) in LEVEL_GAUGES.into_iter().enumerate() {
        let series = limits.iter().map(|(level, seats)| ([*level], seats[index]));
        registry.const_gauges(name, help, ["priority_level"], series);
    }

    in_flight
}

fn collect_schemas(plan: &Plan, mut in_flight: InFlightBySchema, registry: &mut Registry) {
    let mut gauges: Vec<([String; 2], [i64; 4])> = Vec::new();
    let mut dispatched = Vec::new();
    let mut rejected = Vec::new();
    let mut waits = Vec::new();

    for class in &plan.classes {
        let level = &class.level_name;
        let schema = &class.name;
        let key = [level.to_string(), schema.to_string()];
        let InFlight { waiting, mut executing } = in_flight.remove(&key).unwrap_or_default();
        if class.level.is_none() {
            let requests = class.counts.exempt.load(Relaxed);
            executing = Load { requests, seats: requests };
        }
        gauges.push((key, [waiting.requests, waiting.seats, executing.requests, executing.seats]));

        dispatched.push(((level, schema), class.counts.dispatched.load(Relaxed)));
        for (reason, count) in class.counts.rejected().filter(|(_, count)| *count > 0) {
            rejected.push(((level, schema, reason), count));
        }

        for (executed, waited) in [(true, class.counts.executed_waits()), (false, class.counts.abandoned_waits())] {
            if class.level.is_some() && waited.count() > 0 {
                waits.push(((level, schema, executed), waited));
            }
        }
    }

    let labels = ["priority_level", "flow_schema"];
    for (index, (name, help)) in SCHEMA_GAUGES.into_iter().enumerate() {
        let series = gauges.iter().map(|(key, values)| (key.each_ref(), values[index]));
        registry.const_gauges(name, help, labels, series);
    }

    registry.const_counters(
        "apiserver_flowcontrol_dispatched_requests_total",
        "Number of requests executed.",
        labels,
        dispatched,
    );
    registry.const_counters(
        "apiserver_flowcontrol_rejected_requests_total",
        "Number of requests rejected.",
        ["priority_level", "flow_schema", "reason"],
        rejected,
    );
    registry.const_histograms(
        "apiserver_flowcontrol_request_wait_duration_seconds",
        "How long requests waited for their seats.",
        ["priority_level", "flow_schema", "execute"],
        waits,
    );
}
