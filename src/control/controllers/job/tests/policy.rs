//! Tests of Indexed Jobs, `podFailurePolicy` and `successPolicy`.

use crate::job::fixture::{COMPLETE, Fixture, failed};
use crate::job::job_pods;
use raftsman_apimachinery::value::{At, set};
use serde_json::json;

#[test]
fn each_index_completes_once() {
    let mut fixture = Fixture::new(json!({"completionMode": "Indexed", "completions": 5, "parallelism": 3}));
    fixture.settle();
    assert_eq!(fixture.indexes(), ["0", "1", "2"]);

    let pod = fixture.cluster.json(&fixture.active()[0]);
    assert!(pod.text("metadata.name").starts_with("sum-0-"));
    assert_eq!(pod.text("spec.hostname"), "sum-0");
    assert_eq!(pod.list("spec.containers")[0]["env"][0]["name"], "JOB_COMPLETION_INDEX");
    assert_eq!(pod["metadata"]["labels"][job_pods::COMPLETION_INDEX], "0");

    fixture.finish_index("1", 0);
    assert_eq!(
        (fixture.indexes(), fixture.status().text("completedIndexes")),
        (vec!["0".into(), "2".into(), "3".into()], "1")
    );

    fixture.finish_index("2", 0);
    fixture.finish_index("3", 0);
    assert_eq!(fixture.status().text("completedIndexes"), "1-3");

    // A failed index is retried.
    fixture.cluster.advance(1);
    fixture.finish_index("4", 1);
    assert_eq!(fixture.indexes(), ["0"]);
    fixture.cluster.advance(10);
    fixture.settle();
    assert_eq!(fixture.indexes(), ["0", "4"]);

    fixture.finish_index("0", 0);
    fixture.finish_index("4", 0);
    assert_eq!(
        (fixture.conditions(), fixture.count("succeeded"), fixture.count("failed")),
        (COMPLETE.map(String::from).to_vec(), 5, 1)
    );
    assert_eq!(fixture.status().text("completedIndexes"), "0-4");
}

#[test]
fn each_index_has_its_own_limit() {
    let spec = json!({
        "completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimitPerIndex": 1,
        "backoffLimit": i32::MAX,
    });
    let mut fixture = Fixture::new(spec);
    fixture.settle();

    fixture.finish_index("0", 1);
    assert_eq!(
        (fixture.indexes(), fixture.count("failed")),
        (vec!["1".to_owned()], 0),
        "the pod is not counted until it is replaced"
    );

    fixture.cluster.advance(10);
    fixture.settle();
    let second =
        fixture.cluster.json(&fixture.active().into_iter().find(|key| key.name().starts_with("sum-0")).unwrap());
    assert_eq!(second.at("metadata.annotations")["batch.kubernetes.io/job-index-failure-count"], "1");
    assert_eq!(fixture.count("failed"), 1);

    fixture.finish_index("0", 1);
    assert_eq!((fixture.indexes(), fixture.status().text("failedIndexes")), (vec!["1".to_owned()], "0"));

    fixture.finish_index("1", 0);
    assert_eq!(fixture.conditions(), failed("FailedIndexes"));
    assert_eq!(
        (fixture.count("failed"), fixture.count("succeeded"), fixture.status().text("completedIndexes")),
        (2, 1, "1")
    );
}

#[test]
fn failure_policy_ignores_or_fails_the_job() {
    let policy = json!({"rules": [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "FailJob", "onExitCodes": {"containerName": "c", "operator": "In", "values": [42]}},
    ]});
    let mut fixture =
        Fixture::new(json!({"podFailurePolicy": policy, "podReplacementPolicy": "Failed", "backoffLimit": 0}));
    fixture.settle();

    let key = fixture.active()[0].clone();
    fixture.cluster.edit(&key, |pod| {
        set(pod, "status.conditions", json!([{"type": "DisruptionTarget", "status": "True"}]));
    });
    fixture.finish(&key, 137);
    fixture.settle();
    assert_eq!((fixture.count("failed"), fixture.conditions().len()), (0, 0), "ignored");
    assert!(fixture.cluster.json(&key).list("metadata.finalizers").is_empty());

    fixture.cluster.advance(10);
    fixture.settle();
    let key = fixture.active()[0].clone();
    fixture.finish(&key, 42);
    fixture.settle();
    assert_eq!(fixture.conditions(), failed("PodFailurePolicy"));
    let status = fixture.status();
    let expected =
        format!("Container c for pod x/{} failed with exit code 42 matching FailJob rule at index 1", key.name());
    assert_eq!(status.list("conditions")[0].text("message"), expected);
}

