//! Which release each host runs, and the cluster level that results.

use super::TIMEOUT;
use super::objects::{items, read};
use super::release::Release;
use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::PathBuf;

pub fn pid(c: &Cluster, host: &str) -> Result<String> {
    Ok(std::fs::read_to_string(c.dir().join(host).join("pid"))?.trim().to_owned())
}

/// The binary of a host's process. Fails if the process has exited.
pub fn binary(c: &Cluster, host: &str) -> Result<PathBuf> {
    std::fs::read_link(format!("/proc/{}/exe", pid(c, host)?)).with_context(|| format!("{host} is not running"))
}

pub fn level(c: &Cluster) -> Result<u64> {
    read(c, "/raftsman/v1/status")?["clusterLevel"].as_u64().context("the status has no cluster level")
}

pub fn wait_for_level(c: &Cluster, expected: u64) -> Result<()> {
    c.wait(&format!("cluster level {expected}"), TIMEOUT, || {
        let actual = level(c)?;
        ensure!(actual == expected, "the level is {actual}");
        Ok(true)
    })
    .map(drop)
}

/// The rows of `raftsman members list`.
pub fn members(c: &Cluster) -> Result<Vec<Value>> {
    read(c, "/raftsman/v1/members")?["members"].as_array().cloned().context("the response has no members")
}

/// Restarts a host with `release`, and waits until it serves.
pub fn restart(c: &Cluster, host: &str, release: &Release) -> Result<()> {
    release.host("restart", host)?;
    wait_until_running(c, host, release)
}

/// Waits until each role of a host serves, and the cluster reports that it runs `release`.
pub fn wait_until_running(c: &Cluster, host: &str, release: &Release) -> Result<()> {
    let description = format!("{host} runs {}", release.version);

    if c.masters().contains(&host) {
        c.wait_for_masters(&[host])?;
        c.wait(&description, TIMEOUT, || {
            let members = members(c)?;
            let member = members.iter().find(|member| member["name"] == host).context("it is not a member")?;
            ensure!(release.is_run_by(member), "{member}");
            Ok(true)
        })?;
    }

    // A Node stays Ready across a restart, so its condition says nothing about the new agent.
    if items(c, "/api/v1/nodes")?.iter().any(|node| node["metadata"]["name"] == host) {
        let path = format!("/api/v1/nodes/{host}");
        c.wait(&description, TIMEOUT, || {
            read(c, &format!("{path}/proxy/metrics"))?;
            let runtime = &read(c, &path)?["status"]["nodeInfo"]["containerRuntimeVersion"];
            Ok(*runtime == format!("raftsman://{}", release.version))
        })?;
    }

    let running = binary(c, host)?;
    ensure!(running == release.binary(), "{host} runs {}, not {}", running.display(), release.binary().display());
    Ok(())
}

/// Makes `master` the leader, with the CLI of `release`.
pub fn lead_with(c: &Cluster, master: &str, release: &Release) -> Result<()> {
    if c.leader()? != master {
        release.succeed(&format!("members transfer {master}"))?;
    }
    c.wait(&format!("{master} leads"), TIMEOUT, || Ok(c.leader()? == master)).map(drop)
}
