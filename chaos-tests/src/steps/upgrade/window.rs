//! The upgrade window: a running cluster of release 0.1 is refused, and reaches the binary under test through 0.2.0.

use super::application::{Application, Container};
use super::early_defaults::EarlyDefaults;
use super::objects::{PODS, items, pods, read, submit, text, wait_for_ready_pods};
use super::release::Release;
use super::{FEATURE_LEVEL, TIMEOUT, hosts};
use crate::cluster::{Cluster, CommandOutput};
use crate::steps::{BUSYBOX, IDLE_COMMAND};
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;

const HOSTS: [&str; 4] = ["m1", "m2", "m3", "n1"];

const TOO_OLD_LEVEL: u64 = 3;
const PREVIOUS_LEVEL: u64 = 4;

const REFUSAL: &str = "upgrade every host to 0.2.0 first";
const INVALID_DEPLOYMENT: &str = "Deployment default/waived";
const CONTAINER_ID: &str = "/status/containerStatuses/0/containerID";
const OLD_POD: &str = "Pod default/db-0";

pub fn through_previous_release(c: &Cluster) -> Result<()> {
    let too_old = Release::of_format(c, TOO_OLD_LEVEL)?;
    let previous = Release::of_format(c, PREVIOUS_LEVEL)?;
    let new = Release::under_test(c)?;

    too_old.create_cluster("--nodes 1")?;
    hosts::wait_for_level(c, TOO_OLD_LEVEL)?;
    let application = Application::create(c, &["n1"], TOO_OLD_LEVEL)?;
    submit(c, "apply", &deployment("", ""))?;
    wait_for_ready_pods(c, "waived", 1)?;
    let workloads = EarlyDefaults::create(c, TOO_OLD_LEVEL)?;

    ensure_upgrade_stops(c, &new, &[REFUSAL]).context("on 0.1")?;
    ensure_new_master_is_refused(c, &too_old, &new)?;

    previous.up("--upgrade")?.ok().context("the upgrade to 0.2.0")?;
    hosts::wait_for_level(c, PREVIOUS_LEVEL)?;
    ensure_findings(c, &new, &[INVALID_DEPLOYMENT, OLD_POD]).context("on 0.2.0")?;

    apply_remedies(c, &application)?;
    let output = ensure_findings(c, &new, &[INVALID_DEPLOYMENT]).context("after the other remedies")?;
    ensure!(output.matches("FINDING").count() == 1, "findings outlast their remedies: {output}");

    let pods = workloads.pods()?;
    let containers = Container::of_pods(c, ["web-0".to_owned(), "db-0".to_owned()])?;

    submit(c, "apply", &deployment("Default", ""))?;
    c.k("rollout status deployment/waived --timeout=90s")?;
    c.wait("the check passes", TIMEOUT, || new.succeed("check --upgrade").map(|_| true))?;

    new.up("--upgrade")?.ok().context("the upgrade without findings")?;
    hosts::wait_for_level(c, FEATURE_LEVEL)?;
    HOSTS.into_iter().try_for_each(|host| hosts::wait_until_running(c, host, &new))?;

    workloads.ensure_no_rollout(&pods)?;
    ensure!(Container::of_pods(c, containers.keys().cloned())? == containers, "a container has restarted");
    application.ensure_objects_kept()?;
    application.ensure_data_kept("m1")
}

/// Upgrades despite an invalid Deployment. Its pod runs on, and it can be changed in other fields and deleted.
pub fn despite_findings(c: &Cluster) -> Result<()> {
    let new = Release::under_test(c)?;
    Release::of_format(c, PREVIOUS_LEVEL)?.create_cluster("--nodes 1")?;
    hosts::wait_for_level(c, PREVIOUS_LEVEL)?;

    let namespace = read(c, "/api/v1/namespaces/default")?;
    let uid = text(&namespace, "/metadata/uid")?;
    let owner = format!("{{ apiVersion: v1, kind: Namespace, name: default, uid: '{uid}', controller: true }}");
    submit(c, "create", &deployment("", &owner))?;
    c.k(r#"patch deployment waived --type=merge -p {"metadata":{"ownerReferences":null}}"#)?;
    wait_for_ready_pods(c, "waived", 1)?;

    let container = || anyhow::Ok(text(pods(c, "waived")?.first().context("no pod")?, CONTAINER_ID)?.to_owned());
    let before = container()?;
    ensure_findings(c, &new, &[INVALID_DEPLOYMENT])?;

    new.up("--upgrade --ignore-findings")?.ok().context("raftsman up --upgrade --ignore-findings")?;
    hosts::wait_for_level(c, FEATURE_LEVEL)?;

    c.k(r#"patch deployment waived --type=merge -p {"spec":{"minReadySeconds":1}}"#)?;
    c.k("rollout status deployment/waived --timeout=90s")?;
    c.k("exec deployment/waived -- true")?;
    ensure!(container()? == before, "the invalid Deployment's container has restarted");

    c.k("delete deployment waived --cascade=foreground --timeout=90s").map(drop)
}

/// Release 0.1 admits an empty `procMount`. 0.2.0 admits it only in an object that has a controller.
fn deployment(proc_mount: &str, owners: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{ name: waived, ownerReferences: [{owners}] }}
spec:
  selector: {{ matchLabels: {{ app: waived }} }}
  template:
    metadata: {{ labels: {{ app: waived }} }}
    spec:
      containers:
      - name: main
        image: {BUSYBOX}
        command: [sh, -c, '{IDLE_COMMAND}']
        securityContext: {{ procMount: '{proc_mount}' }}
"
    )
}

