//! Links from the report to the dashboard's Logs page.

use super::chart::escape;
use crate::record::{Request, RunRecord};
use std::time::Duration;

/// A link shows the logs from this long before a failure until this long after it. Failed requests that are closer to
/// each other share a link.
const MARGIN: Duration = Duration::from_secs(5);
const MAX_ROWS: usize = 200;
/// Link texts, and the page's `source` parameter for each.
const SOURCES: [(&str, &str); 3] = [("containers", "containers"), ("Events", "events"), ("hosts", "hosts")];

/// Consecutive failed requests.
#[derive(Debug, PartialEq, Eq)]
struct FailurePeriod {
    from: Duration,
    until: Duration,
    requests: usize,
}

fn failure_periods(record: &RunRecord) -> Vec<FailurePeriod> {
    let mut failed: Vec<&Request> = record.requests.iter().filter(|request| request.error.is_some()).collect();
    failed.sort_by_key(|request| request.at);
    let mut periods: Vec<FailurePeriod> = Vec::new();
    for request in failed {
        match periods.last_mut().filter(|period| request.at <= period.until + MARGIN) {
            Some(period) => (period.until, period.requests) = (period.until.max(request.end()), period.requests + 1),
            None => periods.push(FailurePeriod { from: request.at, until: request.end(), requests: 1 }),
        }
    }
    periods
}

/// Links to the logs around a period of the run. Empty if the cluster does not outlive the run.
pub(super) fn links(record: &RunRecord, from: Duration, until: Duration) -> String {
    let Some(dashboard) = &record.dashboard else { return String::new() };
    let server = escape(dashboard.url.trim_end_matches('/'));
    // The page takes Unix seconds.
    let from = (dashboard.run_start + from).saturating_sub(MARGIN).as_secs();
    let until = (dashboard.run_start + until + MARGIN).as_secs() + 1;
    let link = |(text, source): (&str, &str)| {
        format!("<a href=\"{server}/#/logs?source={source}&amp;from={from}&amp;to={until}\">{text}</a>")
    };
    SOURCES.map(link).join(", ")
}

/// The report's table of failures with their logs. Empty if there is nothing to link to.
pub(super) fn failures_section(record: &RunRecord) -> String {
    let periods = failure_periods(record);
    if record.dashboard.is_none() || periods.is_empty() {
        return String::new();
    }

    let row = |period: &FailurePeriod| {
        format!(
            "<tr><td class=n>{:.1}</td><td class=n>{:.1}</td><td class=n>{}</td><td>{}</td></tr>\n",
            period.from.as_secs_f64(),
            period.until.as_secs_f64(),
            period.requests,
            links(record, period.from, period.until)
        )
    };
    let rows: String = periods.iter().take(MAX_ROWS).map(row).collect();

    let omitted = match periods.len().saturating_sub(MAX_ROWS) {
        0 => String::new(),
        count => format!("<p class=sub>{count} later periods are omitted.</p>"),
    };

    format!(
        "<h2>Logs around failures</h2><p class=sub>The links open the cluster's dashboard, and work while the cluster \
         keeps these logs.</p><table><tr><th class=\"n s\">from (s)<th class=\"n s\">until (s)<th class=\"n s\">failed<th>logs</tr>\n\
         {rows}</table>{omitted}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Dashboard, RequestError, Stream};

    fn record(url: Option<&str>) -> RunRecord {
        let request = |(at, fails): (u64, bool)| Request {
            stream: Stream::Probe,
            through: String::new(),
            keep_alive_client: None,
            at: Duration::from_secs(at),
            duration: Duration::from_secs(1),
            error: fails.then(|| RequestError::from_message("refused")),
        };
        RunRecord {
            requests: [(40, true), (10, true), (16, true), (25, false)].map(request).into(),
            dashboard: url.map(|url| Dashboard { url: url.to_owned(), run_start: Duration::from_secs(1000) }),
            ..RunRecord::default()
        }
    }

    #[test]
    fn nearby_failures_share_a_link() {
        let section = failures_section(&record(Some("https://10.89.0.10:6443/")));
        assert_eq!(section.matches("source=containers").count(), 2, "{section}");
        for range in ["from=1005&amp;to=1023", "from=1035&amp;to=1047"] {
            assert!(
                section.contains(&format!("\"https://10.89.0.10:6443/#/logs?source=hosts&amp;{range}\"")),
                "{section}"
            );
        }
    }

    #[test]
    fn a_removed_cluster_gets_no_links() {
        assert_eq!(failures_section(&record(None)), "");
        assert_eq!(links(&record(None), Duration::ZERO, Duration::ZERO), "");
    }

    #[test]
    fn the_address_cannot_end_the_attribute() {
        assert!(!failures_section(&record(Some("https://a/\"><script>"))).contains("<script>"));
    }
}
