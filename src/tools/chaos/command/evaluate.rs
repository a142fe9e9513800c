//! Evaluates whether the application survived a chaos run. Pure.

use super::explain::{Evidence, InjectedFault};
use super::inventory::OwnedPod;
use super::scenario::Limits;
use super::step::Time;
use super::writes::AcknowledgedWrite;
use crate::measure::CheckResult;
use crate::record::{Request, RunRecord};
use crate::report::{Outage, SecondStats};

/// Checks that the faults were injected and that the cluster recovered.
pub fn check_run(record: &RunRecord) -> Vec<CheckResult> {
    let mut checks =
        vec![CheckResult { name: "faults were injected and reverted".to_owned(), outcome: check_faults(record) }];
    for service in &record.recovery_checks {
        let outcome = match service.after {
            Some(after) => Ok(format!("{:.1} s after the last fault", after.as_secs_f64())),
            None => Err(service.last_error.clone()),
        };
        checks.push(CheckResult { name: service.name.clone(), outcome });
    }
    checks
}

/// Checks that a pod or node fault hit a target. `None` if the run had no such fault.
pub fn check_hits(faults: &[InjectedFault]) -> Option<CheckResult> {
    let aimed: Vec<&InjectedFault> = faults.iter().filter(|fault| fault.kind.is_aimed()).collect();
    let first = &aimed.first()?.span;
    let reason = first.skipped.as_deref().or(first.error.as_deref()).unwrap_or("no target ran on the host");

    let outcome = match aimed.iter().filter(|fault| !fault.pods.is_empty()).count() {
        0 => Err(format!("none was hit: {reason}; --dry-run lists what each fault could hit")),
        hits => Ok(format!("{hits} of {} pod and node faults", aimed.len())),
    };
    Some(CheckResult { name: "faults hit the targets".to_owned(), outcome })
}

/// Lists every lost write, with consecutive IDs as a range, and the faults that could have taken them.
pub fn check_lost_writes(acknowledged: usize, lost: &[AcknowledgedWrite], faults: &[InjectedFault]) -> CheckResult {
    let describe = |range: &[AcknowledgedWrite]| match range {
        [first, .., last] => {
            format!("{} to {} ({:.1} s to {:.1} s)", first.id, last.id, first.at_seconds, last.at_seconds)
        }
        [only] => format!("{} ({:.1} s)", only.id, only.at_seconds),
        [] => String::new(),
    };
    let with_fault = |range: &[AcknowledgedWrite]| {
        let at = range.last().map_or(0.0, |write| write.at_seconds);
        let later = faults.iter().filter(|fault| fault.span.recovered_at().as_secs_f64() >= at);
        let hits = later.filter(|fault| !fault.pods.is_empty());

        match hits.min_by_key(|fault| !fault.pods.iter().any(OwnedPod::may_hold_data)) {
            Some(InjectedFault { span, .. }) => {
                format!("{}, acknowledged before the end of {}: {}", describe(range), span.name(), span.description)
            }
            None => format!("{}, unexplained: no fault hit a target afterwards", describe(range)),
        }
    };
    let ranges: Vec<String> = lost.chunk_by(|previous, next| previous.id + 1 == next.id).map(with_fault).collect();

    let outcome = match lost.len() {
        0 => Ok(format!("{acknowledged} writes")),
        count => Err(format!("{count} of {acknowledged} lost: {}", ranges.join("; "))),
    };
    CheckResult { name: "acknowledged writes are kept".to_owned(), outcome }
}

/// Checks one probe against each limit.
pub fn check_probe(
    name: &str,
    requests: &[Request],
    outages: &[Outage],
    evidence: &Evidence,
    limits: &Limits,
) -> Vec<CheckResult> {
    // In a short run, the default percentage would forbid the outage that the user allows.
    let allowed = match (limits.outage, limits.answered) {
        (Some(limit), None) => allowed_outages(outages, evidence, limit),
        _ => Vec::new(),
    };
    let mut checks = vec![check_availability(name, requests, &allowed, limits.answered_percent())];

    if let Some(limit) = limits.outage {
        let longest = outages.iter().map(|outage| outage.seconds).fold(0.0, f64::max);
        checks.push(check_time(format!("{name} has no long outage"), "longest", longest, limit));
    }
    if let Some(limit) = limits.latency {
        let succeeded = requests.iter().filter(|request| request.error.is_none());
        let mut stats =
            SecondStats { latencies: succeeded.map(|request| request.duration).collect(), ..SecondStats::default() };
        stats.latencies.sort_unstable();

        let latency = stats.percentile(99).map_or(f64::INFINITY, |latency| latency.as_secs_f64());
        checks.push(check_time(format!("{name} responds in time"), "99th percentile", latency, limit));
    }
    checks
}

