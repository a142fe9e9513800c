//! Request counts and latencies. Each request is recorded once; a scrape derives kube-apiserver's metrics.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/metrics/metrics.go`.

use crate::http::path::ResourcePath;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use raftsman_resources::kind::KindInfo;
use raftsman_resources::registry::Kinds;
use raftsman_util::metrics::{Histogram, HistogramSnapshot, Registry};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Upper bounds in seconds. Kubernetes' latency objectives select the buckets 1, 5 and 30.
const DURATION_BUCKETS: [f64; 13] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0];

/// Verbs and codes whose series start at zero. The stock rules add errors to slow requests, so without an error series
/// they have no result, and slow requests alone raise no alert.
const ALWAYS_PRESENT: [(&str, u16); 3] = [("get", 500), ("create", 500), ("get", 429)];

/// A request's metric labels. No value comes from the request's text, so clients cannot create series at will.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestLabels {
    /// The API verb, as in RBAC.
    verb: &'static str,
    is_apply: bool,
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    /// Empty for a non-resource request, and for a route of another API server or of none.
    scope: &'static str,
}

impl RequestLabels {
    pub(super) fn unscoped(verb: &'static str, resource: &'static str) -> Self {
        Self { verb, resource, ..Self::default() }
    }

    pub(crate) fn for_resource(verb: &'static str, kinds: &Kinds, path: &ResourcePath, headers: &HeaderMap) -> Self {
        let Some((info, subresource)) = served_route(kinds, path) else {
            // Otherwise any user could create series for each combination of resource, subresource, scope and verb.
            let plural = kinds.all().map(|kind| kind.info().plural).find(|plural| *plural == path.plural);
            return Self::unscoped(verb, plural.unwrap_or("other"));
        };

        let scope = if !path.name.is_empty() || verb == "create" {
            "resource"
        } else if path.namespace.is_empty() {
            "cluster"
        } else {
            "namespace"
        };
        let is_apply = verb == "patch"
            && headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/apply-patch"));

        Self { verb, is_apply, group: info.group, version: info.version, resource: info.plural, subresource, scope }
    }

    /// Whether a request can still get these labels.
    fn is_served(&self, kinds: &Kinds) -> bool {
        if !self.scope.is_empty() {
            return kinds.by_resource(self.group, self.version, self.resource).is_some();
        }
        matches!(self.resource, "" | "other") || kinds.all().any(|kind| kind.info().plural == self.resource)
    }

    fn kubernetes_verb(&self) -> &'static str {
        match self.verb {
            _ if matches!(self.subresource, "attach" | "exec" | "log" | "portforward" | "proxy") => "CONNECT",
            _ if self.is_apply => "APPLY",
            "get" => "GET",
            "list" => "LIST",
            "watch" => "WATCH",
            "create" => "POST",
            "update" => "PUT",
            "patch" => "PATCH",
            "delete" | "deletecollection" => "DELETE",
            _ => "other",
        }
    }

    fn kubernetes_values(&self) -> [&'static str; 7] {
        // Without its group, `pods` of `metrics.k8s.io` would pass for the core resource.
        let resource = if self.scope.is_empty() && !self.resource.is_empty() { "other" } else { self.resource };
        ["apiserver", self.group, resource, self.scope, self.subresource, self.kubernetes_verb(), self.version]
    }
}

/// The kind and subresource of a path, if this server has such a route.
fn served_route<'a>(kinds: &'a Kinds, path: &ResourcePath) -> Option<(&'a KindInfo, &'static str)> {
    let info = kinds.by_resource(&path.group, &path.version, &path.plural)?.info();
    let subresource = match path.subresource.as_str() {
        "" => "",
        name => info.subresources.iter().map(|known| known.path()).find(|known| *known == name)?,
    };
    (info.namespaced || path.namespace.is_empty()).then_some((info, subresource))
}

struct RequestStats {
    codes: BTreeMap<u16, u64>,
    durations: Histogram,
}

