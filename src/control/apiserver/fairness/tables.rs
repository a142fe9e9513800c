//! Debug tables in upstream's format: `kubectl get --raw /debug/api_priority_and_fairness/dump_priority_levels`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller_debug.go`.

use super::level::Level;
use super::plan::Plan;
use raftsman_apimachinery::time;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

const MIN_COLUMN_WIDTH: usize = 8;

/// Go's zero time, shown for requests that have not started.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

pub(super) fn table(plan: &Plan, name: &str) -> Option<String> {
    let rows = match name {
        "dump_priority_levels" => priority_levels(plan),
        "dump_queues" => queues(plan),
        "dump_requests" => requests(plan),
        _ => return None,
    };
    Some(aligned(&rows))
}

type Row = Vec<String>;

fn header(names: &[&str]) -> Vec<Row> {
    vec![names.iter().map(|name| (*name).to_owned()).collect()]
}

fn aligned(rows: &[Row]) -> String {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows {
        widths.resize(widths.len().max(row.len()), MIN_COLUMN_WIDTH);
        // With the comma and a space.
        row.iter().zip(&mut widths).for_each(|(cell, width)| *width = (*width).max(cell.chars().count() + 2));
    }

    let mut out = String::new();
    for row in rows {
        let mut cells = row.iter().zip(&widths).peekable();
        while let Some((cell, width)) = cells.next() {
            if cells.peek().is_some() {
                out.push_str(&format!("{:<width$}", format!("{cell},")));
            } else {
                out.push_str(cell);
            }
        }
        out.push('\n');
    }

    out
}

fn priority_levels(plan: &Plan) -> Vec<Row> {
    let mut rows = header(&[
        "PriorityLevelName",
        "ActiveQueues",
        "IsIdle",
        "IsQuiescing",
        "WaitingRequests",
        "ExecutingRequests",
        "DispatchedRequests",
        "RejectedRequests",
        "TimedoutRequests",
        "CancelledRequests",
    ]);

    let current = plan.levels.iter().map(|level| (level.name.as_str(), level.level.as_ref(), false));
    let quiescing = plan.quiescing.iter().map(|level| (&*level.name, Some(level), true));
    let mut levels: Vec<(&str, Option<&Arc<Level>>, bool)> = current.chain(quiescing).collect();
    levels.sort_unstable_by_key(|(name, ..)| *name);

    for (name, level, quiescing) in levels {
        let mut dispatched = 0;
        let mut rejected = 0;
        let mut timed_out = 0;
        let mut cancelled = 0;
        let mut exempt = 0;
        for class in plan.classes.iter().filter(|class| *class.level_name == *name) {
            dispatched += class.counts.dispatched.load(Relaxed);
            exempt += class.counts.exempt.load(Relaxed);
            for (reason, count) in class.counts.rejected() {
                rejected += count;
                timed_out += if reason == "time-out" { count } else { 0 };
                cancelled += if reason == "cancelled" { count } else { 0 };
            }
        }

        let mut waiting = 0;
        let mut executing = exempt;
        let mut active = 0;
        if let Some(level) = level {
            let guard = level.inspect();
            waiting = guard.waiting();
            executing = i64::try_from(guard.entries().count() - waiting).unwrap_or(i64::MAX);
            active = guard.queues().iter().filter(|queue| queue.waiting > 0).count();
        }

        rows.push(vec![
            name.to_owned(),
            active.to_string(),
            (waiting == 0 && executing == 0).to_string(),
            quiescing.to_string(),
            waiting.to_string(),
            executing.to_string(),
            dispatched.to_string(),
            rejected.to_string(),
            timed_out.to_string(),
            cancelled.to_string(),
        ]);
    }

    rows
}

fn limited(plan: &Plan) -> impl Iterator<Item = &Arc<Level>> {
    plan.levels.iter().filter_map(|level| level.level.as_ref()).chain(&plan.quiescing)
}

/// Seat-nanoseconds as upstream shows seat-seconds.
fn seat_seconds(nanoseconds: u128) -> String {
    format!("{}.{:08}ss", nanoseconds / 1_000_000_000, nanoseconds % 1_000_000_000 / 10)
}

/// The active queues.
fn queues(plan: &Plan) -> Vec<Row> {
    let mut rows = header(&[
        "PriorityLevelName",
        "Index",
        "PendingRequests",
        "ExecutingRequests",
        "SeatsInUse",
        "NextDispatchR",
        "InitialSeatsSum",
        "MaxSeatsSum",
        "TotalWorkSum",
    ]);

    for level in limited(plan) {
        for queue in level.inspect().queues() {
            rows.push(vec![
                level.name.to_string(),
                queue.index.to_string(),
                queue.waiting.to_string(),
                queue.executing.to_string(),
                queue.seats.to_string(),
                seat_seconds(queue.virtual_start),
                queue.initial_seats.to_string(),
                queue.max_seats.to_string(),
                seat_seconds(queue.work),
            ]);
        }
    }

    rows
}

/// The waiting and executing requests. Exempt requests are only counted, so they are not listed.
fn requests(plan: &Plan) -> Vec<Row> {
    let mut rows = header(&[
        "PriorityLevelName",
        "FlowSchemaName",
        "QueueIndex",
        "RequestIndexInQueue",
        "FlowDistingsher",
        "ArriveTime",
        "InitialSeats",
        "FinalSeats",
        "AdditionalLatency",
        "StartTime",
    ]);

    for level in limited(plan) {
        let guard = level.inspect();
        let now = level.now();
        let clock = SystemTime::now();
        let format_time = |then| {
            let then = clock.checked_sub(now.saturating_sub(then)).unwrap_or(clock);
            time::from_system(then).to_string()
        };
        let index = |index: Option<String>| index.unwrap_or_else(|| "-1".to_owned());

        for entry in guard.entries() {
            rows.push(vec![
                level.name.to_string(),
                entry.label.schema.to_string(),
                index(entry.queue.map(|queue| queue.to_string())),
                index(entry.position.map(|index| index.to_string())),
                entry.label.flow.clone(),
                format_time(entry.arrived),
                entry.work.seats.to_string(),
                entry.work.final_seats.to_string(),
                // Go formats zero as `0s`, not `0ns`.
                if entry.work.linger.is_zero() { "0s".to_owned() } else { format!("{:?}", entry.work.linger) },
                entry.started.map_or_else(|| ZERO_TIME.to_owned(), format_time),
            ]);
        }
    }

    rows
}
