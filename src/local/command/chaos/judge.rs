//! Whether an application has survived. Pure.

use raftsman_trial::measure::Judged;
use raftsman_trial::record::{Record, Request};
use std::collections::BTreeMap;

/// Of all addresses at least so many of a hundred requests must be answered.
pub fn judge(record: &Record, percent: f64) -> Vec<Judged> {
    let mut by_address: BTreeMap<&str, Vec<&Request>> = BTreeMap::new();
    record.requests.iter().for_each(|request| by_address.entry(&request.through).or_default().push(request));
    let mut all: Vec<Judged> =
        by_address.into_iter().map(|(name, requests)| answered(name, &requests, percent)).collect();
    all.push(Judged { name: "the faults were done, and undone".to_owned(), outcome: done(record) });
    for service in &record.service {
        let outcome = match service.after {
            Some(after) => Ok(format!("{:.1} s after the last one", after.as_secs_f64())),
            None => Err(service.last.clone()),
        };
        all.push(Judged { name: service.what.clone(), outcome });
    }
    all
}

fn answered(name: &str, requests: &[&Request], percent: f64) -> Judged {
    let good = requests.iter().filter(|request| request.error.is_none()).count();
    let reached = 100.0 * good as f64 / requests.len().max(1) as f64;
    let told = format!("{good} of {} requests, {reached:.2} %", requests.len());
    let outcome =
        if reached >= percent { Ok(told) } else { Err(format!("{told}; at least {percent} % were asked for")) };
    Judged { name: format!("{name} is answered"), outcome }
}

/// A run without faults proves nothing.
fn done(record: &Record) -> Result<String, String> {
    if let Some(why) = record.broken.first() {
        return Err(why.clone());
    }
    if let Some((span, error)) = record.spans.iter().find_map(|span| Some((span, span.error.as_ref()?))) {
        return Err(format!("{}: {error}", span.what));
    }
    let (skipped, done): (Vec<_>, Vec<_>) = record.spans.iter().partition(|span| span.skipped.is_some());
    match (done.len(), skipped.first().and_then(|span| span.skipped.as_ref())) {
        (0, Some(why)) => Err(format!("none was: {why}")),
        (0, None) => Err("none was".to_owned()),
        (count, _) => Ok(format!("{count}, and {} were left out", skipped.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_trial::record::{Service, Span, Stream};
    use std::time::Duration;

    fn record(good: usize, bad: usize) -> Record {
        let request = |error: Option<&str>| Request {
            stream: Stream::Probe,
            through: "http://shop/".to_owned(),
            keeps: None,
            at: Duration::ZERO,
            took: Duration::ZERO,
            error: error.map(str::to_owned),
        };
        let requests = (0..good).map(|_| request(None)).chain((0..bad).map(|_| request(Some("refused")))).collect();
        Record { requests, spans: vec![Span::default()], ..Record::default() }
    }

    fn passes(record: &Record) -> bool {
        judge(record, 99.0).iter().all(|one| one.outcome.is_ok())
    }

    #[test]
    fn enough_answers_pass_and_fewer_do_not() {
        assert!(passes(&record(99, 1)));
        assert!(!passes(&record(98, 2)));
    }

    #[test]
    fn a_run_without_faults_or_with_one_that_stayed_proves_nothing() {
        for span in [
            Span { skipped: Some("a budget".to_owned()), ..Span::default() },
            Span { error: Some("no such host".to_owned()), ..Span::default() },
        ] {
            assert!(!passes(&Record { spans: vec![span], ..record(1, 0) }));
        }
        assert!(!passes(&Record { broken: vec!["the run was interrupted".to_owned()], ..record(1, 0) }));
        let away = Service { what: "all hosts are at work".to_owned(), after: None, last: "n1 is not".to_owned() };
        assert!(!passes(&Record { service: vec![away], ..record(1, 0) }));
    }
}
