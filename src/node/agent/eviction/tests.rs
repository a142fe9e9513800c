//! Tests for eviction thresholds, pod ranking and admission under pressure.

use super::manager::{MAX_FAILED_MEASUREMENTS, PodMeter, cap_available_memory, disk_usage};
use super::rank::{Candidate, eviction_message, select_victim};
use super::thresholds::{Shortage, ThresholdTracker};
use super::{is_critical, pressure_rejection};
use crate::testing::FakePods;
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::KubeletConfig;
use raftsman_node_host::pressure::{Condition, Observation, Observations, Signal};
use raftsman_runtime::interface::NodeUsage;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const MI: u64 = 1 << 20;

fn string_map(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn memory(available: u64) -> Observations {
    [(Signal::Memory, Observation { available: available * MI, capacity: 1000 * MI })].into()
}

#[test]
fn available_memory_is_the_lesser_of_the_machines_and_the_pods() {
    for (limit, expected) in [(None, 500), (Some(900 * MI), 500), (Some(300 * MI), 50)] {
        let mut observations = memory(500);
        let usage = NodeUsage { working_set: 250 * MI, memory_limit: limit, ..NodeUsage::default() };

        cap_available_memory(&mut observations, usage);

        assert_eq!(observations, memory(expected));
    }
}

#[test]
fn hard_threshold_applies_at_once_and_condition_lingers() {
    let mut tracker = ThresholdTracker::new(&KubeletConfig::for_new_host());
    let mut evaluate = |available, second| {
        let evaluation = tracker.evaluate(&memory(available), Duration::from_secs(second));
        (
            evaluation.conditions.len(),
            evaluation.shortage.map(|shortage| shortage.available / MI),
            evaluation.near_threshold,
        )
    };

    assert_eq!(evaluate(900, 0), (0, None, false));
    assert_eq!(evaluate(150, 10), (0, None, true), "near the threshold");
    assert_eq!(evaluate(99, 11), (1, Some(99), true));
    assert_eq!(evaluate(500, 20), (1, None, false));
    assert_eq!(evaluate(500, 310), (1, None, false));
    assert_eq!(evaluate(500, 311), (0, None, false));
}

#[test]
fn soft_threshold_has_grace_period_and_minimum_reclaim() {
    let config = KubeletConfig {
        eviction_hard: Some(Default::default()),
        eviction_soft: string_map(&[("memory.available", "20%")]),
        eviction_soft_grace_period: string_map(&[("memory.available", "30s")]),
        eviction_minimum_reclaim: string_map(&[("memory.available", "100Mi")]),
        ..KubeletConfig::for_new_host()
    };
    let mut tracker = ThresholdTracker::new(&config);
    let mut evaluate = |available, second| tracker.evaluate(&memory(available), Duration::from_secs(second)).shortage;

    assert_eq!((evaluate(199, 0), evaluate(199, 29)), (None, None));
    let shortage = Shortage { signal: Signal::Memory, threshold: 200 * MI, available: 250 * MI, soft: true };
    assert_eq!(evaluate(250, 30), Some(shortage), "minimum reclaim not reached yet");
    assert_eq!((evaluate(300, 31), evaluate(250, 32)), (None, None));

    assert!(
        ThresholdTracker::new(&KubeletConfig { eviction_hard: Some(Default::default()), ..KubeletConfig::default() })
            .is_empty()
    );
}

#[test]
fn memory_comes_before_disk() {
    let mut tracker = ThresholdTracker::new(&KubeletConfig::for_new_host());
    let mut observations = memory(10);
    observations.insert(Signal::NodeFsInodes, Observation { available: 4, capacity: 100 });
    let evaluation = tracker.evaluate(&observations, Duration::ZERO);
    assert_eq!(evaluation.shortage.unwrap().signal, Signal::Memory);
    assert_eq!(
        evaluation.conditions.into_iter().collect::<Vec<_>>(),
        [Condition::MemoryPressure, Condition::DiskPressure]
    );
}

#[test]
fn evicts_on_inode_and_pid_thresholds() {
    let hard = string_map(&[("nodefs.inodesFree", "5%"), ("pid.available", "10")]);
    let config = KubeletConfig { eviction_hard: Some(hard), ..KubeletConfig::default() };

    for (signal, threshold, condition, resource) in [
        (Signal::NodeFsInodes, 50, Condition::DiskPressure, "inodes"),
        (Signal::Pids, 10, Condition::PIDPressure, "pids"),
    ] {
        let mut tracker = ThresholdTracker::new(&config);
        let mut evaluate =
            |available| tracker.evaluate(&[(signal, Observation { available, capacity: 1000 })].into(), Duration::ZERO);

        assert_eq!(evaluate(threshold).shortage, None);
        let evaluation = evaluate(threshold - 1);
        assert_eq!(evaluation.conditions.into_iter().collect::<Vec<_>>(), [condition]);

        let uses = |name, used| Candidate { pod: pod(name, 0, json!({})), used: Some(used), containers: Vec::new() };
        let chosen = select_victim(vec![uses("few", 3), uses("many", 300)], signal).unwrap();
        assert_eq!(chosen.pod.metadata.name.as_deref(), Some("many"));
        let text = eviction_message(&chosen, &evaluation.shortage.unwrap());
        assert!(text.contains(&format!("low on resource: {resource}. Threshold quantity: {threshold},")), "{text}");
    }
}

fn pod(name: &str, priority: i32, requests: Value) -> Arc<Pod> {
    let container = json!({"name": "c", "resources": {"requests": requests}});
    let spec = json!({"priority": priority, "containers": [container]});
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
}

#[test]
fn pod_exceeding_requests_is_evicted_first() {
    let candidate = |name: &str, priority, request: &str, used: Option<u64>| Candidate {
        pod: pod(name, priority, json!({ "memory": request })),
        used: used.map(|used| used * MI),
        containers: vec![("c".to_owned(), used.unwrap_or(0) * MI)],
    };
    let chosen =
        |all: Vec<Candidate>, signal| select_victim(all, signal).and_then(|chosen| chosen.pod.metadata.name.clone());

    let modest = candidate("modest", -5, "100Mi", Some(90));
    let important = candidate("important", 10, "0", Some(900));
    let small = candidate("small", 0, "10Mi", Some(50));
    let large = candidate("large", 0, "200Mi", Some(250));

    let all = vec![modest.clone(), important.clone(), small.clone(), large.clone()];
    assert_eq!(chosen(all, Signal::Memory).unwrap(), "large");
    assert_eq!(chosen(vec![modest.clone(), important.clone()], Signal::Memory).unwrap(), "important");
    assert_eq!(chosen(vec![modest.clone(), important], Signal::Pids).unwrap(), "modest", "PIDs have no requests");
    assert_eq!(chosen(vec![large, candidate("unknown", 0, "1Gi", None)], Signal::Memory).unwrap(), "unknown");
    assert_eq!(chosen(vec![], Signal::Memory), None);

    let shortage = Shortage { signal: Signal::Memory, threshold: 100 * MI, available: 52 * MI, soft: false };
    assert_eq!(
        eviction_message(&small, &shortage),
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 52Mi. \
         Container c was using 50Mi, request is 10Mi, has larger consumption of memory. "
    );
    assert!(eviction_message(&modest, &shortage).ends_with("available: 52Mi. "));
}

#[test]
fn node_under_pressure_rejects_pods() {
    let best_effort = pod("a", 0, json!({}));
    let burstable = pod("b", 0, json!({"memory": "1Mi"}));
    let critical = pod("c", 2_000_000_000, json!({}));
    let mut tolerant = Pod::clone(&best_effort);
    let toleration = json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
    tolerant.spec.as_mut().unwrap().tolerations = Some(serde_json::from_value(toleration).unwrap());

    let rejection_of =
        |pod: &Pod, conditions: &[Condition]| pressure_rejection(pod, conditions).map(|rejection| rejection.message);
    let memory = [Condition::MemoryPressure];
    let disk = [Condition::DiskPressure];

    assert_eq!(rejection_of(&best_effort, &[]), None);
    assert_eq!(rejection_of(&best_effort, &memory).unwrap(), "The node had condition: [MemoryPressure]. ");
    assert_eq!((rejection_of(&burstable, &memory), rejection_of(&tolerant, &memory)), (None, None));
    assert!(rejection_of(&burstable, &disk).is_some() && rejection_of(&tolerant, &disk).is_some());
    assert!(rejection_of(&critical, &disk).is_none() && is_critical(&critical) && !is_critical(&best_effort));
}

#[tokio::test]
async fn a_failed_measurement_postpones_the_eviction_for_a_limited_time() {
    let pods = FakePods::new();
    let mut meter = PodMeter::default();

    for _ in 0..2 {
        *pods.fail_measurements.lock() = true;
        for _ in 0..MAX_FAILED_MEASUREMENTS {
            assert!(meter.measure(&pods, Signal::Memory).await.is_none());
        }
        assert!(meter.measure(&pods, Signal::Memory).await.is_some());

        // A success starts the count anew.
        *pods.fail_measurements.lock() = false;
        assert!(meter.measure(&pods, Signal::Memory).await.is_some());
    }
}

#[tokio::test]
async fn disk_usage_that_cannot_be_measured_is_unknown_and_not_zero() {
    let pods = FakePods::new();
    assert_eq!(disk_usage(&pods, "p1", Signal::NodeFsInodes).await.0, Some(0));

    *pods.fail_measurements.lock() = true;
    assert_eq!(disk_usage(&pods, "p1", Signal::NodeFsInodes).await.0, None);
}
