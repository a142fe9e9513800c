//! Runs the scheduler in memory on the same nodes and pods, without the API server or the store, to isolate its share
//! of a binding's cost.

use super::PodProfile;
use crate::api::{node, pod};
use anyhow::Context;
use raftsman_apimachinery::meta;
use raftsman_reconciler::{Action, Controller, Now, objects};
use raftsman_scheduler::SchedulerDriver;
use raftsman_state::Key;
use raftsman_state::{Body, Meta, Op, Resource, State, Txn};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let part = |number| u64::try_from(number).unwrap_or(0);
    Duration::from_secs(part(time.tv_sec)) + Duration::from_nanos(part(time.tv_nsec))
}

fn put(resource: &Resource, object: &Value) -> Op {
    let pairs = |(key, value): (&str, &str)| (Arc::from(key), Arc::from(value));
    let meta = Meta {
        uid: meta::name(object).into(),
        labels: meta::labels(object).into_iter().map(pairs).collect(),
        ..Meta::default()
    };
    let key = Key::new(resource, meta::namespace(object), meta::name(object));
    Op::Put { key, meta: Arc::new(meta), body: Body::plain(object.to_string()) }
}

fn apply(state: &mut State, ops: Vec<Op>) {
    state.apply(1, &Txn { ops, ..Txn::default() });
}

/// CPU time per pod, from when the pods become schedulable until all have a binding.
pub(super) fn decision_time_per_pod(nodes: u32, profile: PodProfile, count: u32) -> anyhow::Result<Duration> {
    let mut state = State::default();
    apply(&mut state, (0..nodes).map(|number| put(&objects::NODES, &node(number))).collect());
    let driver = SchedulerDriver::default();
    let key = driver.all_keys(&state.view()).pop().context("the scheduler has nothing to do")?;

    let mut spent = Duration::ZERO;
    let mut cycles = 0;
    let mut plan = |state: &State| {
        cycles += 1;
        let time = jiff::Timestamp::now();
        let mono = Duration::from_secs(cycles);
        let now = Now { time, mono, seed: cycles, failure: None, since_last_write: None };
        let view = state.view();

        let start = thread_cpu_time();
        let plan = driver.plan(&view, &key, &now);
        (plan, thread_cpu_time().saturating_sub(start))
    };

    // Let the scheduler load the nodes before the pods arrive.
    plan(&state);

    let mut pods: HashMap<Key, Value> = HashMap::new();
    for number in 0..count {
        let mut pod = pod(profile, number);
        pod["metadata"]["namespace"] = "default".into();
        // Drop the volumes: the pods need not be held back here.
        pod["spec"]["volumes"] = json!([]);
        pods.insert(Key::new(&objects::PODS, "default", meta::name(&pod)), pod);
    }
    apply(&mut state, pods.values().map(|pod| put(&objects::PODS, pod)).collect());

    while !pods.is_empty() {
        let (plan, took) = plan(&state);
        spent += took;

        let mut bound = Vec::new();
        for action in plan.actions() {
            if let Action::Bind { pod, node, .. } = action
                && let Some(mut object) = pods.remove(pod)
            {
                object["spec"]["nodeName"] = (**node).into();
                bound.push(put(&objects::PODS, &object));
            }
        }

        anyhow::ensure!(!bound.is_empty(), "{} pods fit on none of {nodes} nodes", pods.len());
        apply(&mut state, bound);
    }

    Ok(spent / count.max(1))
}
