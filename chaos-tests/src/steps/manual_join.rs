//! Adds a master without a join token: its keys and configuration are issued from the CA, as for the initial masters.

use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// A port that nothing listens on.
const WRONG_PORT: u16 = 6440;

/// Removes a master and re-adds its machine as a new member: first at a wrong address, then with its keys, then at the
/// right address. It is promoted to voter only after that.
///
/// # Errors
/// A command is rejected, or a wait times out.
pub fn add_master(c: &Cluster, host: &str) -> Result<()> {
    let dir = c.dir().join(host);
    let address = c.address(host)?;

    c.raftsman(&format!("members remove {host}"))?.ok()?;
    c.host("stop", host)?;
    for subdir in ["store", "pki"] {
        std::fs::remove_dir_all(dir.join(subdir)).with_context(|| format!("{subdir} of {host}"))?;
    }

    let output = c.raftsman(&format!("members add {host} {address}:{WRONG_PORT}"))?.ok()?;
    let MemberInfo { role, id, .. } = member_info(c, host)?;
    ensure!(
        output.contains(&format!("{host} is a member with id {id}")) && role == "learner",
        "{role}, {id}: {output}"
    );
    ensure!(output.contains("`joined: true`"), "the output does not say how to start the host: {output}");

    issue(c, host)?;
    c.host("start", host)?;

    // The leader first probes the new address, so the update is rejected until the host has started.
    c.wait("the master responds at its real address", WAIT_TIMEOUT, || {
        ensure!(member_info(c, host)?.role == "learner", "the master is a voter although it was unreachable");
        c.raftsman(&format!("members update {host} --address {address}"))?.ok().map(|_| true)
    })?;
    c.wait("the master is a voter", WAIT_TIMEOUT, || Ok(member_info(c, host)?.role == "voter"))?;

    let current_address = member_info(c, host)?.address;
    ensure!(current_address == format!("{address}:6444"), "unexpected address {current_address}");
    c.wait_for_masters(&[host])
}

struct MemberInfo {
    address: String,
    role: String,
    id: u64,
}

fn member_info(c: &Cluster, host: &str) -> Result<MemberInfo> {
    let members = members(c)?;
    let row = members.iter().find(|row| row["name"] == host).with_context(|| format!("{host} is not a member"))?;
    let text = |field: &str| row[field].as_str().unwrap_or_default().to_owned();

    Ok(MemberInfo { address: text("address"), role: text("role"), id: row["id"].as_u64().context("no id")? })
}

fn members(c: &Cluster) -> Result<Vec<Value>> {
    let output: Value = serde_json::from_str(&c.raftsman("members list -o json")?.ok()?)?;
    output["members"].as_array().cloned().context("no members")
}

/// Runs `raftsman pki issue` for a member, from a cluster file that lists all members, and installs the resulting
/// files.
fn issue(c: &Cluster, host: &str) -> Result<()> {
    let dir = c.dir().join(host);
    let work = tempfile::tempdir()?;

    let first: Value = serde_yaml::from_str(&std::fs::read_to_string(c.dir().join("m1/config.yaml"))?)?;
    let entry = |row: &Value| {
        let address = row["address"].as_str().and_then(|text| Some(text.rsplit_once(':')?.0));
        json!({"name": row["name"], "id": row["id"], "address": address, "roles": ["master"]})
    };
    let file = json!({
        "cluster": first["cluster"], "vip": first["vip"], "network": first["network"],
        "dataDir": dir, "configDir": dir, "hosts": members(c)?.iter().map(entry).collect::<Vec<_>>(),
    });

    let ca = work.path().join("ca");
    std::fs::create_dir(&ca)?;
    for name in ["ca.crt", "ca.key", "sa.key"] {
        std::fs::copy(c.dir().join("pki").join(name), ca.join(name)).context(name)?;
    }
    std::fs::write(ca.join("cluster-id"), first["clusterId"].as_str().context("no clusterId")?)?;

    let path = work.path().join("cluster.yaml");
    std::fs::write(&path, serde_yaml::to_string(&file)?)?;
    c.raftsman(&format!("pki issue -f {} -o {} {host}", path.display(), work.path().display()))?.ok()?;

    let issued = work.path().join("hosts").join(host);
    copy_all(&issued.join("pki"), &dir.join("pki"))?;
    let config = std::fs::read_to_string(issued.join("config.yaml"))?;
    std::fs::write(dir.join("config.yaml"), config + "joined: true\n").context("write the host's configuration")
}

fn copy_all(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        std::fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
