//! Machines that run short × time → what the node says, and who goes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::judge::{Judge, Short};
use super::rank::{Candidate, first, message};
use super::signal::{Condition, Observations, Seen, Signal};
use super::{is_critical, pressed};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::config::KubeletConfig;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const MI: u64 = 1 << 20;

fn texts(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
}

fn memory(available: u64) -> Observations {
    [(Signal::Memory, Seen { available: available * MI, capacity: 1000 * MI })].into()
}

#[test]
fn a_hard_threshold_counts_at_once_and_its_condition_stays_a_while() {
    let mut judge = Judge::new(&KubeletConfig::usual());
    let mut look = |available, second| {
        let verdict = judge.look(&memory(available), Duration::from_secs(second));
        (verdict.conditions.len(), verdict.short.map(|short| short.available / MI), verdict.near)
    };
    assert_eq!(look(900, 0), (0, None, false));
    assert_eq!(look(150, 10), (0, None, true), "it is looked at more often");
    assert_eq!(look(99, 11), (1, Some(99), true));
    assert_eq!(look(500, 20), (1, None, false));
    assert_eq!(look(500, 310), (1, None, false));
    assert_eq!(look(500, 311), (0, None, false));
}

#[test]
fn a_soft_threshold_has_its_time_and_wants_more_back() {
    let config = KubeletConfig {
        eviction_hard: Some(Default::default()),
        eviction_soft: texts(&[("memory.available", "20%")]),
        eviction_soft_grace_period: texts(&[("memory.available", "30s")]),
        eviction_minimum_reclaim: texts(&[("memory.available", "100Mi")]),
        ..KubeletConfig::usual()
    };
    let mut judge = Judge::new(&config);
    let mut look = |available, second| judge.look(&memory(available), Duration::from_secs(second)).short;
    assert_eq!((look(199, 0), look(199, 29)), (None, None));
    let short = Short { signal: Signal::Memory, least: 200 * MI, available: 250 * MI, soft: true };
    assert_eq!(look(250, 30), Some(short), "less than was to be reclaimed");
    assert_eq!((look(300, 31), look(250, 32)), (None, None));
    assert!(
        Judge::new(&KubeletConfig { eviction_hard: Some(Default::default()), ..KubeletConfig::default() }).is_idle()
    );
}

#[test]
fn memory_comes_before_disk() {
    let mut judge = Judge::new(&KubeletConfig::usual());
    let mut seen = memory(10);
    seen.insert(Signal::Inodes, Seen { available: 4, capacity: 100 });
    let verdict = judge.look(&seen, Duration::ZERO);
    assert_eq!(verdict.short.unwrap().signal, Signal::Memory);
    assert_eq!(
        verdict.conditions.into_iter().collect::<Vec<_>>(),
        [Condition::MemoryPressure, Condition::DiskPressure]
    );
}

#[test]
fn inodes_and_processes_run_short_too() {
    let hard = texts(&[("nodefs.inodesFree", "5%"), ("pid.available", "10")]);
    let config = KubeletConfig { eviction_hard: Some(hard), ..KubeletConfig::default() };
    for (signal, least, condition, resource) in
        [(Signal::Inodes, 50, Condition::DiskPressure, "inodes"), (Signal::Pids, 10, Condition::PIDPressure, "pids")]
    {
        let mut judge = Judge::new(&config);
        let mut look = |available| judge.look(&[(signal, Seen { available, capacity: 1000 })].into(), Duration::ZERO);
        assert_eq!(look(least).short, None);
        let verdict = look(least - 1);
        assert_eq!(verdict.conditions.into_iter().collect::<Vec<_>>(), [condition]);
        let uses = |name, used| Candidate { pod: pod(name, 0, json!({})), used: Some(used), containers: Vec::new() };
        let chosen = first(vec![uses("few", 3), uses("many", 300)], signal).unwrap();
        assert_eq!(chosen.pod.metadata.name.as_deref(), Some("many"));
        let told = message(&chosen, &verdict.short.unwrap());
        assert!(told.contains(&format!("low on resource: {resource}. Threshold quantity: {least},")), "{told}");
    }
}

fn pod(name: &str, priority: i32, requests: Value) -> Arc<Pod> {
    let container = json!({"name": "c", "resources": {"requests": requests}});
    let spec = json!({"priority": priority, "containers": [container]});
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap())
}

#[test]
fn who_uses_more_than_it_asked_for_goes_first() {
    let candidate = |name: &str, priority, request: &str, used: Option<u64>| Candidate {
        pod: pod(name, priority, json!({ "memory": request })),
        used: used.map(|used| used * MI),
        containers: vec![("c".to_owned(), used.unwrap_or(0) * MI)],
    };
    let chosen = |all: Vec<Candidate>, signal| first(all, signal).and_then(|chosen| chosen.pod.metadata.name.clone());
    let modest = candidate("modest", -5, "100Mi", Some(90));
    let important = candidate("important", 10, "0", Some(900));
    let (small, large) = (candidate("small", 0, "10Mi", Some(50)), candidate("large", 0, "200Mi", Some(250)));
    let all = vec![modest.clone(), important.clone(), small.clone(), large.clone()];
    assert_eq!(chosen(all, Signal::Memory).unwrap(), "large");
    assert_eq!(chosen(vec![modest.clone(), important.clone()], Signal::Memory).unwrap(), "important");
    assert_eq!(chosen(vec![modest.clone(), important], Signal::Pids).unwrap(), "modest", "nobody asks for processes");
    assert_eq!(chosen(vec![large, candidate("unknown", 0, "1Gi", None)], Signal::Memory).unwrap(), "unknown");
    assert_eq!(chosen(vec![], Signal::Memory), None);
    let short = Short { signal: Signal::Memory, least: 100 * MI, available: 52 * MI, soft: false };
    assert_eq!(
        message(&small, &short),
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 52Mi. \
         Container c was using 50Mi, request is 10Mi, has larger consumption of memory. "
    );
    assert!(message(&modest, &short).ends_with("available: 52Mi. "));
}

#[test]
fn a_node_under_pressure_takes_few() {
    let (plain, asking) = (pod("a", 0, json!({})), pod("b", 0, json!({"memory": "1Mi"})));
    let critical = pod("c", 2_000_000_000, json!({}));
    let mut tolerant = Pod::clone(&plain);
    let toleration = json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
    tolerant.spec.as_mut().unwrap().tolerations = Some(serde_json::from_value(toleration).unwrap());
    let refused = |pod: &Pod, conditions: &[Condition]| pressed(pod, conditions).map(|rejection| rejection.message);
    let (memory, disk) = ([Condition::MemoryPressure], [Condition::DiskPressure]);
    assert_eq!(refused(&plain, &[]), None);
    assert_eq!(refused(&plain, &memory).unwrap(), "The node had condition: [MemoryPressure]. ");
    assert_eq!((refused(&asking, &memory), refused(&tolerant, &memory)), (None, None));
    assert!(refused(&asking, &disk).is_some() && refused(&tolerant, &disk).is_some());
    assert!(refused(&critical, &disk).is_none() && is_critical(&critical) && !is_critical(&plain));
}
