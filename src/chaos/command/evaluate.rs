//! Evaluates whether the application survived a chaos run. Pure.

use crate::measure::CheckResult;
use crate::record::{Request, RunRecord};
use crate::schedule::FaultSpec;
use std::collections::BTreeMap;

/// Evaluates the run. For each URL, at least `percent` of the requests must succeed.
pub fn evaluate(record: &RunRecord, percent: f64) -> Vec<CheckResult> {
    let mut by_address: BTreeMap<&str, Vec<&Request>> = BTreeMap::new();
    record.requests.iter().for_each(|request| by_address.entry(&request.through).or_default().push(request));
    let mut checks: Vec<CheckResult> =
        by_address.into_iter().map(|(name, requests)| check_availability(name, &requests, percent)).collect();
    checks.push(CheckResult { name: "faults were injected and reverted".to_owned(), outcome: check_faults(record) });
    for service in &record.recovery_checks {
        let outcome = match service.after {
            Some(after) => Ok(format!("{:.1} s after the last fault", after.as_secs_f64())),
            None => Err(service.last_error.clone()),
        };
        checks.push(CheckResult { name: service.name.clone(), outcome });
    }
    checks
}

/// Returns a failed check if the run had pod faults and skipped all of them.
pub fn missed_pod_faults(record: &RunRecord) -> Option<CheckResult> {
    let kind = FaultSpec::DeletePod { pick: 0 }.kind();
    let mut pod_faults = record.faults.iter().filter(|span| span.kind == kind);
    let reason = pod_faults.next()?.skipped.as_ref()?;

    pod_faults.all(|span| span.skipped.is_some()).then(|| CheckResult {
        name: "a pod of the application was killed".to_owned(),
        outcome: Err(format!("{reason}; add replicas, pass --ignore-budgets, or choose other faults with --fault")),
    })
}

fn check_availability(name: &str, requests: &[&Request], percent: f64) -> CheckResult {
    let succeeded = requests.iter().filter(|request| request.error.is_none()).count();
    let availability = 100.0 * succeeded as f64 / requests.len().max(1) as f64;
    let summary = format!("{succeeded} of {} requests, {availability:.2} %", requests.len());
    let outcome =
        if availability >= percent { Ok(summary) } else { Err(format!("{summary}; at least {percent} % required")) };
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
        evaluate(record, 99.0).iter().all(|check| check.outcome.is_ok())
    }

    #[test]
    fn pod_faults_miss_only_if_all_are_skipped() {
        let hit = || FaultSpan { kind: FaultSpec::DeletePod { pick: 0 }.kind(), ..FaultSpan::default() };
        let skipped = || FaultSpan { skipped: Some("no pod".to_owned()), ..hit() };
        let missed = |faults| missed_pod_faults(&RunRecord { faults, ..RunRecord::default() }).is_some();

        assert!(missed(vec![FaultSpan::default(), skipped()]));
        assert!(!missed(vec![skipped(), hit()]));
        assert!(!missed(vec![FaultSpan::default()]));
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
