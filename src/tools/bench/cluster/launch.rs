//! Starts, kills and polls the members of a cluster under test.

use super::process::{Process, Usage};
use super::{etcd, raftsman};
use crate::client::{Client, Status, connect};
use anyhow::Context;
use raftsman_config::ReadMode;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Number of members.
const SIZE: u64 = 3;

/// How long a cluster may take to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Time between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The system under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum System {
    /// The raftsman store.
    Raftsman,
    /// etcd, with the path of its binary.
    Etcd(PathBuf),
}

impl System {
    /// The name in reports.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Raftsman => "raftsman",
            Self::Etcd(_) => "etcd",
        }
    }
}

/// A member's command line, and its process while it runs.
pub(crate) struct Member {
    pub(crate) binary: PathBuf,
    pub(crate) args: Vec<String>,
    pub(crate) data: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) clients: SocketAddr,
    pub(crate) process: Option<Process>,
}

/// Bytes in a member's data directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskUsage(pub(crate) u64);

/// Three members on loopback, in a temporary directory.
pub(crate) struct Cluster {
    pub(crate) system: System,
    members: Vec<Member>,
    // Declared last, so that it is removed after the members have exited.
    _directory: TempDir,
}

impl Cluster {
    /// Starts all members in a new directory under `root` and waits until they serve.
    pub(crate) async fn start(system: System, root: &Path) -> anyhow::Result<Self> {
        Self::start_with_reads(system, root, ReadMode::default()).await
    }

    /// Like [`Self::start`]. `reads` applies only to raftsman.
    pub(crate) async fn start_with_reads(system: System, root: &Path, reads: ReadMode) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("raftsman-bench-")
            .tempdir_in(root)
            .with_context(|| format!("cannot create a directory in {}", root.display()))?;
        let members = match &system {
            System::Raftsman => raftsman::members(directory.path(), SIZE, reads)?,
            System::Etcd(binary) => etcd::members(binary, directory.path(), SIZE)?,
        };

        let mut cluster = Self { system, members, _directory: directory };
        for member in 0..cluster.members.len() {
            cluster.start_member(member)?;
        }
        cluster.wait_for_leader().await?;

        Ok(cluster)
    }

    pub(crate) fn size(&self) -> usize {
        self.members.len()
    }

    /// Starts a member's process on its existing data.
    pub(crate) fn start_member(&mut self, member: usize) -> anyhow::Result<()> {
        let member = &mut self.members[member];
        member.process = Some(Process::spawn(&member.binary, &member.args, &member.log)?);
        Ok(())
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, member: usize) {
        self.members[member].process = None;
    }

    /// Deletes the data of a stopped member.
    pub(crate) fn wipe(&mut self, member: usize) -> anyhow::Result<()> {
        Ok(std::fs::remove_dir_all(&self.members[member].data)?)
    }

    /// The size of a member's files.
    pub(crate) fn disk(&self, member: usize) -> DiskUsage {
        DiskUsage(directory_size(&self.members[member].data))
    }

    /// Opens a new connection to a member.
    pub(crate) async fn connect(&self, member: usize) -> anyhow::Result<Arc<dyn Client>> {
        connect(&self.system, self.members[member].clients).await
    }

    /// The total CPU usage of all running members so far.
    pub(crate) fn usage(&self) -> Usage {
        let running = self.members.iter().filter_map(|member| member.process.as_ref());
        running.map(Process::usage).fold(Usage::default(), Usage::plus)
    }

    /// A member's status, if it responds in time.
    pub(crate) async fn status(&self, member: usize) -> Option<Status> {
        let client = self.connect(member).await.ok()?;
        tokio::time::timeout(Duration::from_secs(1), client.status()).await.ok()?.ok()
    }

    /// Waits until all running members serve and agree on a leader. Returns the leader's index.
    pub(crate) async fn wait_for_leader(&mut self) -> anyhow::Result<usize> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        loop {
            let mut statuses = Vec::new();
            for index in 0..self.members.len() {
                if let Some(process) = &mut self.members[index].process {
                    process.check_running()?;
                    statuses.push((index, self.status(index).await));
                }
            }

            if let Some(leader) = agreed_leader(&statuses) {
                return Ok(leader);
            }

            let name = self.system.name();
            anyhow::ensure!(
                Instant::now() < deadline,
                "no leader of {name} within {STARTUP_TIMEOUT:?}: {}",
                describe(&statuses)
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The index of a follower.
    pub(crate) async fn follower(&mut self) -> anyhow::Result<usize> {
        let leader = self.wait_for_leader().await?;
        (0..self.size()).find(|index| *index != leader).context("a cluster of one has no follower")
    }

    /// Waits until a member serves linearizable reads.
    pub(crate) async fn wait_until_serving(&mut self, member: usize) -> anyhow::Result<()> {
        self.wait_until_serving_within(member, STARTUP_TIMEOUT).await
    }

    /// Like [`Self::wait_until_serving`], with a custom timeout.
    pub(crate) async fn wait_until_serving_within(&mut self, member: usize, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(process) = &mut self.members[member].process {
                process.check_running()?;
            }

            if let Ok(client) = self.connect(member).await
                && tokio::time::timeout(STARTUP_TIMEOUT, client.get("none"))
                    .await
                    .is_ok_and(|response| response.is_ok())
            {
                return Ok(());
            }

            anyhow::ensure!(Instant::now() < deadline, "member {member} does not serve within {timeout:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Formats the members' statuses for an error message.
fn describe(statuses: &[(usize, Option<Status>)]) -> String {
    let each = statuses.iter().map(|(index, status)| {
        let text = status.as_ref().map_or_else(|| "no response".into(), |status| format!("{status:?}"));
        format!("m{}: {text}", index + 1)
    });
    each.collect::<Vec<_>>().join("; ")
}

/// The leader, if all members serve, are in the same term, and exactly one leads.
fn agreed_leader(statuses: &[(usize, Option<Status>)]) -> Option<usize> {
    let all: Vec<(usize, &Status)> = statuses.iter().filter_map(|(index, s)| s.as_ref().map(|s| (*index, s))).collect();
    let (_, first) = all.first()?;
    let same = all.len() == statuses.len() && all.iter().all(|(_, s)| s.term == first.term && s.is_serving);
    let mut leading = all.iter().filter(|(_, s)| s.is_leader);
    let leader = leading.next().filter(|_| leading.next().is_none() && same);
    leader.map(|(index, _)| *index)
}

/// The addresses at which the members listen, by member.
pub(super) struct MemberPorts {
    pub(super) peer_ports: Vec<SocketAddr>,
    pub(super) client_ports: Vec<SocketAddr>,
}

/// Finds a peer port and a client port on loopback for each member, by binding all at once and releasing them.
pub(super) fn free_ports(members: u64) -> anyhow::Result<MemberPorts> {
    let held = (0..members * 2).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let mut peer_ports = held.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    let client_ports = peer_ports.split_off(held.len() / 2);

    Ok(MemberPorts { peer_ports, client_ports })
}

fn directory_size(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let data = entry.metadata().ok()?;
            Some(if data.is_dir() { directory_size(&entry.path()) } else { data.len() })
        })
        .sum()
}
