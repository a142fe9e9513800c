//! Priority and fairness metrics, under upstream's names.

use super::counts::{WAIT_BUCKETS, WaitHistogram};
use super::plan::Plan;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

const PREFIX: &str = "apiserver_flowcontrol_";

/// A metric family. Each sample is its labels and value.
struct Family {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    samples: Vec<(String, i64)>,
}

fn family(name: &'static str, kind: &'static str, help: &'static str) -> Family {
    Family { name, kind, help, samples: Vec::new() }
}

fn level_labels(level: &str) -> String {
    format!("priority_level=\"{level}\"")
}

fn class_labels(level: &str, schema: &str) -> String {
    format!("{},flow_schema=\"{schema}\"", level_labels(level))
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The request and seat counts of waiting and of executing requests.
#[derive(Default)]
struct InFlight {
    waiting: [i64; 2],
    executing: [i64; 2],
}

pub(super) fn render(plan: &Plan) -> String {
    let mut limits = [
        family(
            "nominal_limit_seats",
            "gauge",
            "Nominal number of seats of each priority level, according to its shares.",
        ),
        family("lower_limit_seats", "gauge", "Minimum number of seats of each priority level after lending."),
        family("upper_limit_seats", "gauge", "Maximum number of seats of each priority level after borrowing."),
        family("current_limit_seats", "gauge", "Current number of seats of each priority level."),
    ];
    let mut in_flight: BTreeMap<(String, String), InFlight> = BTreeMap::new();
    for level in &plan.levels {
        let mut seats = level.limits.nominal;
        if let Some(level) = &level.level {
            let guard = level.inspect();
            seats = guard.seats();
            let lists = level.lists.as_ref().map(|lists| lists.inspect());
            // Lists that hold a list slot are already among the level's own entries.
            let waiting = lists.iter().flat_map(|lists| lists.entries()).filter(|entry| entry.started.is_none());
            for entry in guard.entries().chain(waiting) {
                let in_flight = in_flight.entry((level.name.to_string(), entry.label.schema.to_string())).or_default();
                let counted = if entry.started.is_some() { &mut in_flight.executing } else { &mut in_flight.waiting };
                counted[0] += 1;
                counted[1] += i64::from(entry.work.width());
            }
        }
        let bounds = level.limits;
        for (family, seats) in limits.iter_mut().zip([bounds.nominal, bounds.lower, bounds.upper, seats]) {
            family.samples.push((level_labels(&level.name), i64::from(seats)));
        }
    }
    let mut gauges = [
        family("current_inqueue_requests", "gauge", "Number of requests waiting for seats."),
        family("current_inqueue_seats", "gauge", "Number of seats needed by waiting requests."),
        family(
            "current_executing_requests",
            "gauge",
            "Number of executing requests. Watches count only during their initial stage.",
        ),
        family("current_executing_seats", "gauge", "Number of seats occupied by executing requests."),
    ];
    let mut dispatched = family("dispatched_requests_total", "counter", "Number of requests executed.");
    let mut rejected = family("rejected_requests_total", "counter", "Number of requests rejected.");
    let mut waits = String::new();
    for class in &plan.classes {
        let labels = class_labels(&class.level_name, &class.name);
        let mut in_flight =
            in_flight.remove(&(class.level_name.to_string(), class.name.to_string())).unwrap_or_default();
        if class.level.is_none() {
            in_flight.executing = [class.counts.exempt.load(Relaxed); 2];
        }
        let [waiting, executing] = [in_flight.waiting, in_flight.executing];
        for (family, value) in gauges.iter_mut().zip([waiting[0], waiting[1], executing[0], executing[1]]) {
            family.samples.push((labels.clone(), value));
        }
        dispatched.samples.push((labels.clone(), signed(class.counts.dispatched.load(Relaxed))));
        for (reason, count) in class.counts.rejected().filter(|(_, count)| *count > 0) {
            rejected.samples.push((format!("{labels},reason=\"{reason}\""), signed(count)));
        }
        if class.level.is_some() {
            for (executed, waited) in [true, false].into_iter().zip(class.counts.waits()) {
                histogram(&mut waits, &format!("{labels},execute=\"{executed}\""), &waited);
            }
        }
    }
    let mut out = String::new();
    for Family { name, kind, help, samples } in limits.iter().chain(&gauges).chain([&dispatched, &rejected]) {
        let _ = writeln!(out, "# HELP {PREFIX}{name} {help}\n# TYPE {PREFIX}{name} {kind}");
        for (labels, value) in samples {
            let _ = writeln!(out, "{PREFIX}{name}{{{labels}}} {value}");
        }
    }
    let name = format!("{PREFIX}request_wait_duration_seconds");
    let _ = writeln!(out, "# HELP {name} How long requests waited for their seats.\n# TYPE {name} histogram\n{waits}");
    out.truncate(out.trim_end().len());
    out.push('\n');
    out
}

fn histogram(out: &mut String, labels: &str, waits: &WaitHistogram) {
    if waits.count == 0 {
        return;
    }
    let name = format!("{PREFIX}request_wait_duration_seconds");
    for (bound, count) in WAIT_BUCKETS.iter().zip(waits.buckets) {
        let _ = writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}");
    }
    let _ = writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", waits.count);
    let _ = writeln!(out, "{name}_sum{{{labels}}} {}\n{name}_count{{{labels}}} {}", waits.sum, waits.count);
}
