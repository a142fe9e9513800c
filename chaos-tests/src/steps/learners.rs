//! Raft learners: a non-voting master joins, serves requests, is promoted and demoted, rejoins as a new member, and is
//! removed.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::manual_join;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The host that is added and removed.
const NEW_MASTER: &str = "m4";

/// A learner joins, serves reads and forwards writes. It is then promoted, demoted, removed, added manually and removed
/// again. Invalid changes are rejected.
pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    c.raftsman("members promote m9")?.expect_failure("there is no master \"m9\"; there are m")?;
    c.raftsman("members promote 99")?.expect_failure("99")?;

    let start = Instant::now();
    c.raftsman(&format!("host add --learner --name {}", c.name))?.ok()?;
    measurements.add("a learner joined", start.elapsed());

    ensure!(role(c, NEW_MASTER)? == "learner", "the new master is a {}", role(c, NEW_MASTER)?);
    let listed = c.raftsman("members list")?.ok()?;
    let row = listed
        .lines()
        .find(|line| line.split_whitespace().nth(1) == Some(NEW_MASTER))
        .context("the new master is not listed")?;
    ensure!(row.contains("learner"), "the table shows the wrong role: {row}");

    c.wait_for_masters(&[NEW_MASTER])?;
    ensure_serves(c, "learns")?;
    c.raftsman(&format!("members transfer {NEW_MASTER}"))?.expect_failure("vote")?;
    check_quorum_guard(c)?;

    c.raftsman(&format!("members promote {NEW_MASTER}"))?.ok()?;
    ensure!(role(c, NEW_MASTER)? == "voter", "after promote it is a {}", role(c, NEW_MASTER)?);
    let again = c.raftsman(&format!("members promote {NEW_MASTER}"))?.ok()?;
    ensure!(again.contains("(no change)"), "promoted twice: {again}");
    ensure_serves(c, "votes")?;

    c.raftsman(&format!("members transfer {NEW_MASTER}"))?.ok()?;
    c.wait("the promoted master leads", TIMEOUT, || Ok(role(c, NEW_MASTER)? == "leader"))?;

    // A demoted leader transfers leadership first, and keeps serving.
    c.raftsman(&format!("members demote {NEW_MASTER}"))?.ok()?;
    ensure!(role(c, NEW_MASTER)? == "learner", "after demote it is a {}", role(c, NEW_MASTER)?);
    ensure_serves(c, "learns-again")?;

    manual_join::add_master(c, NEW_MASTER)?;
    ensure_serves(c, "made-by-hand")?;

    c.host("remove", NEW_MASTER)?;
    ensure!(role(c, NEW_MASTER).is_err(), "the removed master is still a member");
    c.raftsman(&format!("members demote {NEW_MASTER}"))?.expect_failure("there is no master").map(drop)
}

/// The role of a master according to `members list`.
fn role(c: &Cluster, name: &str) -> Result<String> {
    let output: Value = serde_json::from_str(&c.raftsman("members list -o json")?.ok()?)?;
    let row = output["members"].as_array().into_iter().flatten().find(|row| row["name"] == name);
    row.and_then(|row| row["role"].as_str()).map(str::to_owned).with_context(|| format!("{name} is not a member"))
}

/// Checks that writes through the new master are immediately readable on the others, and vice versa.
fn ensure_serves(c: &Cluster, object: &str) -> Result<()> {
    let kubectl = |master: &str, line: &str| {
        let args: Vec<&str> = line.split_whitespace().collect();
        c.kubectl_at(master, &args)?.ok().with_context(|| format!("kubectl {line} through {master}"))
    };
    kubectl(NEW_MASTER, &format!("create configmap {object} --from-literal=k=one"))?;
    for (writer, reader, value) in [(NEW_MASTER, "m1", "two"), ("m2", NEW_MASTER, "three")] {
        kubectl(writer, &format!("patch configmap {object} --type=merge -p {{\"data\":{{\"k\":\"{value}\"}}}}"))?;
        let read = kubectl(reader, &format!("get configmap {object} -ojsonpath={{.data.k}}"))?;
        ensure!(read == value, "{reader} returned {read:?} right after {writer} wrote {value:?}");
    }
    kubectl(NEW_MASTER, &format!("delete configmap {object}")).map(drop)
}

/// With one of three voters dead, the other two cannot be removed or demoted. The learner is not promoted, and still
/// serves.
fn check_quorum_guard(c: &Cluster) -> Result<()> {
    let leader = c.leader()?;
    // In reverse order, because the CLI contacts the first master first.
    let mut followers = c.masters().into_iter().rev().filter(|name| *name != leader);
    let (dead, other) = followers.next().zip(followers.next()).context("two followers")?;

    c.host("kill", dead)?;
    let result = (|| {
        c.wait("a change that would lose the quorum is rejected", TIMEOUT, || {
            let output =
                c.raftsman(&format!("members remove {other}"))?.expect_failure("would cost the cluster its quorum")?;
            ensure!(!output.contains("modified concurrently"), "the error has irrelevant advice: {output}");
            Ok(true)
        })?;

        c.raftsman(&format!("members demote {other}"))?.expect_failure("would cost the cluster its quorum")?;
        ensure!(role(c, other)? == "voter", "the change was rejected, but {other} is a {}", role(c, other)?);
        c.kubectl_at(NEW_MASTER, &["create", "configmap", "two-of-three"])?.ok()?;
        c.kubectl_at(NEW_MASTER, &["delete", "configmap", "two-of-three"])?.ok()
    })();

    c.host("start", dead)?;
    result?;
    c.wait_for_masters(&[dead])
}
