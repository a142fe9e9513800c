//! The check as the first step of an upgrade, for every command that can make one.

use super::hosts::Hosts;
use super::{gather, judge};
use anyhow::{bail, ensure};
use clap::Args;
use raftsman_client::connect::Cluster;
use raftsman_client::out;
use raftsman_client::output::format_error;

/// Stops an upgrade at a finding, unless the flag is given. No flag admits a cluster outside the upgrade window.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct UpgradeGate {
    /// Upgrade even if `raftsman check --upgrade` has findings
    #[arg(long)]
    ignore_findings: bool,
}

impl UpgradeGate {
    /// Runs the check and prints its report. The caller knows that `stopped_hosts` run nothing, whatever their Nodes
    /// still report.
    ///
    /// # Errors
    /// Fails if the upgrade must not go ahead.
    pub async fn check(self, cluster: &Cluster, stopped_hosts: &[String]) -> anyhow::Result<()> {
        match gather::hosts(cluster).await {
            Ok(hosts) => self.check_hosts(cluster, Hosts { stopped: stopped_hosts.to_vec(), ..hosts }).await,
            Err(error) => self.skip(&format_error(&error)),
        }
    }

    /// Like [`Self::check`], for a command that restarts only the masters and cannot see which binary they will start.
    /// Once they all run this release, their restart is no upgrade to it. Only the API shows the window here, so no flag
    /// excuses a failure to read the hosts.
    pub(crate) async fn check_master_restart(self, cluster: &Cluster) -> anyhow::Result<()> {
        let hosts = gather::hosts(cluster).await?;
        if hosts.has_earlier_master() {
            return self.check_hosts(cluster, hosts).await;
        }

        Ok(hosts.check_window()?)
    }

    /// For an upgrade that cannot be checked, for this `reason`.
    ///
    /// # Errors
    /// Fails unless findings are ignored.
    pub fn skip(self, reason: &str) -> anyhow::Result<()> {
        if !self.ignore_findings {
            bail!("the upgrade cannot be checked: {reason}; correct that, or pass --ignore-findings");
        }

        eprintln!("warning: upgrading without a check: {reason}; run `raftsman check --upgrade` afterwards");
        Ok(())
    }

    async fn check_hosts(self, cluster: &Cluster, hosts: Hosts) -> anyhow::Result<()> {
        hosts.check_window()?;

        let report = judge(cluster, hosts).await;
        out!("{report}");

        ensure!(
            report.findings() == 0 || self.ignore_findings,
            "the upgrade check has findings; apply their remedies, or pass --ignore-findings to upgrade anyway"
        );
        Ok(())
    }
}
