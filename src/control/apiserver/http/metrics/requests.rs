//! Request counts and latencies. Each request is recorded once; the label scheme is applied on a scrape.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/metrics/metrics.go`.

use crate::http::path::ResourcePath;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::KindInfo;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Key, Resource, View};
use raftsman_util::metrics::{Histogram, HistogramSnapshot, Registry};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// On the namespace `kube-system`. With the value [`KUBERNETES_LABELS`], request metrics have kube-apiserver's labels.
pub(crate) const LABEL_SCHEME_ANNOTATION: &str = "raftsman.io/request-metric-labels";
pub(crate) const KUBERNETES_LABELS: &str = "kubernetes";

/// Upper bounds in seconds. Kubernetes' latency objectives select the buckets 1, 5 and 30.
const DURATION_BUCKETS: [f64; 13] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0];
/// How many of [`DURATION_BUCKETS`] the legacy scheme has. A quantile over masters with different buckets is wrong.
const LEGACY_BUCKET_COUNT: usize = 10;

/// Verbs and codes whose series start at zero. The stock rules add errors to slow requests, so without an error series
/// they have no result, and slow requests alone raise no alert.
const ALWAYS_PRESENT: [(&str, u16); 3] = [("get", 500), ("create", 500), ("get", 429)];

/// The labels of `apiserver_request_total` and `apiserver_request_duration_seconds`. Serving both schemes at once would
/// count every request twice in a sum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LabelScheme {
    /// `verb="LIST"`, with group, version, subresource and scope.
    Kubernetes,
    /// `verb="list"`, with the resource only. Clusters created without the annotation keep it.
    Legacy,
}

impl LabelScheme {
    pub(crate) fn of_cluster(view: &View) -> Self {
        let namespace = view.get(&Key::new(&Resource::from("namespaces"), "", "kube-system"));
        let namespace: Value =
            namespace.and_then(|object| serde_json::from_slice(&object.json()).ok()).unwrap_or_default();
        let value = namespace.at("metadata.annotations").get(LABEL_SCHEME_ANNOTATION).and_then(Value::as_str);
        if value == Some(KUBERNETES_LABELS) { Self::Kubernetes } else { Self::Legacy }
    }
}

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
            let plural = kinds.all().iter().map(|kind| kind.info().plural).find(|plural| *plural == path.plural);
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
        matches!(self.resource, "" | "other") || kinds.all().iter().any(|kind| kind.info().plural == self.resource)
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

    pub(super) fn render(&self, scheme: LabelScheme) -> String {
        let mut counts = Counts::new();
        let mut latencies = Latencies::new();
        for (labels, RequestStats { codes, durations }) in &*self.series.lock() {
            counts.extend(codes.iter().map(|(code, count)| Count { labels: *labels, code: *code, count: *count }));
            let durations = durations.snapshot();
            if durations.count() > 0 {
                latencies.push((*labels, durations));
            }
        }

        let mut registry = Registry::default();
        match scheme {
            LabelScheme::Kubernetes => {
                counts.extend(ALWAYS_PRESENT.map(|(verb, code)| Count {
                    labels: RequestLabels::unscoped(verb, "other"),
                    code,
                    count: 0,
                }));
                declare_kubernetes(&mut registry, &counts, &latencies);
            }
            LabelScheme::Legacy => declare_legacy(&mut registry, &counts, &latencies),
        }
        declare_service_levels(&mut registry, &counts, &latencies);

        registry.encode()
    }
}

