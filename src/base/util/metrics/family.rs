//! Metrics with labels. Unlike the `Family` of `prometheus-client`, these need no struct for each label set, and they
//! encode their series in a stable order.

use parking_lot::RwLock;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;

/// The values of `N` labels: an array, or a tuple if their types differ. They are formatted only on a scrape.
pub trait LabelValues<const N: usize> {
    fn to_strings(&self) -> [String; N];
}

impl<T: Display, const N: usize> LabelValues<N> for [T; N] {
    fn to_strings(&self) -> [String; N] {
        self.each_ref().map(|value| value.to_string())
    }
}

macro_rules! tuple_label_values {
    ($length:literal: $($value:ident $index:tt),+) => {
        impl<$($value: Display),+> LabelValues<$length> for ($($value,)+) {
            fn to_strings(&self) -> [String; $length] {
                [$(self.$index.to_string()),+]
            }
        }
    };
}

tuple_label_values!(2: A 0, B 1);
tuple_label_values!(3: A 0, B 1, C 2);
tuple_label_values!(4: A 0, B 1, C 2, D 3);

type Series<L, M> = Arc<RwLock<BTreeMap<L, M>>>;

/// The series of one metric, by label values `L`.
#[derive(Debug, Clone)]
pub struct Family<L, M> {
    series: Series<L, M>,
    /// Creates a series from `bounds`, which only histograms use.
    create: fn(&'static [f64]) -> M,
    bounds: &'static [f64],
}

impl<L: Ord, M: Clone> Family<L, M> {
    pub(super) fn new(create: fn(&'static [f64]) -> M, bounds: &'static [f64]) -> Self {
        Self { series: Arc::new(RwLock::new(BTreeMap::new())), create, bounds }
    }

    /// Returns a series, creating it on first use. This takes a read lock, so hot paths should keep the result.
    pub fn get(&self, values: L) -> M {
        if let Some(metric) = self.series.read().get(&values) {
            return metric.clone();
        }
        self.series.write().entry(values).or_insert_with(|| (self.create)(self.bounds)).clone()
    }

    pub(super) fn labeled<const N: usize>(&self, names: [&'static str; N]) -> Labeled<L, M, N> {
        Labeled { names, series: Arc::clone(&self.series) }
    }
}

/// Series together with their label names, as the encoder needs them.
#[derive(Debug)]
pub(super) struct Labeled<L, M, const N: usize> {
    names: [&'static str; N],
    series: Series<L, M>,
}

impl<M, const N: usize> Labeled<[String; N], M, N> {
    pub(super) fn constant<L: LabelValues<N>>(names: [&'static str; N], series: impl Iterator<Item = (L, M)>) -> Self {
        let series: BTreeMap<[String; N], M> = series.map(|(values, metric)| (values.to_strings(), metric)).collect();
        Self { names, series: Arc::new(RwLock::new(series)) }
    }
}

impl<L: LabelValues<N>, M: EncodeMetric + TypedMetric, const N: usize> EncodeMetric for Labeled<L, M, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let series = self.series.read();
        for (values, metric) in series.iter() {
            let labels: Vec<(&str, String)> = self.names.into_iter().zip(values.to_strings()).collect();
            metric.encode(encoder.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}
