use super::*;
use crate::Index;
use crate::testing::{cluster, pod};
use serde_json::{Value, json};
use std::cell::Cell;

fn pending(namespace: &str, name: &str, priority: i32) -> Value {
    pod(name, json!({"metadata": {"namespace": namespace}, "spec": {"priority": priority}}))
}

fn queue_of(pods: Vec<Value>) -> SchedulingQueue {
    let mut queue = SchedulingQueue::default();
    Index::default().sync(&cluster(pods).view(), &mut queue);
    queue
}

/// Removes the next batch and returns its names.
fn pop(queue: &mut SchedulingQueue, limit: usize) -> Vec<String> {
    let (keys, _) = queue.ready(Duration::ZERO, limit);
    keys.iter().for_each(|key| queue.remove(key));
    keys.iter().map(|key| key.name().to_owned()).collect()
}

#[test]
fn namespaces_alternate_within_a_priority() {
    let mut pods: Vec<Value> = (0..9).map(|number| pending("a", &format!("a{number}"), 0)).collect();
    pods.extend([pending("b", "b0", 0), pending("b", "b1", 0), pending("c", "low", -1)]);
    pods.extend([pending("d", "high0", 1), pending("d", "high1", 1)]);
    let mut queue = queue_of(pods);
    assert_eq!(pop(&mut queue, 8), ["high0", "high1", "a0", "b0", "a1", "b1", "a2", "a3"]);
    assert_eq!(pop(&mut queue, 8), ["a4", "a5", "a6", "a7", "a8", "low"]);
    assert_eq!(queue.lengths(), QueueLengths::default());
}

#[test]
fn namespaces_that_miss_a_batch_start_the_next() {
    let pods_of = |namespace: &'static str| (0..2).map(move |n| pending(namespace, &format!("{namespace}{n}"), 0));
    let mut queue = queue_of(["a", "b", "c"].into_iter().flat_map(pods_of).collect());
    assert_eq!(pop(&mut queue, 2), ["a0", "b0"]);
    assert_eq!(pop(&mut queue, 2), ["c0", "a1"]);
    assert_eq!(pop(&mut queue, 2), ["b1", "c1"]);
}

#[test]
fn events_are_tested_once_per_group_of_unschedulable_pods() {
    let replica = |n: usize| pod(&format!("p{n}"), json!({"metadata": {"labels": {"app": (n % 2).to_string()}}}));
    let mut queue = queue_of((0..100).map(replica).collect());
    for key in queue.ready(Duration::ZERO, 100).0 {
        queue.record_attempt(&key, Duration::ZERO, Some(PluginMask::ALL));
    }

    let tested = Cell::new(0);
    queue.requeue_matching(|_, pod| {
        tested.set(tested.get() + 1);
        pod.label("app") == Some("1")
    });

    assert_eq!(tested.get(), 2);
    assert_eq!(queue.lengths(), QueueLengths { backoff: 50, unschedulable: 50, ..QueueLengths::default() });
}