fn declare_kubernetes(registry: &mut Registry, counts: &Counts, latencies: &Latencies) {
    let labels = ["code", "component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Requests by verb, resource and code.";
    registry.const_counters("apiserver_request_total", help, labels, kubernetes_counts(counts, |_, _| true));
    let labels = ["component", "group", "resource", "scope", "subresource", "verb", "version"];
    let help = "Response latency in seconds, excluding watches and streams.";
    let series = kubernetes_latencies(latencies, |_| true);
    registry.const_histograms("apiserver_request_duration_seconds", help, labels, series);
}

fn declare_legacy(registry: &mut Registry, counts: &Counts, latencies: &Latencies) {
    let mut totals: BTreeMap<(&str, &str, u16), u64> = BTreeMap::new();
    for Count { labels, code, count } in counts {
        *totals.entry((labels.verb, labels.resource, *code)).or_default() += count;
    }
    let help = "Requests by verb, resource and code (legacy labels).";
    registry.const_counters("apiserver_request_total", help, ["verb", "resource", "code"], totals);
    let series = latencies.iter().map(|(labels, all)| ([labels.verb, labels.resource], with_legacy_buckets(all)));
    let series = sum_histograms(series);
    let help = "Response latency in seconds, excluding watches and streams (legacy labels).";
    registry.const_histograms("apiserver_request_duration_seconds", help, ["verb", "resource"], series);
}

/// The metrics that have kube-apiserver's labels in both schemes.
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

fn with_legacy_buckets(histogram: &HistogramSnapshot) -> HistogramSnapshot {
    let slower: u64 = histogram.buckets.iter().skip(LEGACY_BUCKET_COUNT).map(|(_, count)| count).sum();
    let buckets = histogram.buckets.iter().copied().take(LEGACY_BUCKET_COUNT).chain([(f64::INFINITY, slower)]);
    HistogramSnapshot { buckets: buckets.collect(), sum: histogram.sum }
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
        let text = Requests::default().render(LabelScheme::Kubernetes);
        let errors = samples(&text, r#"apiserver_request_total{code="500""#);
        assert!(matches!(errors[..], [read, write] if read.contains("GET") && write.contains("POST")), "{text}");
    }

    #[test]
    fn legacy_scheme_sums_over_the_labels_and_buckets_that_it_lacks() {
        let requests = Requests::default();
        requests.record(pods("list", "", "cluster"), 200, Some(Duration::from_secs(20)));
        requests.record(pods("list", "", "namespace"), 200, Some(Duration::from_secs(2)));

        let text = requests.render(LabelScheme::Legacy);
        assert_eq!(
            samples(&text, "apiserver_request_total"),
            [r#"apiserver_request_total{verb="list",resource="pods",code="200"} 2"#]
        );
        assert_eq!(
            samples(&text, "apiserver_request_duration_seconds_bucket")[8..],
            [
                r#"apiserver_request_duration_seconds_bucket{verb="list",resource="pods",le="1"} 0"#,
                r#"apiserver_request_duration_seconds_bucket{verb="list",resource="pods",le="5"} 1"#,
                r#"apiserver_request_duration_seconds_bucket{verb="list",resource="pods",le="+Inf"} 2"#,
            ]
        );
    }

    #[test]
    fn api_verbs_with_the_same_kubernetes_verb_are_summed() {
        let requests = Requests::default();
        requests.record(pods("get", "proxy", "resource"), 200, None);
        requests.record(pods("create", "proxy", "resource"), 200, None);
        let text = requests.render(LabelScheme::Kubernetes);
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
        let text = requests.render(LabelScheme::Legacy);
        assert_eq!(
            samples(&text, "apiserver_request_total"),
            [
                r#"apiserver_request_total{verb="get",resource="",code="200"} 1"#,
                r#"apiserver_request_total{verb="get",resource="other",code="200"} 1"#,
                r#"apiserver_request_total{verb="get",resource="pods",code="200"} 2"#,
            ]
        );
    }

    #[test]
    fn only_overload_and_timeouts_are_terminations() {
        let requests = Requests::default();
        requests.record(pods("list", "", "cluster"), 429, None);
        requests.record(pods("list", "", "cluster"), 500, None);
        requests.record(pods("create", "eviction", "resource"), 429, None);
        requests.record(pods("get", "proxy", "resource"), 504, None);
        let text = requests.render(LabelScheme::Kubernetes);
        let terminations = nonzero_samples(&text, "apiserver_request_terminations_total");
        assert!(
            matches!(terminations[..], [line] if line.contains(r#"verb="LIST""#) && line.contains("429")),
            "{text}"
        );
    }
}
