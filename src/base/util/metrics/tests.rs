use super::{Family, Gauge, Histogram, Registry};
use std::time::Duration;

fn assert_lines(registry: &Registry, expected: &[&str]) {
    assert_eq!(registry.encode(), expected.join("\n") + "\n");
}

#[test]
fn names_and_help_texts_are_served_as_declared() {
    let mut registry = Registry::default();
    registry.counter("a_total", "With a period.").inc();
    registry.counter("attempts", "Without a suffix").inc_by(2);
    registry.gauge("b_total", "A gauge.").set(-3);
    registry.const_gauge("d", "Large.", u64::MAX);
    let _: Family<[&str; 1], Gauge> = registry.gauge_family("e", "Empty.", ["label"]);

    assert_lines(
        &registry,
        &[
            "# HELP a_total With a period.",
            "# TYPE a_total counter",
            "a_total 1",
            "# HELP attempts Without a suffix",
            "# TYPE attempts counter",
            "attempts 2",
            "# HELP b_total A gauge.",
            "# TYPE b_total gauge",
            "b_total -3",
            "# HELP d Large.",
            "# TYPE d gauge",
            "d 18446744073709551615",
            "# HELP e Empty.",
            "# TYPE e gauge",
        ],
    );
}

#[test]
fn series_are_shared_by_label_values_and_sorted() {
    let mut registry = Registry::default();
    let requests = registry.counter_family("requests_total", "Help.", ["verb", "code"]);
    for values in [("PUT", 409_u16), ("GET", 200), ("PUT", 409)] {
        requests.get(values).inc();
    }

    assert_lines(
        &registry,
        &[
            "# HELP requests_total Help.",
            "# TYPE requests_total counter",
            r#"requests_total{verb="GET",code="200"} 1"#,
            r#"requests_total{verb="PUT",code="409"} 2"#,
        ],
    );
}

#[test]
fn label_values_and_help_texts_are_escaped() {
    let mut registry = Registry::default();
    registry.const_gauges("a", "One\\\ntwo.", ["name"], [(["\"x\"\\\né"], 1_u64)]);
    assert_lines(&registry, &[r"# HELP a One\\\ntwo.", "# TYPE a gauge", r#"a{name="\"x\"\\\né"} 1"#]);
}

#[test]
fn buckets_are_cumulative_and_le_is_the_last_label() {
    let mut registry = Registry::default();
    let waits = registry.histogram_family("wait_seconds", "Help.", ["level"], &[0.0, 0.25, 1.0]);
    for value in [0.0, 0.25, 0.5, 2.0] {
        waits.get(["a"]).observe(value);
    }

    assert_lines(
        &registry,
        &[
            "# HELP wait_seconds Help.",
            "# TYPE wait_seconds histogram",
            r#"wait_seconds_bucket{level="a",le="0"} 1"#,
            r#"wait_seconds_bucket{level="a",le="0.25"} 2"#,
            r#"wait_seconds_bucket{level="a",le="1"} 3"#,
            r#"wait_seconds_bucket{level="a",le="+Inf"} 4"#,
            r#"wait_seconds_sum{level="a"} 2.75"#,
            r#"wait_seconds_count{level="a"} 4"#,
        ],
    );
}

#[test]
fn a_duration_counts_in_the_first_bucket_that_holds_it() {
    let histogram = Histogram::new(&[0.000_05, 0.000_1, 0.005, 0.01]);
    for nanos in [0, 50_000, 50_001, 7_000_000, 60_000_000_000] {
        histogram.observe_duration(Duration::from_nanos(nanos));
    }
    let snapshot = histogram.snapshot();
    assert_eq!(snapshot.buckets, [(0.000_05, 2), (0.000_1, 1), (0.005, 0), (0.01, 1), (f64::INFINITY, 1)]);
    assert_eq!(snapshot.count(), 5);
    assert_eq!((snapshot.sum * 1e9).round() as u64, 60_007_100_001);
}

#[test]
fn encodes_prometheus_text_format() {
    let mut registry = Registry::default();
    registry.const_counters("a_total", "Help.", ["why"], [(["x"], 1), (["y"], 2)]);
    registry.histogram("b_seconds", "More.", &[0.000_25, 0.000_5]).observe_duration(Duration::from_micros(300));

    let text = registry.encode();
    assert!(text.starts_with(
        "# HELP a_total Help.\n# TYPE a_total counter\na_total{why=\"x\"} 1\na_total{why=\"y\"} 2\n# HELP b_seconds"
    ));
    for line in [
        "b_seconds_bucket{le=\"0.00025\"} 0",
        "b_seconds_bucket{le=\"0.0005\"} 1",
        "b_seconds_bucket{le=\"+Inf\"} 1",
        "b_seconds_sum 0.0003",
        "b_seconds_count 1",
    ] {
        assert!(text.lines().any(|encoded| encoded == line), "{line}\n{text}");
    }
}
