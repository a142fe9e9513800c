//! Follows the tutorial with its own files and commands, which must work unchanged on every kind of network.

use super::tutorial_page::TutorialPage;
use crate::cluster::Cluster;
use crate::environment::busybox_archive;
use crate::lab::ssh::{M1, MACHINES, Network, SshLab, ensure_contains};
use anyhow::{Context, Result, bail, ensure};
use std::time::Duration;

const ADDRESS_TIMEOUT: Duration = Duration::from_secs(30);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

const INGRESS: &str = "ingress/hello";
const ALL_ADDRESSES: &str = "192.0.2.11 192.0.2.12 192.0.2.13";

/// The reader keeps one terminal open, so each block starts with the variables and functions of the earlier ones. The
/// lab's own `KUBECONFIG` would hide a mistake in the page's.
const RESTORE_SESSION: &str = "unset KUBECONFIG; . ./session";
const SAVE_SESSION: &str = "{ declare -f; declare -p KUBECONFIG addresses 2>/dev/null || true; } >session";

pub fn follow(c: &Cluster, network: Network) -> Result<()> {
    let page = TutorialPage::read()?;

    SshLab::on_network(c, network)?.run_test(|lab| {
        prepare_workstation(lab, &page).context("preparation")?;
        deploy(lab, &page, network).context("deployment")?;
        run_application(lab, &page).context("application")?;
        switch_off_machine(lab).context("with m1 off")?;
        switch_on_machine(lab).context("with m1 on again")?;

        if network == Network::Routed {
            close_ports(lab).context("closed ports")?;
        }
        Ok(())
    })
}

/// Runs commands as the reader would in their terminal.
fn type_in(lab: &SshLab, commands: &str) -> Result<String> {
    lab.run(&format!("{RESTORE_SESSION}\n{commands}\n{SAVE_SESSION}"))?.ok().with_context(|| commands.to_owned())
}

fn prepare_workstation(lab: &SshLab, page: &TutorialPage) -> Result<()> {
    lab.write("hosts", &MACHINES.map(|number| format!("192.0.2.{number} api.example.com\n")).concat())?;
    lab.shell("mount --bind hosts /etc/hosts")?;

    lab.write("session", "")?;
    lab.write("cluster.yaml", page.cluster_file)?;
    lab.write("hello.yaml", page.application_file)?;

    type_in(lab, page.check_logins).map(drop)
}

fn deploy(lab: &SshLab, page: &TutorialPage, network: Network) -> Result<()> {
    let output = type_in(lab, page.deploy)?;

    let choice: &[&str] = match network {
        Network::Layer2 => &["backend host-gw"],
        Network::Routed => &["backend vxlan"],
        Network::SmallMtu => &["backend vxlan", "path MTU 1400"],
        Network::TwoSites => &["timing.raft wan"],
        Network::Provider => bail!("the tutorial does not use public addresses"),
    };
    let is_reported = output.lines().any(|line| choice.iter().all(|text| line.contains(text)));
    ensure!(is_reported, "expected a line with {choice:?} in: {output}");

    if network != Network::TwoSites {
        ensure_contains(&lab.on(M1, "cat /etc/raftsman/config.yaml")?, &["raft: lan"])?;
    }
    ensure_contains(&lab.deploy("--dry-run")?, &["matches the file"])?;

    type_in(lab, &format!("raftsman image load '{}' --tag busybox:1.37", busybox_archive()?.display()))?;
    type_in(lab, page.check_network).map(drop)
}

fn run_application(lab: &SshLab, page: &TutorialPage) -> Result<()> {
    type_in(lab, page.install_gateway)?;
    type_in(lab, page.run_application)?;

    lab.wait_for_addresses(INGRESS, ALL_ADDRESSES, ADDRESS_TIMEOUT)?;
    ensure_responds(lab)?;

    lab.kubectl("wait nodes --all --for=condition=PeersUnreachable=False --timeout=20s").map(drop)
}

fn ensure_responds(lab: &SshLab) -> Result<()> {
    ensure_contains(&type_in(lab, "hello")?, &["Hello from hello-"])
}

/// The machine is the one that kubectl and curl both try first.
fn switch_off_machine(lab: &mut SshLab) -> Result<()> {
    lab.power_off(M1)?;

    lab.wait_for_addresses(INGRESS, "192.0.2.12 192.0.2.13", RECOVERY_TIMEOUT)?;
    let survivors = "kubectl get pods -l app=hello -o wide | grep -c ' 1/1 .* Running .* m[23] '";
    lab.wait("both pods run on m2 and m3", RECOVERY_TIMEOUT, || lab.ensure_output(survivors, "2"))?;
    ensure_responds(lab)?;

    lab.run("raftsman status")?.expect_failure("no answer").context("raftsman status").map(drop)
}

fn switch_on_machine(lab: &mut SshLab) -> Result<()> {
    lab.power_on(M1)?;
    lab.on(M1, "systemctl is-enabled raftsman && systemctl daemon-reload && systemctl restart raftsman")?;

    lab.wait_for_success("raftsman status", RECOVERY_TIMEOUT)?;
    lab.wait_for_addresses(INGRESS, ALL_ADDRESSES, RECOVERY_TIMEOUT)?;

    let pods = "kubectl get pods -l app=hello -o name | wc -l";
    lab.wait("the old pod is removed", RECOVERY_TIMEOUT, || lab.ensure_output(pods, "2"))?;
    ensure_responds(lab)
}

fn close_ports(lab: &SshLab) -> Result<()> {
    lab.shell("nft 'add rule ip router transit udp dport 8472 drop'")?;
    wait_for_advice(lab, "open UDP port 8472")?;

    lab.shell("nft 'add rule ip router transit oifname m3 tcp dport 6445 drop'")?;
    wait_for_advice(lab, "open TCP port 6445 on 192.0.2.13")
}

fn wait_for_advice(lab: &SshLab, advice: &str) -> Result<()> {
    lab.wait("raftsman status names the port", RECOVERY_TIMEOUT, || {
        ensure_contains(&lab.run("raftsman status 2>&1")?.stdout, &[advice])
    })
}
