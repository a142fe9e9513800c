//! The requests for faults that must be refused.

use super::target::{FAULT_PATH, NODE, PAUSE, ProcessState, Target, pod_with_disk, stop_request};
use anyhow::{Result, bail, ensure};
use raftsman_api::faults::PodFault;
use serde_json::json;
use std::time::Duration;

pub fn by_request(target: &Target<'_>) -> Result<()> {
    let c = target.cluster;
    c.k("create rolebinding owner --clusterrole admin --user owner")?;
    target.wait("the binding is in effect", || c.k("get pod target --as owner").map(|_| true))?;

    let stop = serde_json::to_string(&stop_request())?;
    c.kubectl_with(&["create", "--raw", FAULT_PATH, "-f", "-", "--as", "owner"], &stop)?.expect_failure("Forbidden")?;

    ensure_refused(target.start_for(&PodFault::DnsFailure, Duration::ZERO), "durationMs")?;
    ensure_refused(target.start(&PodFault::VolumeFull { volume: Some("none".to_owned()) }), "no fault disk")?;

    c.k("create namespace shop")?;
    c.k("label namespace shop raftsman.io/tenant=true")?;
    let pod = pod_with_disk("disk", json!({"name": "data", "emptyDir": {}}));
    target.wait("a tenant gets no fault disk", || {
        c.kubectl_with(&["create", "-n", "shop", "-f", "-"], &pod)?.expect_failure("may not use fault disks")?;
        Ok(true)
    })
}

pub fn by_node_setting(target: &Target<'_>) -> Result<()> {
    let c = target.cluster;
    let config_file = c.dir().join(NODE).join("config.yaml");

    c.host("stop", NODE)?;
    let original = std::fs::read_to_string(&config_file)?;
    let mut config: serde_yaml::Value = serde_yaml::from_str(&original)?;
    config["kubelet"]["allowFaults"] = false.into();
    std::fs::write(&config_file, serde_yaml::to_string(&config)?)?;
    c.host("start", NODE)?;

    target.wait("the node names the setting", || {
        ensure_refused(target.start(&PAUSE), "kubelet.allowFaults").map(|()| true)
    })?;
    ensure!(target.is_in_state(ProcessState::Sleeping)?, "the refused fault has paused the target");

    c.host("stop", NODE)?;
    std::fs::write(&config_file, original)?;
    target.start_node()?;
    target.run("true")
}

fn ensure_refused(result: Result<()>, reason: &str) -> Result<()> {
    let Err(error) = result else { bail!("expected a refusal with {reason:?}, but the fault has started") };
    ensure!(error.to_string().contains(reason), "expected a refusal with {reason:?}, got: {error:#}");

    Ok(())
}
