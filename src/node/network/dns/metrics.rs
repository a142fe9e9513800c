//! Prometheus metrics of the resolver, with CoreDNS's metric names where they apply.

use crate::dns::wire::Transport;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;
use raftsman_util::metrics::{Histogram, Registry};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Upper bounds of the duration histograms' buckets, in seconds.
const BUCKETS: [f64; 16] = [
    0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192,
];
/// Upper bounds of the size histograms' buckets, in bytes.
const SIZE_BUCKETS: [f64; 10] = [100.0, 200.0, 300.0, 400.0, 511.0, 1_023.0, 2_047.0, 4_095.0, 16_000.0, 64_000.0];
/// The `server` label, as CoreDNS sets it.
const SERVER: &str = "dns://:53";
const ZONE: &str = ".";
const PROXY_NAME: &str = "forward";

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

/// A query that got a response.
#[derive(Debug, Clone, Copy)]
pub struct Exchange {
    pub transport: Transport,
    pub record_type: Option<RecordType>,
    pub dnssec_ok: bool,
    pub rcode: ResponseCode,
    pub request_bytes: usize,
    pub response_bytes: usize,
    pub elapsed: Duration,
}

/// All counts share one mutex, so that recording a response takes a single lock.
#[derive(Debug, Default)]
pub struct Metrics(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    requests: BTreeMap<(&'static str, &'static str), u64>,
    responses: BTreeMap<&'static str, u64>,
    dnssec_ok_requests: u64,
    durations: Durations,
    /// By transport.
    sizes: BTreeMap<&'static str, Sizes>,
    cache_outcomes: BTreeMap<CacheOutcome, u64>,
    upstream: BTreeMap<(SocketAddr, &'static str), Durations>,
    upstream_failures: BTreeMap<SocketAddr, u64>,
}

#[derive(Debug)]
struct Durations(Histogram);

impl Default for Durations {
    fn default() -> Self {
        Self(Histogram::new(&BUCKETS))
    }
}

#[derive(Debug)]
struct Sizes {
    requests: Histogram,
    responses: Histogram,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { requests: Histogram::new(&SIZE_BUCKETS), responses: Histogram::new(&SIZE_BUCKETS) }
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
    pub fn record_response(&self, exchange: Exchange) {
        let transport = if exchange.transport == Transport::Udp { "udp" } else { "tcp" };
        let mut counts = self.0.lock();
        *counts.requests.entry((transport, type_label(exchange.record_type))).or_default() += 1;
        *counts.responses.entry(rcode_label(exchange.rcode)).or_default() += 1;
        counts.dnssec_ok_requests += u64::from(exchange.dnssec_ok);
        counts.durations.0.observe_duration(exchange.elapsed);
        let sizes = counts.sizes.entry(transport).or_default();
        sizes.requests.observe(exchange.request_bytes as f64);
        sizes.responses.observe(exchange.response_bytes as f64);
    }

    pub fn record_cache_outcome(&self, outcome: CacheOutcome) {
        *self.0.lock().cache_outcomes.entry(outcome).or_default() += 1;
    }

    /// Records an upstream query. `None` means that the server did not respond.
    pub fn record_upstream_query(&self, server: SocketAddr, rcode: Option<ResponseCode>, elapsed: Duration) {
        let mut counts = self.0.lock();
        match rcode {
            Some(rcode) => counts.upstream.entry((server, rcode_label(rcode))).or_default().0.observe_duration(elapsed),
            None => *counts.upstream_failures.entry(server).or_default() += 1,
        }
    }

    /// Renders the Prometheus text format, given the numbers of positive and negative cache entries.
    pub fn render(&self, successes: usize, denials: usize) -> String {
        let mut registry = Registry::default();
        let counts = self.0.lock();
        counts.collect_queries(&mut registry);
        counts.collect_cache(&mut registry, successes, denials);
        counts.collect_upstream(&mut registry);
        drop(counts);
        registry.encode()
    }
}

impl Counts {
    fn collect_queries(&self, registry: &mut Registry) {
        let requests = self.requests.iter().map(|(&(proto, kind), &count)| ([SERVER, ZONE, proto, kind], count));
        let help = "Counter of DNS requests made per protocol and type.";
        registry.const_counters("coredns_dns_requests_total", help, ["server", "zone", "proto", "type"], requests);

        let responses = self.responses.iter().map(|(&rcode, &count)| ([SERVER, ZONE, rcode], count));
        let help = "Counter of response status codes.";
        registry.const_counters("coredns_dns_responses_total", help, ["server", "zone", "rcode"], responses);

        let durations = [([SERVER, ZONE], self.durations.0.snapshot())];
        let help = "Histogram of the time (in seconds) each request took.";
        registry.const_histograms("coredns_dns_request_duration_seconds", help, ["server", "zone"], durations);

        let series = [([SERVER, ZONE], self.dnssec_ok_requests)];
        let help = "Queries that have the DNSSEC OK bit.";
        registry.const_counters("coredns_dns_do_requests_total", help, ["server", "zone"], series);

        let labels = ["server", "zone", "proto"];
        let sizes = self.sizes.iter().map(|(&proto, sizes)| ([SERVER, ZONE, proto], sizes.requests.snapshot()));
        registry.const_histograms("coredns_dns_request_size_bytes", "Size of each query.", labels, sizes);
        let sizes = self.sizes.iter().map(|(&proto, sizes)| ([SERVER, ZONE, proto], sizes.responses.snapshot()));
        registry.const_histograms("coredns_dns_response_size_bytes", "Size of each response.", labels, sizes);
    }

    fn collect_cache(&self, registry: &mut Registry, successes: usize, denials: usize) {
        let entries = [([SERVER, "success"], successes), ([SERVER, "denial"], denials)];
        let help = "The number of elements in the cache.";
        registry.const_gauges("coredns_cache_entries", help, ["server", "type"], entries);

        let count = |outcome: CacheOutcome| self.cache_outcomes.get(&outcome).copied().unwrap_or_default();
        let hits =
            [([SERVER, "success"], count(CacheOutcome::Success)), ([SERVER, "denial"], count(CacheOutcome::Denial))];
        registry.const_counters("coredns_cache_hits_total", "The count of cache hits.", ["server", "type"], hits);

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
            registry.const_counters(name, help, ["server"], [([SERVER], count(outcome))]);
        }
    }

    fn collect_upstream(&self, registry: &mut Registry) {
        let durations = self.upstream.iter().map(|(&(to, rcode), times)| ((PROXY_NAME, to, rcode), times.0.snapshot()));
        let labels = ["proxy_name", "to", "rcode"];
        let help = "Histogram of the time each upstream request took.";
        registry.const_histograms("coredns_proxy_request_duration_seconds", help, labels, durations);
        let failures = self.upstream_failures.iter().map(|(&to, &count)| ((PROXY_NAME, to), count));
        let help = "Counter of the queries that an upstream server did not answer.";
        registry.const_counters("coredns_proxy_healthcheck_failures_total", help, ["proxy_name", "to"], failures);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_coredns_metric_names() {
        let metrics = Metrics::default();
        let server = SocketAddr::from(([10, 0, 0, 1], 53));
        let elapsed = Duration::from_millis(3);
        let exchange = Exchange {
            transport: Transport::Udp,
            record_type: Some(RecordType::A),
            dnssec_ok: false,
            rcode: ResponseCode::NoError,
            request_bytes: 30,
            response_bytes: 60,
            elapsed,
        };

        metrics.record_response(exchange);
        let record_type = Some(RecordType::Unknown(4711));
        metrics.record_response(Exchange { record_type, rcode: ResponseCode::NXDomain, ..exchange });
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