impl Default for RequestStats {
    fn default() -> Self {
        Self { codes: BTreeMap::new(), durations: Histogram::new(&DURATION_BUCKETS) }
    }
}

/// One map serves all request metrics, so that a request takes a single lock.
#[derive(Default)]
pub(super) struct Requests {
    series: Mutex<BTreeMap<RequestLabels, RequestStats>>,
    /// Whether series were added since [`Self::remove_unserved`] last ran.
    has_grown: AtomicBool,
}

/// The number of requests with these labels and this status code.
struct Count {
    labels: RequestLabels,
    code: u16,
    count: u64,
}

type Counts = Vec<Count>;
type Latencies = Vec<(RequestLabels, HistogramSnapshot)>;

impl Requests {
    pub(super) fn record(&self, labels: RequestLabels, code: u16, duration: Option<Duration>) {
        let mut all = self.series.lock();
        let RequestStats { codes, durations } = all.entry(labels).or_insert_with(|| {
            self.has_grown.store(true, Ordering::Relaxed);
            RequestStats::default()
        });
        *codes.entry(code).or_default() += 1;
        if let Some(duration) = duration {
            durations.observe_duration(duration);
        }
    }

    /// Removes the series of deleted CRDs and versions. Does nothing unless series were added since the last call.
    pub(super) fn remove_unserved(&self, kinds: &Kinds) {
        if self.has_grown.load(Ordering::Relaxed) && self.has_grown.swap(false, Ordering::Relaxed) {
            self.series.lock().retain(|labels, _| labels.is_served(kinds));
        }
    }

    pub(super) fn render(&self) -> String {
        let mut counts = Counts::new();
        let mut latencies = Latencies::new();
        for (labels, RequestStats { codes, durations }) in &*self.series.lock() {
            counts.extend(codes.iter().map(|(code, count)| Count { labels: *labels, code: *code, count: *count }));
            let durations = durations.snapshot();
            if durations.count() > 0 {
                latencies.push((*labels, durations));
            }
        }

        for (verb, code) in ALWAYS_PRESENT {
            counts.push(Count { labels: RequestLabels::unscoped(verb, "other"), code, count: 0 });
        }

        let mut registry = Registry::default();
        declare_all_requests(&mut registry, &counts, &latencies);
        declare_service_levels(&mut registry, &counts, &latencies);

        registry.encode()
    }
}

