//! `raftsman upgrade`: stops each master's process in turn, so that its service manager starts the installed binary.

use crate::check::UpgradeGate;
use crate::masters::{ClusterChoice, MasterEndpoint, Restart, Roster, probe_masters, restart_all};
use crate::members::{MEMBERS_PATH, parse_members};
use anyhow::{Context, bail};
use clap::Args;
use http::{Method, Request, Uri};
use kube::client::Body;
use raftsman_client::connect::Cluster;
use raftsman_client::member::MemberRow;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time allowed for the service manager to start the new process.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// Restart all masters one at a time with the binary now installed on each. The leader goes last, and each restart
/// waits until all are healthy. Nothing is restarted if a voter is unreachable, or if `raftsman check --upgrade` has a
/// finding. Requires a service manager on the machines; for a local cluster, use `raftsman up --upgrade`.
#[derive(Debug, Args)]
pub struct Upgrade {
    #[command(flatten)]
    gate: UpgradeGate,
    #[command(flatten)]
    choice: ClusterChoice,
}

impl Upgrade {
    /// Runs the rolling restart.
    ///
    /// # Errors
    /// Fails if the upgrade check does, a master does not become ready again, or nothing would restart it.
    pub async fn run(&self) -> anyhow::Result<ExitCode> {
        let api = self.choice.open().await?;
        self.gate.check_master_restart(&api).await.context("nothing was changed")?;

        let members = parse_members(&api.read(MEMBERS_PATH).await?);

        // The kubeconfig may predate the newest masters.
        let mut direct_indexes = api.discover_masters().await?;
        if let Some(discovered) = direct_indexes.first().map(|index| api.masters().name(*index)) {
            let servers = tiebreaker_servers(&members, &discovered);
            direct_indexes.extend(servers.into_iter().filter_map(|server| api.masters().add(server)));
        }

        let Roster { masters, skipped_learners } =
            Roster::build(&members, &probe_masters(&api, 0..api.masters().count()).await, &direct_indexes)?;
        restart_all(&api, &masters, &ApiRestart(&api), |line| raftsman_client::outln!("{line}")).await?;

        for learner in skipped_learners {
            raftsman_client::outln!("{learner} is a learner and not ready: it was not restarted");
        }
        raftsman_client::outln!("all {} masters are restarted and ready", masters.len());
        Ok(ExitCode::SUCCESS)
    }
}

/// The API URLs of the tiebreakers, which discovery leaves out. They have the same port as the `discovered` URL.
fn tiebreaker_servers(members: &[MemberRow], discovered: &str) -> Vec<Uri> {
    let server = |member: &MemberRow| {
        let ip = member.address.parse::<SocketAddr>().ok()?.ip();
        let port = discovered.parse::<Uri>().ok()?.port_u16()?;
        format!("https://{}/", SocketAddr::new(ip, port)).parse().ok()
    };
    members.iter().filter(|member| member.tiebreaker).filter_map(server).collect()
}

struct ApiRestart<'a>(&'a Cluster);

impl ApiRestart<'_> {
    /// The master's process start time, if the expected member responds.
    async fn start_time(&self, master: &MasterEndpoint) -> Option<u64> {
        let (_, body) = self.0.masters().get_from(master.server_index, "/raftsman/v1/status").await.ok()?;
        let status: serde_json::Value = serde_json::from_slice(&body).ok()?;
        let same = master.member.is_none_or(|member| status["member"] == member);
        status["started"].as_u64().filter(|_| same)
    }
}

#[async_trait::async_trait]
impl Restart for ApiRestart<'_> {
    async fn restart(&self, master: &MasterEndpoint) -> anyhow::Result<()> {
        let name = &master.name;
        let before = self.start_time(master).await.with_context(|| format!("{name} does not report its start time"))?;

        let request = Request::builder().method(Method::POST).uri("/raftsman/v1/restart").body(Body::empty())?;
        match self.0.masters().send_to(master.server_index, request).await {
            Ok((202, _)) => {}
            Ok((code, body)) => {
                let status: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                bail!("{name}: {}", status["message"].as_str().unwrap_or(&format!("HTTP status {code}")));
            }
            Err(reason) => bail!("failed to request a restart of {name}: {reason}"),
        }

        let start = Instant::now();
        while self.start_time(master).await.is_none_or(|now| now == before) {
            if start.elapsed() > RESTART_TIMEOUT {
                bail!(
                    "{name} stopped and was not restarted within {} s: check its service on that machine",
                    RESTART_TIMEOUT.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiebreakers_are_addressed_at_the_discovered_port() {
        let row =
            |address: &str, tiebreaker| MemberRow { address: address.to_owned(), tiebreaker, ..MemberRow::default() };
        let members = [row("[fd00::1]:6444", false), row("[fd00::3]:6444", true)];
        assert_eq!(tiebreaker_servers(&members, "https://[fd00::1]:7443"), ["https://[fd00::3]:7443/"]);
    }
}