/// For each fault, the outages of the worst period in its window that no later fault has claimed.
fn allowed_outages<'a>(outages: &'a [Outage], evidence: &Evidence, limit: Time) -> Vec<&'a Outage> {
    let mut claimed: Vec<&Outage> = Vec::new();

    for fault in evidence.faults.iter().rev().filter(|fault| fault.span.skipped.is_none()) {
        let from = fault.span.started.as_secs_f64();
        let until = evidence.window_end(fault).as_secs_f64();
        let within = outages.iter().filter(|outage| from <= outage.end_seconds() && outage.start_seconds <= until);
        let unclaimed: Vec<&Outage> = within.filter(|outage| !claimed.contains(outage)).collect();

        claimed.extend(worst_period(&unclaimed, limit));
    }
    claimed
}

/// The consecutive outages with the most downtime that together span at most `limit`, or else a single longer one.
///
/// While one of several replicas is down, a few requests in a row may reach the others and split the outage. If only one
/// part were allowed, an application would fail by chance, and would pass if it had responded to none of those requests.
fn worst_period<'a>(outages: &[&'a Outage], limit: Time) -> Vec<&'a Outage> {
    let periods = outages.iter().enumerate().map(|(index, first)| {
        let end = first.start_seconds + limit.0.as_secs_f64();
        let later = outages[index + 1..].iter().take_while(|outage| outage.end_seconds() <= end).count();
        &outages[index..=index + later]
    });

    let downtime = |period: &[&Outage]| period.iter().map(|outage| outage.seconds).sum::<f64>();
    periods.max_by(|a, b| downtime(a).total_cmp(&downtime(b))).unwrap_or_default().to_vec()
}

fn check_time(name: String, measurement: &str, seconds: f64, limit: Time) -> CheckResult {
    let allowed = limit.0.as_secs_f64();
    let summary = format!("{measurement} {seconds:.3} s; at most {allowed} s allowed");
    CheckResult { name, outcome: if seconds <= allowed { Ok(summary) } else { Err(summary) } }
}

fn check_availability(name: &str, requests: &[Request], allowed: &[&Outage], percent: f64) -> CheckResult {
    let is_counted = |request: &&Request| !allowed.iter().any(|outage| outage.contains(request.at));
    let counted = requests.iter().filter(is_counted).count();
    let succeeded = requests.iter().filter(is_counted).filter(|request| request.error.is_none()).count();

    let availability = 100.0 * succeeded as f64 / counted.max(1) as f64;
    let scope = if allowed.is_empty() { "" } else { " outside the outage allowed for each fault" };
    let summary =
        format!("{succeeded} of {counted} requests{scope}, {availability:.2} %; at least {percent} % required");
    let outcome = if availability >= percent { Ok(summary) } else { Err(summary) };
    CheckResult { name: format!("{name} is available"), outcome }
}

