//! Prometheus metrics of the resolver, with CoreDNS's metric names where they apply.

use crate::dns::wire::Transport;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

/// Number of histogram buckets. Upper bounds start at 0.25 ms and double.
const BUCKETS: u32 = 16;
const FIRST_BUCKET: f64 = 0.000_25;
/// The `server` label, as CoreDNS sets it.
const SERVER: &str = "server=\"dns://:53\"";

/// The outcome of a query for an external name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CacheOutcome {
    /// A positive cache hit.
    Success,
    /// A negative cache hit.
    Denial,
    Miss,
    /// An expired entry was served.
    Stale,
    /// An entry is being refreshed before it expires.
    Prefetch,
    /// Too many upstream queries are in flight.
    Rejected,
}

#[derive(Debug, Default)]
pub struct Metrics(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    requests: BTreeMap<(&'static str, &'static str), u64>,
    responses: BTreeMap<&'static str, u64>,
    durations: Histogram,
    cache_outcomes: BTreeMap<CacheOutcome, u64>,
    upstream: BTreeMap<(SocketAddr, &'static str), Histogram>,
    upstream_failures: BTreeMap<SocketAddr, u64>,
}

#[derive(Debug, Default)]
struct Histogram {
    buckets: [u64; BUCKETS as usize],
    count: u64,
    sum: f64,
}

impl Histogram {
    fn observe(&mut self, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        self.count += 1;
        self.sum += seconds;
        let mut bound = FIRST_BUCKET;
        for bucket in &mut self.buckets {
            *bucket += u64::from(seconds <= bound);
            bound *= 2.0;
        }
    }

    fn write(&self, text: &mut String, name: &str, labels: &str) {
        let mut bound = FIRST_BUCKET;
        for bucket in self.buckets {
            let _ = writeln!(text, "{name}_bucket{{{labels},le=\"{bound}\"}} {bucket}");
            bound *= 2.0;
        }
        let _ = writeln!(text, "{name}_bucket{{{labels},le=\"+Inf\"}} {}", self.count);
        let _ = writeln!(text, "{name}_sum{{{labels}}} {}", self.sum);
        let _ = writeln!(text, "{name}_count{{{labels}}} {}", self.count);
    }
}

/// Only common record types get their own label value, to bound cardinality.
fn type_label(record_type: Option<RecordType>) -> &'static str {
    match record_type {
        Some(RecordType::A) => "A",
        Some(RecordType::AAAA) => "AAAA",
        Some(RecordType::ANY) => "ANY",
        Some(RecordType::CNAME) => "CNAME",
        Some(RecordType::HTTPS) => "HTTPS",
        Some(RecordType::MX) => "MX",
        Some(RecordType::NS) => "NS",
        Some(RecordType::PTR) => "PTR",
        Some(RecordType::SOA) => "SOA",
        Some(RecordType::SRV) => "SRV",
        Some(RecordType::TXT) => "TXT",
        _ => "other",
    }
}

fn rcode_label(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::FormErr => "FORMERR",
        ResponseCode::ServFail => "SERVFAIL",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::NotImp => "NOTIMP",
        ResponseCode::Refused => "REFUSED",
        _ => "other",
    }
}

impl Metrics {
    pub fn record_response(
        &self,
        transport: Transport,
        record_type: Option<RecordType>,
        rcode: ResponseCode,
        elapsed: Duration,
    ) {
        let transport = if transport == Transport::Udp { "udp" } else { "tcp" };
        let mut counts = self.0.lock();
        *counts.requests.entry((transport, type_label(record_type))).or_default() += 1;
        *counts.responses.entry(rcode_label(rcode)).or_default() += 1;
        counts.durations.observe(elapsed);
    }

    pub fn record_cache_outcome(&self, outcome: CacheOutcome) {
        *self.0.lock().cache_outcomes.entry(outcome).or_default() += 1;
    }

    /// Records an upstream query. `None` means that the server did not respond.
    pub fn record_upstream_query(&self, server: SocketAddr, rcode: Option<ResponseCode>, elapsed: Duration) {
        let mut counts = self.0.lock();
        match rcode {
            Some(rcode) => counts.upstream.entry((server, rcode_label(rcode))).or_default().observe(elapsed),
            None => *counts.upstream_failures.entry(server).or_default() += 1,
        }
    }

