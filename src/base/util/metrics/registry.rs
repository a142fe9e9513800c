//! Declares metrics and encodes them with exactly the declared names and help texts.

use super::family::{Family, LabelValues, Labeled};
use super::histogram::{Histogram, HistogramSnapshot};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Metric;
use std::fmt::{self, Debug};

/// A float, or an integer of at least 32 bits.
pub trait GaugeValue: EncodeGaugeValue + Debug + Send + Sync + 'static {}

impl<V: EncodeGaugeValue + Debug + Send + Sync + 'static> GaugeValue for V {}

/// A set of metrics, encoded in the order of their declaration.
#[derive(Debug, Default)]
pub struct Registry {
    inner: prometheus_client::registry::Registry,
    /// Counters whose names lack `_total`, as some of Kubernetes' do. The encoder would append it, so they are encoded
    /// as untyped and their `TYPE` lines are corrected afterwards.
    unsuffixed_counters: Vec<&'static str>,
}

/// Metrics that are updated through the returned handle.
impl Registry {
    pub fn counter(&mut self, name: &'static str, help: &'static str) -> Counter {
        let counter: Counter = Counter::default();
        self.register(name, help, counter.clone());
        counter
    }

    pub fn gauge(&mut self, name: &'static str, help: &'static str) -> Gauge {
        let gauge: Gauge = Gauge::default();
        self.register(name, help, gauge.clone());
        gauge
    }

    pub fn histogram(&mut self, name: &'static str, help: &'static str, bounds: &'static [f64]) -> Histogram {
        let histogram = Histogram::new(bounds);
        self.register(name, help, histogram.clone());
        histogram
    }

    pub fn counter_family<L: LabelValues<N> + Ord + Debug + Send + Sync + 'static, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
    ) -> Family<L, Counter> {
        let family: Family<L, Counter> = Family::new(|_| Counter::default(), &[]);
        self.register(name, help, family.labeled(labels));
        family
    }

    pub fn gauge_family<L: LabelValues<N> + Ord + Debug + Send + Sync + 'static, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
    ) -> Family<L, Gauge> {
        let family: Family<L, Gauge> = Family::new(|_| Gauge::default(), &[]);
        self.register(name, help, family.labeled(labels));
        family
    }

    pub fn histogram_family<L: LabelValues<N> + Ord + Debug + Send + Sync + 'static, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        bounds: &'static [f64],
    ) -> Family<L, Histogram> {
        let family: Family<L, Histogram> = Family::new(Histogram::new, bounds);
        self.register(name, help, family.labeled(labels));
        family
    }
}

/// Metrics with fixed values, for a registry that serves one scrape.
impl Registry {
    pub fn const_gauge(&mut self, name: &'static str, help: &'static str, value: impl GaugeValue) {
        self.register(name, help, ConstGauge::new(value));
    }

    pub fn const_counters<L: LabelValues<N>, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        series: impl IntoIterator<Item = (L, u64)>,
    ) {
        let series = series.into_iter().map(|(values, value)| (values, ConstCounter::new(value)));
        self.register(name, help, Labeled::constant(labels, series));
    }

    pub fn const_gauges<L: LabelValues<N>, V: GaugeValue, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        series: impl IntoIterator<Item = (L, V)>,
    ) {
        let series = series.into_iter().map(|(values, value)| (values, ConstGauge::new(value)));
        self.register(name, help, Labeled::constant(labels, series));
    }

    pub fn const_histograms<L: LabelValues<N>, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        series: impl IntoIterator<Item = (L, HistogramSnapshot)>,
    ) {
        self.register(name, help, Labeled::constant(labels, series.into_iter()));
    }
}

impl Registry {
    /// Encodes all metrics in the Prometheus text format 0.0.4. Bucket bounds are formatted as Go's client does.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        if let Err(error) = prometheus_text::encode(&mut text, &self.inner) {
            // A partial line would make the whole scrape invalid.
            tracing::error!(%error, "failed to encode metrics; omitting this registry");
            return String::new();
        }
        for name in &self.unsuffixed_counters {
            text = text.replace(&format!("\n# TYPE {name} untyped\n"), &format!("\n# TYPE {name} counter\n"));
        }
        text
    }

    pub(super) fn register<M: Metric>(&mut self, name: &'static str, help: &'static str, metric: M) {
        let (name, metric_type) = match (metric.metric_type(), name.strip_suffix("_total")) {
            (MetricType::Counter, Some(stem)) => (stem, MetricType::Counter),
            (MetricType::Counter, None) => {
                self.unsuffixed_counters.push(name);
                (name, MetricType::Unknown)
            }
            (metric_type, _) => (name, metric_type),
        };
        self.inner.register_collector(Box::new(Declared { name, help, metric_type, metric }));
    }
}

/// One metric as a collector. Plain registration would append a period to the help text and omit empty families.
#[derive(Debug)]
struct Declared<M> {
    name: &'static str,
    help: &'static str,
    metric_type: MetricType,
    metric: M,
}

impl<M: Metric> Collector for Declared<M> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let samples = encoder.encode_descriptor(self.name, self.help, None, self.metric_type)?;
        self.metric.encode(samples)
    }
}