#[test]
fn fail_index_rule_fails_the_index_immediately() {
    let policy = json!({"rules": [{"action": "FailIndex", "onExitCodes": {"operator": "NotIn", "values": [1, 2]}}]});
    let spec = json!({
        "completionMode": "Indexed", "completions": 3, "parallelism": 3, "backoffLimitPerIndex": 5, "maxFailedIndexes": 1,
        "backoffLimit": i32::MAX, "podFailurePolicy": policy,
    });
    let mut fixture = Fixture::new(spec);
    fixture.settle();

    fixture.finish_index("0", 7);
    assert_eq!((fixture.status().text("failedIndexes"), fixture.conditions().len()), ("0", 0));

    fixture.finish_index("1", 7);
    fixture.finish_terminating();
    fixture.settle();
    assert_eq!(fixture.conditions(), failed("MaxFailedIndexesExceeded"));
    assert_eq!(fixture.status().text("failedIndexes"), "0,1");
}

#[test]
fn success_policy_completes_the_job_early() {
    let rules = json!({"rules": [{"succeededIndexes": "0,2-3", "succeededCount": 2}]});
    let spec = json!({"completionMode": "Indexed", "completions": 5, "parallelism": 5, "successPolicy": rules});
    let mut fixture = Fixture::new(spec);
    fixture.settle();
    fixture.active().iter().for_each(|key| fixture.run(key));

    fixture.finish_index("1", 0);
    fixture.finish_index("2", 0);
    assert_eq!(fixture.conditions().len(), 0);

    fixture.finish_index("3", 0);
    assert_eq!(fixture.conditions(), ["SuccessCriteriaMet:SuccessPolicy"], "the other pods are still terminating");

    fixture.finish_terminating();
    fixture.settle();
    assert_eq!(fixture.conditions(), ["SuccessCriteriaMet:SuccessPolicy", "Complete:SuccessPolicy"]);
    assert_eq!((fixture.count("succeeded"), fixture.count("failed")), (3, 0), "the others are not failures");
}

#[test]
fn a_rule_for_success_may_name_indexes_or_a_count_alone() {
    for (rule, ends) in
        [(json!({"succeededCount": 2}), vec!["3", "0"]), (json!({"succeededIndexes": "1,3"}), vec!["0", "1", "3"])]
    {
        let policy = json!({"rules": [rule]});
        let spec = json!({"completionMode": "Indexed", "completions": 4, "parallelism": 4, "successPolicy": policy});
        let mut fixture = Fixture::new(spec);
        fixture.settle();

        for index in ends {
            assert_eq!(fixture.conditions().len(), 0, "{rule} before {index}");
            fixture.finish_index(index, 0);
        }
        assert_eq!(fixture.conditions()[0], "SuccessCriteriaMet:SuccessPolicy", "{rule}");
    }
}

#[test]
fn first_matching_failure_rule_wins() {
    let policy = json!({"rules": [
        {"action": "Count", "onExitCodes": {"operator": "In", "values": [1]}},
        {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [1, 2]}},
    ]});
    let mut fixture = Fixture::new(json!({"podFailurePolicy": policy, "podReplacementPolicy": "Failed"}));
    fixture.settle();

    for (code, expected) in [(1, vec![]), (2, failed("PodFailurePolicy").to_vec())] {
        let key = fixture.active()[0].clone();
        fixture.finish(&key, code);
        fixture.settle();
        assert_eq!((fixture.count("failed"), fixture.conditions()), (code, expected));
        fixture.cluster.advance(10);
        fixture.settle();
    }
}

#[test]
fn an_indexed_job_grows_and_shrinks() {
    let mut fixture = Fixture::new(json!({"completionMode": "Indexed", "completions": 4, "parallelism": 4}));
    fixture.settle();
    fixture.finish_index("0", 0);
    fixture.finish_index("3", 0);

    let resize = |fixture: &mut Fixture, size: i64| {
        let key = fixture.key.clone();
        fixture.cluster.edit(&key, |job| {
            set(job, "spec.completions", size);
            set(job, "spec.parallelism", size);
        });
        fixture.settle();
    };

    resize(&mut fixture, 2);
    assert_eq!((fixture.indexes(), fixture.status().text("completedIndexes")), (vec!["1".to_owned()], "0"));
    assert_eq!((fixture.count("succeeded"), fixture.count("failed")), (1, 0), "indexes beyond completions are dropped");

    resize(&mut fixture, 5);
    assert_eq!(fixture.indexes(), ["1", "2", "3", "4"]);

    for index in ["1", "2", "3", "4"] {
        fixture.finish_index(index, 0);
    }
    assert_eq!((fixture.conditions(), fixture.count("succeeded")), (COMPLETE.map(String::from).to_vec(), 5));
}