    /// Renders the Prometheus text format, given the numbers of positive and negative cache entries.
    pub fn render(&self, successes: usize, denials: usize) -> String {
        let counts = self.0.lock();
        let mut text = String::new();
        let write_header = |text: &mut String, name: &str, kind: &str, help: &str| {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        };
        let name = "coredns_dns_requests_total";
        write_header(&mut text, name, "counter", "Counter of DNS requests made per protocol and type.");
        for ((transport, kind), count) in &counts.requests {
            let _ = writeln!(text, "{name}{{{SERVER},zone=\".\",proto=\"{transport}\",type=\"{kind}\"}} {count}");
        }
        let name = "coredns_dns_responses_total";
        write_header(&mut text, name, "counter", "Counter of response status codes.");
        for (code, count) in &counts.responses {
            let _ = writeln!(text, "{name}{{{SERVER},zone=\".\",rcode=\"{code}\"}} {count}");
        }
        let name = "coredns_dns_request_duration_seconds";
        write_header(&mut text, name, "histogram", "Histogram of the time (in seconds) each request took.");
        counts.durations.write(&mut text, name, &format!("{SERVER},zone=\".\""));
        let name = "coredns_cache_entries";
        write_header(&mut text, name, "gauge", "The number of elements in the cache.");
        for (kind, count) in [("success", successes), ("denial", denials)] {
            let _ = writeln!(text, "{name}{{{SERVER},type=\"{kind}\"}} {count}");
        }
        let kept = |kept: CacheOutcome| counts.cache_outcomes.get(&kept).copied().unwrap_or_default();
        let name = "coredns_cache_hits_total";
        write_header(&mut text, name, "counter", "The count of cache hits.");
        for (kind, count) in [("success", kept(CacheOutcome::Success)), ("denial", kept(CacheOutcome::Denial))] {
            let _ = writeln!(text, "{name}{{{SERVER},type=\"{kind}\"}} {count}");
        }
        for (name, outcome, help) in [
            ("coredns_cache_misses_total", CacheOutcome::Miss, "The count of cache misses."),
            (
                "coredns_cache_prefetch_total",
                CacheOutcome::Prefetch,
                "The number of times the cache has prefetched an item.",
            ),
            (
                "coredns_cache_served_stale_total",
                CacheOutcome::Stale,
                "The number of requests served from stale cache entries.",
            ),
            (
                "coredns_forward_max_concurrent_rejects_total",
                CacheOutcome::Rejected,
                "Counter of the number of queries rejected because the concurrent queries were at maximum.",
            ),
        ] {
            write_header(&mut text, name, "counter", help);
            let _ = writeln!(text, "{name}{{{SERVER}}} {}", kept(outcome));
        }
        let name = "coredns_proxy_request_duration_seconds";
        write_header(&mut text, name, "histogram", "Histogram of the time each upstream request took.");
        for ((server, code), durations) in &counts.upstream {
            let labels = format!("proxy_name=\"forward\",to=\"{server}\",rcode=\"{code}\"");
            durations.write(&mut text, name, &labels);
        }
        let name = "coredns_proxy_healthcheck_failures_total";
        write_header(&mut text, name, "counter", "Counter of the queries that an upstream server did not answer.");
        for (server, count) in &counts.upstream_failures {
            let _ = writeln!(text, "{name}{{proxy_name=\"forward\",to=\"{server}\"}} {count}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_coredns_metric_names() {
        let (metrics, server) = (Metrics::default(), SocketAddr::from(([10, 0, 0, 1], 53)));
        let elapsed = Duration::from_millis(3);
        metrics.record_response(Transport::Udp, Some(RecordType::A), ResponseCode::NoError, elapsed);
        metrics.record_response(Transport::Udp, Some(RecordType::Unknown(4711)), ResponseCode::NXDomain, elapsed);
        metrics.record_cache_outcome(CacheOutcome::Stale);
        metrics.record_upstream_query(server, Some(ResponseCode::NoError), elapsed);
        metrics.record_upstream_query(server, None, elapsed);
        let text = metrics.render(7, 2);
        for line in [
            "coredns_dns_requests_total{server=\"dns://:53\",zone=\".\",proto=\"udp\",type=\"A\"} 1",
            "coredns_dns_requests_total{server=\"dns://:53\",zone=\".\",proto=\"udp\",type=\"other\"} 1",
            "coredns_dns_responses_total{server=\"dns://:53\",zone=\".\",rcode=\"NXDOMAIN\"} 1",
            "coredns_dns_request_duration_seconds_bucket{server=\"dns://:53\",zone=\".\",le=\"0.002\"} 0",
            "coredns_dns_request_duration_seconds_bucket{server=\"dns://:53\",zone=\".\",le=\"0.004\"} 2",
            "coredns_dns_request_duration_seconds_count{server=\"dns://:53\",zone=\".\"} 2",
            "coredns_cache_entries{server=\"dns://:53\",type=\"success\"} 7",
            "coredns_cache_served_stale_total{server=\"dns://:53\"} 1",
            "coredns_proxy_request_duration_seconds_count{proxy_name=\"forward\",to=\"10.0.0.1:53\",rcode=\"NOERROR\"} 1",
            "coredns_proxy_healthcheck_failures_total{proxy_name=\"forward\",to=\"10.0.0.1:53\"} 1",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}\nis not in\n{text}");
        }
    }
}
