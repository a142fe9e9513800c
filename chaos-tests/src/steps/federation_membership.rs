//! Joining, health, a member's limits on the hub, and leaving.

use super::federation::{Federation, TIMEOUT};
use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::process::Command;

const MANUAL: &str = include_str!("../../../docs/federation.md");

pub fn lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    Federation::run(c, |federation| {
        let [hub, second, third] = &federation.clusters;
        wait_for_peers(second, &[hub, third])?;
        let id = second.k("get clusterproperty cluster.clusterset.k8s.io -o jsonpath={.spec.value}")?;
        ensure!(id == second.name, "the ClusterProperty is {id:?}");
        ensure!(hub.raftsman("status")?.stdout.contains(&format!("Federation: {} is the hub", hub.name)));
        check_permissions(hub, second, third)?;

        third.host("kill", "m1")?;
        measurements.add("the hub notices a lost member", federation.wait_for_health(third, false)?);
        third.host("start", "m1")?;
        federation.wait_for_health(third, true)?;

        leave_and_join(federation)?;
        run_manual(hub)?;
        federation.wait_for_health(third, true)?;
        wait_for_peers(second, &[hub, third])?;
        wait_for_peers(third, &[hub, second])?;
        remove(hub, second, third)
    })
}

fn wait_for_peers(cluster: &Cluster, peers: &[&Cluster]) -> Result<()> {
    let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
    let line = format!("Other clusters: {}\n", names.join(", "));
    cluster.wait(&line, TIMEOUT, || Ok(cluster.raftsman("federation status")?.stdout.contains(&line))).map(drop)
}

fn check_permissions(hub: &Cluster, member: &Cluster, other: &Cluster) -> Result<()> {
    let [own, others] = [member, other].map(|cluster| format!("raftsman-member-{}", cluster.name));
    let user = format!("--as=system:serviceaccount:{own}:member");
    for (verb, resource, namespace, expected) in [
        ("list", "works", own.as_str(), "yes"),
        ("update", "works", own.as_str(), "no"),
        ("list", "works", others.as_str(), "no"),
        ("create", "clusterreports", others.as_str(), "no"),
        ("list", "peerreports", "raftsman-federation-shared", "yes"),
        ("update", "peerreports", "raftsman-federation-shared", "no"),
        ("update", "clusterprofiles", "raftsman-federation", "no"),
        ("get", "secrets", "raftsman-federation", "no"),
    ] {
        let output = hub.kubectl(&["auth", "can-i", verb, resource, "-n", namespace, user.as_str()])?;
        ensure!(output.stdout.starts_with(expected), "{verb} {resource} in {namespace}: {output:?}");
    }
    Ok(())
}

fn leave_and_join(federation: &Federation) -> Result<()> {
    let [hub, second, third] = &federation.clusters;
    let join = |cluster: &Cluster, token: &str| cluster.raftsman_with("federation join -", token);
    hub.raftsman(&format!("federation token {}", third.name))?.expect_failure("is taken")?;
    hub.raftsman("federation leave")?.expect_failure("still has members")?;
    second.raftsman("federation token other")?.expect_failure("is not the hub")?;

    third.raftsman("federation leave")?.ok()?;
    wait_for_peers(second, &[hub])?;
    ensure!(third.raftsman("federation status")?.stdout.contains("not in a federation"));

    let create_token = || hub.raftsman(&format!("federation token {} --zone zone-9", third.name))?.ok();
    let (replaced, token) = (create_token()?, create_token()?);
    join(third, "fed1.wrong")?.expect_failure("not a complete federation token")?;
    join(third, &replaced)?.expect_failure("the token is not valid")?;
    join(second, &token)?.expect_failure("already in a federation")?;
    join(third, &format!("\u{feff}{token}\r\n"))?.ok()?;
    join(third, &token)?.expect_failure("the token is not valid")?;
    federation.wait_for_health(third, true)?;
    wait_for_peers(second, &[hub, third])?;
    ensure!(hub.raftsman("federation status")?.stdout.contains("zone-9"));
    Ok(())
}

/// Runs the manual's marked commands, whose hub is named `demo`.
fn run_manual(hub: &Cluster) -> Result<()> {
    let (_, rest) = MANUAL.split_once("<!-- tried in a federation -->\n```sh\n").context("no marked commands")?;
    let (commands, _) = rest.split_once("```").context("unterminated block")?;
    let script = format!("raftsman() {{ timeout 120 \"$BINARY\" \"$@\"; }}\n{}", commands.replace("demo", &hub.name));
    let output = Command::new("bash").args(["-eo", "pipefail", "-c", &script]).env("BINARY", &hub.raftsman).output()?;
    CommandOutput::from_output(output).ok().map(drop)
}

fn remove(hub: &Cluster, second: &Cluster, third: &Cluster) -> Result<()> {
    hub.raftsman(&format!("federation remove {}", third.name))?.ok()?;
    third.wait("the removed member is told", TIMEOUT, || {
        Ok(third.raftsman("federation status")?.stdout.contains("if this cluster was removed"))
    })?;
    wait_for_peers(second, &[hub])?;
    // Losing the hub deletes nothing.
    wait_for_peers(third, &[hub, second])
}
