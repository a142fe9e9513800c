//! Filters on lines, names and counts.

use super::*;
use crate::model::WorkloadRef;

fn requests() -> Vec<TestRecord> {
    let lines = [
        r#"{"level":"error","status":503,"took":"1.5s","path":"/pay"}"#,
        r#"level=warn status=500 took=90ms msg="timed out" path=/pay"#,
        "level=info status=99 path=/healthz",
        "plain text",
    ];
    (0..).zip(lines).map(|(offset, text)| (offset, false, text.as_bytes().to_vec())).collect()
}

#[tokio::test]
async fn a_line_passes_all_filters() {
    let cluster = single(requests());

    for (query, expected) in [
        ("field=status>=500", vec![0, 1]),
        ("field=status>99&field=status<503", vec![1]),
        ("field=took>100ms", vec![0]),
        ("field=msg=timed+out", vec![1]),
        ("field=status!=500", vec![0, 2]),
        ("text=warn&text=pay", vec![1]),
        ("exclude=HEALTHZ&excludeRegex=^p&ignoreCase=true", vec![0, 1]),
        ("level=warn", vec![0, 1]),
        ("pod=w*b&text=plain", vec![3]),
        ("pod=*e*&text=plain", vec![3]),
        ("pod=we*eb", vec![]),
    ] {
        assert_eq!(offsets(&cluster, query).await, expected, "{query}");
    }
}

#[tokio::test]
async fn a_query_that_cannot_mean_what_was_typed_is_rejected() {
    let cluster = single(requests());
    let fields = ["field=a==1", "field=a=~b", "field=a!~b", "field=a=>1", "field=a>b", "field=a+=+1"];
    let others = ["pod=web.*", "container=a,b", "workload=svc/web", "workload=deplyment/web", "countBy=a&tail=1"];

    for query in fields.into_iter().chain(others) {
        assert!(matches!(open(&cluster, query, Arc::default()).await, Err(SearchError::Invalid(_))), "{query}");
    }
    assert!(Query::parse("pod=a&pod=b").is_err());
    assert!(Query::parse("level=loud").is_err());
}

#[tokio::test]
async fn counts_cover_only_readable_lines() {
    let streams = ["a", "secret"].map(|namespace| (container("n1", namespace, 0), requests()));
    let cluster = cluster(vec![host("n1", service(streams.to_vec()))]);

    let values = json!([{"value": "/pay", "count": 2}, {"value": "/healthz", "count": 1}]);
    let expected = json!({"type": "counts", "values": values, "missing": 1, "other": 0});
    assert_eq!(json!(frames(&cluster, "countBy=path").await[0]), expected);
}

#[tokio::test]
async fn pods_are_found_by_either_of_their_controllers() {
    for (kind, label, value, names) in [
        ("Deployment", "pod-template-hash", "1", ["Deployments.apps/web", "rs/web-1", "rs/web-2"]),
        ("CronJob", "job-name", "web-1", ["cj/web", "job/web-1", "job/web-2"]),
    ] {
        let mut info = container("n1", "a", 0);
        let Source::Container(source) = &mut info.source else { unreachable!() };
        source.workload = Some(WorkloadRef { kind: kind.to_owned(), name: "web".to_owned() });
        source.labels.insert(label.to_owned(), value.to_owned());
        let cluster = cluster(vec![host("n1", service(vec![(info, numbered(0..1))]))]);

        for (name, count) in names.into_iter().zip([1, 1, 0]) {
            assert_eq!(offsets(&cluster, &format!("workload={name}")).await.len(), count, "{name}");
        }
    }
}

#[tokio::test]
async fn the_syntax_parameter_of_the_previous_release_changes_nothing() {
    let cluster = single(requests());

    assert_eq!(offsets(&cluster, "syntax=2&field=status>=500").await, [0, 1]);
}