fn declare_all_requests(registry: &mut Registry, counts: &Counts, latencies: &Latencies) {
    let labels = ["code", "component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Requests by verb, resource and code.";
    registry.const_counters("apiserver_request_total", help, labels, kubernetes_counts(counts, |_, _| true));
    let labels = ["component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Response latency in seconds, excluding watches and streams.";
    let series = kubernetes_latencies(latencies, |_| true);
    registry.const_histograms("apiserver_request_duration_seconds", help, labels, series);
}

fn declare_service_levels(registry: &mut Registry, counts: &Counts, latencies: &Latencies) {
    let labels = ["component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Response latency of resource requests in seconds, including webhooks and queueing.";
    let series = kubernetes_latencies(latencies, |request| !request.scope.is_empty());
    registry.const_histograms("apiserver_request_sli_duration_seconds", help, labels, series);
    // An eviction gets 429 from a PodDisruptionBudget, and a stream gets its code from another server.
    let series = kubernetes_counts(counts, |request, code| {
        matches!(code, 429 | 504) && request.subresource != "eviction" && request.kubernetes_verb() != "CONNECT"
    });
    let labels = ["code", "component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Requests rejected because of overload (429) or ended by a timeout (504).";
    registry.const_counters("apiserver_request_terminations_total", help, labels, series);
}

fn kubernetes_counts(counts: &Counts, include: fn(&RequestLabels, u16) -> bool) -> BTreeMap<[String; 8], u64> {
    let mut totals: BTreeMap<[String; 8], u64> = BTreeMap::new();
    for Count { labels, code, count } in counts.iter().filter(|count| include(&count.labels, count.code)) {
        let [component, group, resource, scope, subresource, verb, version] = labels.kubernetes_values();
        let code = code.to_string();
        let values = [code.as_str(), component, group, resource, scope, subresource, verb, version];
        *totals.entry(values.map(str::to_owned)).or_default() += count;
    }
    totals
}

fn kubernetes_latencies(
    latencies: &Latencies,
    include: fn(&RequestLabels) -> bool,
) -> BTreeMap<[&'static str; 7], HistogramSnapshot> {
    let included = latencies.iter().filter(|(labels, _)| include(labels));
    sum_histograms(included.map(|(labels, histogram)| (labels.kubernetes_values(), histogram.clone())))
}

/// Adds up the histograms that have the same label values. All must have the same bounds.
fn sum_histograms<L: Ord>(series: impl Iterator<Item = (L, HistogramSnapshot)>) -> BTreeMap<L, HistogramSnapshot> {
    let mut totals: BTreeMap<L, HistogramSnapshot> = BTreeMap::new();
    for (values, histogram) in series {
        if let Some(total) = totals.get_mut(&values) {
            total.sum += histogram.sum;
            total.buckets.iter_mut().zip(histogram.buckets).for_each(|(total, (_, count))| total.1 += count);
        } else {
            totals.insert(values, histogram);
        }
    }
    totals
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(verb: &'static str, subresource: &'static str, scope: &'static str) -> RequestLabels {
        RequestLabels { version: "v1", subresource, scope, ..RequestLabels::unscoped(verb, "pods") }
    }

    fn samples<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
        text.lines().filter(|line| line.starts_with(prefix)).collect()
    }

    fn nonzero_samples<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
        samples(text, prefix).into_iter().filter(|line| !line.ends_with(" 0")).collect()
    }

    #[test]
    fn errors_of_reads_and_writes_have_series_before_the_first_one() {
        let text = Requests::default().render();
        let errors = samples(&text, r#"apiserver_request_total{code="500""#);
        assert!(matches!(errors[..], [read, write] if read.contains("GET") && write.contains("POST")), "{text}");
    }

    #[test]
    fn api_verbs_with_the_same_kubernetes_verb_are_summed() {
        let requests = Requests::default();
        requests.record(pods("get", "proxy", "resource"), 200, None);
        requests.record(pods("create", "proxy", "resource"), 200, None);
        let text = requests.render();
        let totals = nonzero_samples(&text, "apiserver_request_total");
        assert!(matches!(totals[..], [line] if line.ends_with(r#"verb="CONNECT",version="v1"} 2"#)), "{text}");
    }

    #[test]
    fn series_of_resources_that_are_no_longer_served_are_removed() {
        let requests = Requests::default();
        let widgets = RequestLabels { group: "example.com", resource: "widgets", ..pods("get", "", "resource") };
        let unscoped = ["", "other", "pods", "widgets"].map(|resource| RequestLabels::unscoped("get", resource));
        for labels in unscoped.into_iter().chain([widgets, pods("get", "", "resource")]) {
            requests.record(labels, 200, None);
        }

        requests.remove_unserved(Kinds::built_in());
        let series = requests.series.lock();
        let resources: Vec<&str> = series.keys().map(|labels| labels.resource).collect();
        assert_eq!(resources, ["", "other", "pods", "pods"]);
    }

    #[test]
    fn only_overload_and_timeouts_are_terminations() {
        let requests = Requests::default();
        requests.record(pods("list", "", "cluster"), 429, None);
        requests.record(pods("list", "", "cluster"), 500, None);
        requests.record(pods("create", "eviction", "resource"), 429, None);
        requests.record(pods("get", "proxy", "resource"), 504, None);
        let text = requests.render();
        let terminations = nonzero_samples(&text, "apiserver_request_terminations_total");
        assert!(
            matches!(terminations[..], [line] if line.contains(r#"verb="LIST""#) && line.contains("429")),
            "{text}"
        );
    }
}
