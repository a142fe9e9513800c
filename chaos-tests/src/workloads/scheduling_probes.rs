//! Creates a single-replica ReplicaSet after each leader failure. Once its pod is scheduled, the controllers and the
//! scheduler have resumed.

use super::{Context, NAMESPACE, Workload};
use crate::lab::ApiResult;
use crate::record::{FaultSpan, SchedulingProbe};
use crate::steps::BUSYBOX;
use anyhow::Result;
use async_trait::async_trait;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct SchedulingProbes;

fn replica_sets_path() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/replicasets")
}

fn replica_set(name: &str) -> Value {
    let labels = json!({"app": name});
    let container = json!({"name": "c", "image": BUSYBOX, "command": ["sleep", "100"]});
    json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {
            "replicas": 1, "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
            },
        },
    })
}

/// Whether the fault silenced the leader, so that a later request must be served by a new one.
fn silences_leader(span: &FaultSpan) -> bool {
    span.hit_leader && span.silences && span.skipped.is_none()
}

async fn probe(c: &Context, fault: usize, masters: Vec<usize>) {
    let name = format!("beat-{fault}");
    let at = c.now();
    let mut probe = SchedulingProbe { fault, at, acknowledged: None, bound: None };

    let mut rotation = masters.iter().copied().cycle();
    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app%3D{name}");
    while let Some(master) = rotation.next().filter(|_| probe.bound.is_none() && c.now() < at + PROBE_TIMEOUT) {
        if probe.acknowledged.is_none() {
            if let ApiResult::Response(201 | 409, _) =
                c.api.request(master, Method::POST, &replica_sets_path(), Some(&replica_set(&name))).await
            {
                probe.acknowledged = Some(c.now());
            }
        } else if let Ok(list) = c.api.get(master, &pods).await {
            let mut items = list["items"].as_array().into_iter().flatten();
            probe.bound = items.any(|pod| pod["spec"]["nodeName"].is_string()).then(|| c.now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    c.record.lock().scheduling_probes.push(probe);

    let path = format!("{}/{name}", replica_sets_path());
    let options = json!({"propagationPolicy": "Background"});
    for master in masters {
        if let ApiResult::Response(200..=404, _) = c.api.request(master, Method::DELETE, &path, Some(&options)).await {
            return;
        }
    }
}

#[async_trait]
impl Workload for SchedulingProbes {
    fn name(&self) -> &'static str {
        "scheduling probes"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut tasks = tokio::task::JoinSet::new();
        let mut probed = BTreeSet::new();

        while !c.is_stopped() {
            let hits: Vec<_> = {
                let record = c.record.lock();
                // Only after injection is complete; before that, the old leader may still respond.
                let new = |fault: &usize, span: &FaultSpan| {
                    silences_leader(span) && span.injected > span.started && !probed.contains(fault)
                };
                let hits = record.faults.iter().enumerate().filter(|(fault, span)| new(fault, span));
                hits.map(|(fault, span)| (fault, span.impact.hosts.clone())).collect()
            };

            for (fault, hosts) in hits {
                probed.insert(fault);
                let others = c.api.names().iter().enumerate().filter(|(_, name)| !hosts.contains(*name));
                let context = c.clone();
                let masters = others.map(|(at, _)| at).collect();
                tasks.spawn(async move { probe(&context, fault, masters).await });
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }

        while tasks.join_next().await.is_some() {}
        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