/// The process and the binary of each host.
fn processes(c: &Cluster) -> Result<Vec<(String, PathBuf)>> {
    HOSTS.into_iter().map(|host| Ok((hosts::pid(c, host)?, hosts::binary(c, host)?))).collect()
}

/// Checks that a command failed with all of `expected`, and returns its output.
fn ensure_failure(output: CommandOutput, expected: &[&str]) -> Result<String> {
    for text in expected {
        output.clone().expect_failure(text)?;
    }
    Ok(output.stdout + &output.stderr)
}

/// Both upgrade commands must fail with all of `expected`, before they restart a host.
fn ensure_upgrade_stops(c: &Cluster, new: &Release, expected: &[&str]) -> Result<()> {
    let before = (processes(c)?, hosts::level(c)?);

    ensure_failure(new.up("--upgrade")?, expected).context("raftsman up --upgrade")?;
    ensure_failure(new.run("upgrade")?, expected).context("raftsman upgrade")?;
    if expected.contains(&REFUSAL) {
        ensure_failure(new.up("--upgrade --ignore-findings")?, expected).context("--ignore-findings")?;
    }

    let after = (processes(c)?, hosts::level(c)?);
    ensure!(after == before, "the hosts or the level changed from {before:?} to {after:?}");
    Ok(())
}

/// The check must name all of `expected`, and stop the upgrade. Returns its output.
fn ensure_findings(c: &Cluster, new: &Release, expected: &[&str]) -> Result<String> {
    ensure_upgrade_stops(c, new, expected)?;
    ensure_failure(new.run("check --upgrade")?, expected).context("raftsman check --upgrade")
}

/// A master that is given the new binary by hand exits, and leaves its data to the old one.
fn ensure_new_master_is_refused(c: &Cluster, too_old: &Release, new: &Release) -> Result<()> {
    too_old.host("stop", "m3")?;
    let before = stored_files(c, "m3")?;

    new.serve_until_exit("m3")?.expect_failure(REFUSAL).context("a new master among those of 0.1")?;

    let after = stored_files(c, "m3")?;
    ensure!(after == before, "the refused master changed its files from\n{before}to\n{after}");

    too_old.host("start", "m3")?;
    c.wait_for_masters(&c.masters())
}

/// The checksums of the files in a host's directory.
fn stored_files(c: &Cluster, host: &str) -> Result<String> {
    let mut command = std::process::Command::new("sh");
    command.args(["-c", "find . -type f -exec cksum {} + | sort"]).current_dir(c.dir().join(host));
    CommandOutput::from_output(command.output()?).ok()
}

/// Follows the check's advice for all findings but the Deployment: replaces every pod, and switches the metrics' labels.
fn apply_remedies(c: &Cluster, application: &Application) -> Result<()> {
    // The check trusts only pods that are younger than this condition, which changes once after an agent's start.
    let status = r#".status.conditions[?(@.type=="PeersUnreachable")].status"#;
    c.wait("the node has tested its paths", TIMEOUT, || Ok(c.field("node n1", status)? == "False"))?;

    let old_pods = items(c, PODS)?;
    c.k("annotate namespace kube-system raftsman.io/request-metric-labels=kubernetes")?;
    c.k("delete pods --all --wait=false")?;

    c.wait("the old pods are gone", TIMEOUT, || {
        let is_old = |uid: &serde_json::Value| old_pods.iter().any(|pod| pod["metadata"]["uid"] == *uid);
        Ok(!items(c, PODS)?.iter().any(|pod| is_old(&pod["metadata"]["uid"])))
    })?;

    wait_for_ready_pods(c, "waived", 1)?;
    application.wait_until_ready("web")?;
    application.wait_until_ready("db")
}
