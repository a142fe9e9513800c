//! `raftsman chaos run` disrupts members of a federation, and the hub's dashboard shows it.

use super::browser::Browser;
use super::chaos_run::{PORT, manifest};
use super::federation::Federation;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

pub fn faults_and_dashboard(c: &Cluster, _: &mut Measurements) -> Result<()> {
    Federation::run(c, cut_and_lose_members)
}

fn cut_and_lose_members(federation: &Federation) -> Result<()> {
    let hub = federation.hub();
    hub.apply(&manifest())?;
    hub.k("-n kube-system create serviceaccount observer")?;
    hub.k("create clusterrolebinding observer --clusterrole=cluster-admin --serviceaccount=kube-system:observer")?;
    let browser = Browser::start(hub)?;
    browser.open(&format!("https://{}:6443/", hub.address("m1")?))?;
    browser.type_text("#token", hub.k("-n kube-system create token observer")?.trim())?;
    browser.click("button.main")?;
    browser.click("nav a[href='#/federation']")?;
    browser.wait_for_text("h1", "is the hub")?;

    let before = pids(federation)?;
    disrupt(federation, &browser, "--fault cluster-cut")?;
    ensure!(pids(federation)? == before, "cluster-cut restarted a host");
    disrupt(federation, &browser, &format!("--fault cluster-loss --member {}", federation.clusters[2].name))?;
    let new: Vec<bool> = before.iter().zip(pids(federation)?).map(|(before, now)| *before != now).collect();
    ensure!(new == [false, false, false, false, true, true], "expected only the third cluster to restart: {new:?}");

    let errors = browser.console_errors()?;
    ensure!(errors.is_empty(), "browser console errors: {errors:?}");
    Ok(())
}

/// The master's and the node's process of each cluster.
fn pids(federation: &Federation) -> Result<Vec<String>> {
    let files = federation.clusters.iter().flat_map(|c| ["m1", "n1"].map(|host| c.dir().join(host).join("pid")));
    files.map(|file| Ok(std::fs::read_to_string(file)?)).collect()
}

/// Keeps one fault active until the dashboard shows it. Then interrupts the run, which must revert the fault.
fn disrupt(federation: &Federation, browser: &Browser, flags: &str) -> Result<()> {
    let hub = federation.hub();
    let report = tempfile::NamedTempFile::new()?;
    let url = format!("http://{}:{PORT}/", hub.address("n1")?);

    let mut command = hub.raftsman_command(&format!("chaos run --probe {url} --for 10m --lasting 9m {flags}"));
    let mut child = command.arg("--report").arg(report.path()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no stdout")?).lines().map_while(std::io::Result::ok);

    let fault = lines.find(|line| line.contains(": cluster ")).unwrap_or_default();
    let is_target = |(_, cluster): &(usize, &Cluster)| fault.contains(&format!(": cluster {} ", cluster.name));
    let target = federation.clusters.iter().enumerate().skip(1).find(is_target);
    let shown =
        target.with_context(|| format!("the run disrupted no other member: {fault:?}")).and_then(|(index, _)| {
            let card = format!(".clusters li:nth-child({})", index + 1);
            browser.wait_for_text(&card, "Unhealthy")?;
            Ok(card)
        });

    kill(Pid::from_raw(child.id().try_into()?), Signal::SIGINT)?;
    let output = lines.collect::<Vec<_>>().join("\n");
    child.wait()?;

    browser.wait_for_text(&shown?, "Healthy")?;
    ensure!(output.contains("holds   all hosts are ready"), "the run did not revert its fault: {output}");
    Ok(())
}