/// A run without faults proves nothing.
fn check_faults(record: &RunRecord) -> Result<String, String> {
    if let Some(reason) = record.workload_errors.first() {
        return Err(reason.clone());
    }
    if let Some((span, error)) = record.faults.iter().find_map(|span| Some((span, span.error.as_ref()?))) {
        return Err(format!("{}: {error}", span.description));
    }

    let (skipped, injected): (Vec<_>, Vec<_>) = record.faults.iter().partition(|span| span.skipped.is_some());
    match (injected.len(), skipped.first().and_then(|span| span.skipped.as_ref())) {
        (0, Some(reason)) => Err(format!("none injected: {reason}")),
        (0, None) => Err("none injected".to_owned()),
        (count, _) => Ok(format!("{count} injected, {} skipped", skipped.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::super::kinds::FaultKind;
    use super::*;
    use crate::record::{FaultSpan, RecoveryResult, RequestError, Stream};
    use std::time::Duration;

    fn record(succeeded: usize, failed: usize) -> RunRecord {
        let request = |error: Option<&str>| Request {
            stream: Stream::Probe,
            through: "http://shop/".to_owned(),
            keep_alive_client: None,
            at: Duration::ZERO,
            duration: Duration::ZERO,
            error: error.map(RequestError::from_message),
        };
        let requests =
            (0..succeeded).map(|_| request(None)).chain((0..failed).map(|_| request(Some("refused")))).collect();
        RunRecord { requests, faults: vec![FaultSpan::default()], ..RunRecord::default() }
    }

    fn passes(record: &RunRecord) -> bool {
        let probe = check_probe("shop", &record.requests, &[], &Evidence::default(), &Limits::default());
        check_run(record).iter().chain(&probe).all(|check| check.outcome.is_ok())
    }

    #[test]
    fn a_pod_or_node_fault_must_hit_a_target() {
        let fault = |kind, pods| InjectedFault { kind, span: FaultSpan::default(), pods, peer: None };
        let missed = || fault(FaultKind::NodeLoss, Vec::new());
        let hit = fault(FaultKind::PodKill, vec![test_pod("web", "a", "n1")]);

        assert!(check_hits(&[missed()]).unwrap().outcome.is_err());
        assert!(check_hits(&[missed(), hit]).unwrap().outcome.is_ok());
        assert_eq!(check_hits(&[fault(FaultKind::LeaderKill, Vec::new())]), None);
    }

    #[test]
    fn limits_outage_and_latency() {
        let mut requests = record(1, 1).requests;
        requests[0].duration = Duration::from_secs(2);
        requests[1].duration = Duration::from_secs(3);
        let outages = Evidence::default().outages(&requests);

        for (seconds, failures) in [(1, 2), (2, 1), (3, 0)] {
            let limit = Some(Time(Duration::from_secs(seconds)));
            let checks = check_probe(
                "shop",
                &requests,
                &outages,
                &Evidence::default(),
                &Limits { answered: Some(0.0), outage: limit, latency: limit, ..Limits::default() },
            );
            assert_eq!(checks.iter().filter(|check| check.outcome.is_err()).count(), failures);
        }
    }

    #[test]
    fn outage_limit_allows_one_outage_for_each_fault() {
        let is_available = |fails: fn(u64) -> bool| {
            let mut requests = record(40, 0).requests;
            for (request, second) in requests.iter_mut().zip(0..) {
                request.at = Duration::from_secs(second);
                request.error = fails(second).then(|| RequestError::from_message("refused"));
            }

            let span = FaultSpan { healed: Some(Duration::from_secs(10)), ..FaultSpan::default() };
            let faults = vec![InjectedFault { kind: FaultKind::NodeLoss, span, pods: Vec::new(), peer: None }];
            let evidence = Evidence { faults, ..Evidence::default() };
            let limits = Limits { outage: Some(Time(Duration::from_secs(8))), ..Limits::default() };

            check_probe("shop", &requests, &evidence.outages(&requests), &evidence, &limits)[0].outcome.is_ok()
        };

        assert!(is_available(|second| (2..9).contains(&second)));
        assert!(is_available(|second| matches!(second, 2 | 3 | 6 | 9)), "another replica responds in between");
        assert!(!is_available(|second| matches!(second, 2 | 3 | 6 | 10)), "the failures span more than the limit");
        assert!(!is_available(|second| second % 4 == 1), "a quarter of the requests fail");
        assert!(!is_available(|second| second == 35), "no fault explains it");
    }

    #[test]
    fn lost_writes_name_the_next_fault() {
        let span =
            FaultSpan { kind: "power-cut".to_owned(), healed: Some(Duration::from_secs(5)), ..FaultSpan::default() };
        let faults =
            [InjectedFault { kind: FaultKind::PowerCut, span, pods: vec![test_pod("db", "a", "n1")], peer: None }];
        let lost = [(1, 4.0), (9, 6.0)].map(|(id, at_seconds)| AcknowledgedWrite { id, at_seconds });

        let detail = check_lost_writes(10, &lost, &faults).outcome.unwrap_err();
        assert!(detail.contains("1 (4.0 s), acknowledged before the end of power-cut"), "{detail}");
        assert!(detail.contains("9 (6.0 s), unexplained"), "{detail}");
    }

    #[test]
    fn passes_only_at_or_above_threshold() {
        assert!(passes(&record(99, 1)));
        assert!(!passes(&record(98, 2)));
    }

    #[test]
    fn fails_without_faults_or_recovery() {
        for span in [
            FaultSpan { skipped: Some("a budget".to_owned()), ..FaultSpan::default() },
            FaultSpan { error: Some("no such host".to_owned()), ..FaultSpan::default() },
        ] {
            assert!(!passes(&RunRecord { faults: vec![span], ..record(1, 0) }));
        }
        assert!(!passes(&RunRecord { workload_errors: vec!["the run was interrupted".to_owned()], ..record(1, 0) }));
        let unrecovered =
            RecoveryResult { name: "all hosts are ready".to_owned(), after: None, last_error: "n1 is not".to_owned() };
        assert!(!passes(&RunRecord { recovery_checks: vec![unrecovered], ..record(1, 0) }));
    }
}
