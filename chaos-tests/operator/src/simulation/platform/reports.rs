//! What an agent reports, as the masters store it.

use super::agent::Agent;
use super::control_plane::ControlPlane;
use anyhow::Result;
use raftsman_api::fencing;
use raftsman_api::orphans::{HOLDS_ANNOTATION, REPORT_ANNOTATION};
use raftsman_apimachinery::meta::condition_is_true;
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::{At, set, set_default};
use raftsman_reconciler::objects::NODES;
use raftsman_state::Key;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::path::Path;

pub struct NodeReport<'a> {
    pub name: &'a str,
    pub pods_dir: &'a Path,
    pub volumes_in_use: Vec<String>,
}

/// Reports the node as ready, with its orphans and what they hold.
pub fn report_node(api: &mut ControlPlane, agent: &Agent, report: NodeReport<'_>) -> Result<()> {
    let orphans = agent.volumes.find_orphans(&agent.objects);
    let holds = agent.volumes.find_holds(&agent.objects, report.name, report.pods_dir)?;
    let annotations = [
        orphans.as_ref().map(|orphans| (REPORT_ANNOTATION, orphans.annotation())),
        holds.map(|holds| (HOLDS_ANNOTATION, holds.annotation())),
    ];
    *agent.volumes.directories.orphans.lock() = orphans;

    let time = format_seconds(api.cluster.time);
    api.cluster.edit(&Key::new(&NODES, "", report.name), |node| {
        for (name, value) in annotations.into_iter().flatten() {
            node["metadata"]["annotations"][name] = json!(value);
        }

        set(node, "status.volumesInUse", report.volumes_in_use);
        if !condition_is_true(node, "Ready") {
            set(node, "status.conditions", json!([{ "type": "Ready", "status": "True", "lastTransitionTime": time }]));
        }
    });
    Ok(())
}

/// Keeps the conditions that controllers have set.
pub fn report_running(pod: &mut Value, address: IpAddr, is_fenced: bool, time: &str) {
    let reported = [Some("Ready"), is_fenced.then_some(fencing::CONDITION)];
    let mut conditions = pod.list("status.conditions").to_vec();
    conditions.retain(|condition| !reported.contains(&Some(condition.text("type"))));
    conditions.extend(
        reported
            .into_iter()
            .flatten()
            .map(|kind| json!({ "type": kind, "status": "True", "lastTransitionTime": time })),
    );

    set(pod, "status.conditions", conditions);
    set(pod, "status.phase", "Running");
    set(pod, "status.podIP", address.to_string());
    set_default(pod, "status.startTime", time);
}
