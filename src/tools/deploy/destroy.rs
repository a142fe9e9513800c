//! `raftsman deploy --destroy`: resets every host of the cluster file. It needs no quorum.

use crate::execute::{on_all, reset_script};
use crate::input::LocalState;
use crate::inventory::HostAccess;
use crate::plan::{self, Facts, LeavingHost};
use crate::problem::{Problem, ensure_none};
use crate::session::Session;
use anyhow::Context;
use raftsman_config::Role;

/// A host to erase.
pub struct Reset {
    pub name: String,
    binary: String,
    is_master: bool,
}

pub struct Destruction {
    pub resets: Vec<Reset>,
    /// The hosts that cannot be reset now.
    pub skipped: Vec<Problem>,
}

impl Destruction {
    /// Fails if any machine is configured as something else than the file says.
    pub async fn plan(session: &mut Session<'_>, local: &LocalState) -> anyhow::Result<Self> {
        let input = session.input;
        let hosts = input.file.hosts.iter().map(|host| (host.name.clone(), HostAccess::from(host)));

        let mut facts = Facts::new();
        let mut skipped = Vec::new();
        let mut problems = Vec::new();
        for (name, observed) in session.observe_hosts(hosts.collect()).await {
            match observed {
                (_, Some(error)) if error.is_host_down() => skipped.push(error.into_problem(&name)),
                (_, Some(error)) => problems.push(error.into_problem(&name)),
                (host, None) => facts.extend(host.map(|host| (name, host))),
            }
        }

        let id = local.cluster_id.clone().or_else(|| plan::cluster_id(input, local, &facts)).unwrap_or_default();
        let mut resets = Vec::new();
        for (name, host) in facts {
            let Some(config) = &host.config else { continue };
            let is_master = config.has_role(Role::Master);
            let identity = format!("is host {} of cluster {} ({})", config.name, config.cluster, config.cluster_id);

            match session.leaving_state(&name, (Some(host), None), &id).await {
                LeavingHost::Configured(Some(binary)) => resets.push(Reset { name, binary, is_master }),
                LeavingHost::Configured(None) => {
                    problems.push(Problem::new(
                        &name,
                        "has no binary that can reset it",
                        "Pass one that runs there with --binary.",
                    ));
                }
                _ => problems.push(Problem::new(&name, identity, "Check its address, and the directory of --out.")),
            }
        }

        ensure_none(problems)?;
        Ok(Self { resets, skipped })
    }

    /// Resets the masters last, so that the cluster's state survives a failure on a node.
    pub async fn execute(self, session: &Session<'_>) -> anyhow::Result<()> {
        let (masters, nodes): (Vec<&Reset>, Vec<&Reset>) = self.resets.iter().partition(|reset| reset.is_master);
        for group in [nodes, masters] {
            on_all(group.into_iter().map(|reset| reset.run(session))).await?;
        }

        ensure_none(self.skipped).context("some hosts were not reset; run the command again once they are reachable")
    }
}

impl Reset {
    async fn run(&self, session: &Session<'_>) -> anyhow::Result<()> {
        let script = reset_script(&session.input.file, &self.binary);
        session.remote(&self.name)?.run(&script).await.with_context(|| self.name.clone())?;
        session.progress.report(&self.name, "reset; any backups and local volumes remain on its disk");

        Ok(())
    }
}
