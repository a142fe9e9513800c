//! Forced recovery: rebuilds a cluster from one surviving member after permanent quorum loss.
//!
//! Every entry in the member's log is applied, committed or not, because it includes the writes that the lost members
//! acknowledged with its help. The member becomes the only voter; the others become learners, and are promoted again
//! once they return with empty disks and catch up. A new epoch and lineage keep the lost members' data from mixing with
//! the new history.

use super::epoch::EpochStart;
use super::error::RecoveryError;
use super::offline::Offline;
use crate::config::StoreConfig;
use crate::disk::{AppliedEntry, Loaded, Progress};
use crate::environment::Environment;
use crate::files::DirectoryLock;
use crate::lineage;
use crate::member::voter_record_ops;
use crate::peers::{PeerError, PeerIdentity};
use crate::raft::types::{LogId, Member, Membership, term_of};
use crate::raft::{Published, StateMachine};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::storage::RaftLogStorage;
use raftsman_state::store::StoreError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for probing whether another member is alive.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The effect that a recovery would have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The surviving member.
    pub member: u64,
    /// Its host name.
    pub name: String,
    /// The last index in its log.
    pub last_log: u64,
    /// That entry's term.
    pub last_term: u64,
    /// The last index that it knows to be committed. Later entries may never have been acknowledged, but are kept.
    pub committed: u64,
    /// The revision at the end of its log.
    pub revision: u64,
    /// The first revision of the new epoch.
    pub next_revision: u64,
    /// The number of the new epoch.
    pub next_epoch: u64,
    /// The other voters, which lose their vote.
    pub lost_voters: Vec<LostVoter>,
    /// The names of those that are reachable now.
    pub reachable: Vec<String>,
}

/// A voter that a recovery turns into a learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostVoter {
    pub id: u64,
    pub name: String,
    pub address: String,
}

/// A planned recovery that has not been executed yet.
pub struct Recovery {
    offline: Offline,
    plan: RecoveryPlan,
    machine: StateMachine,
    /// Log entries that the state on disk does not include yet.
    entries: Vec<AppliedEntry>,
    last: LogId,
    nodes: BTreeMap<u64, Member>,
}

/// The state after every entry of the log.
struct ReplayedLog {
    machine: StateMachine,
    /// The entries that the state on disk does not include.
    entries: Vec<AppliedEntry>,
    last: LogId,
}

impl Recovery {
    /// Opens the data directory of a stopped member and plans the recovery without changing anything.
    ///
    /// # Errors
    ///
    /// The directory is in use, empty or corrupt, or enough voters are reachable that no recovery is needed.
    pub async fn plan(config: &StoreConfig) -> Result<Self, StoreError> {
        if !config.data_dir.exists() {
            return Err(RecoveryError::Empty { directory: config.data_dir.clone() }.into());
        }
        let lock = DirectoryLock::acquire(&config.data_dir).map_err(StoreError::storage)?;
        Self::plan_in(config, Environment::real(config)?, Some(lock)).await
    }

    /// Like [`Self::plan`], in the given environment.
    pub(crate) fn plan_in(
        config: &StoreConfig,
        environment: Environment,
        lock: Option<DirectoryLock>,
    ) -> BoxFuture<'_, Result<Self, StoreError>> {
        Self::plan_inner(config, environment, lock).boxed()
    }

    async fn plan_inner(
        config: &StoreConfig,
        environment: Environment,
        lock: Option<DirectoryLock>,
    ) -> Result<Self, StoreError> {
        let (mut offline, loaded) = Offline::open_in(config, environment, lock).await?;
        let applied = loaded.progress.applied.map_or(0, |id| id.index());

        let ReplayedLog { machine, entries, last } = match Self::replay_log(config, &mut offline, loaded).await {
            Ok(replayed) => replayed,
            Err(error) => {
                offline.close().await?;
                return Err(error);
            }
        };

        let nodes = machine.membership().nodes().map(|(id, member)| (*id, member.clone())).collect();
        let committed = offline.log.read_committed().await.map_err(StoreError::storage)?;
        let revision = machine.state().revision();
        let start = EpochStart::now(revision, machine.state().epoch());

        let plan = RecoveryPlan {
            member: config.member,
            name: config.members.iter().find(|m| m.id == config.member).map(|m| m.name.clone()).unwrap_or_default(),
            last_log: last.index(),
            last_term: term_of(&last),
            committed: committed.map_or(0, |id| id.index()).max(applied),
            revision,
            next_revision: start.revision,
            next_epoch: start.epoch,
            ..RecoveryPlan::default()
        };

        let mut this = Self { offline, plan, machine, entries, last, nodes };
        match this.probe_peers(config).await {
            Ok(()) => Ok(this),
            Err(error) => {
                this.close().await?;
                Err(error)
            }
        }
    }

    async fn replay_log(
        config: &StoreConfig,
        offline: &mut Offline,
        loaded: Loaded,
    ) -> Result<ReplayedLog, StoreError> {
        let published = Arc::new(Published::new(&loaded));
        let mut next = loaded.progress.applied.map_or(0, |id| id.index() + 1);
        let mut last = loaded.progress.applied;
        let mut machine = StateMachine::new(loaded, published, offline.disk.clone(), std::sync::Arc::default());

        let mut entries = Vec::new();
        let reader = offline.log.reader();
        let end = offline.log.last_index().map_or(0, |index| index + 1);

        while next < end {
            let read = reader.read_batch(next, end).await.map_err(StoreError::storage)?;
            if read.is_empty() {
                return Err(RecoveryError::MissingEntry { index: next }.into());
            }

            for entry in read {
                last = Some(entry.log_id);
                next = entry.log_id.index() + 1;
                entries.push(machine.execute(entry).map_err(StoreError::storage)?);
            }
        }

        let last = last.ok_or_else(|| RecoveryError::Empty { directory: config.data_dir.clone() })?;
        Ok(ReplayedLog { machine, entries, last })
    }

    /// Fails if the reachable voters form a quorum, alone or with this member.
    async fn probe_peers(&mut self, config: &StoreConfig) -> Result<(), StoreError> {
        let voters: Vec<u64> = self.machine.membership().voter_ids().collect();
        let lineage = lineage::read(&*self.offline.tree).map_err(StoreError::storage)?;
        let transport = &*self.offline.transport;

        let others = voters.iter().filter(|id| **id != config.member);
        let probes = others.filter_map(|id| self.nodes.get(id).map(|node| (*id, node))).map(|(id, node)| async move {
            let probes = async { transport.peer(id, node)?.identity(config.member, PROBE_TIMEOUT).await };
            (id, node.clone(), probes.await)
        });
        let responses = futures::future::join_all(probes).await;

        let has_data = |identity: &PeerIdentity| identity.last_log.is_some() && identity.lineage == lineage;
        let mut probes = Vec::new();
        for (id, node, response) in responses {
            if let Err(PeerError::TooOld(_)) = response {
                return Err(RecoveryError::OldMasterRuns { master: node.name }.into());
            }
            probes.push((id, node, response.ok().filter(has_data)));
        }

        self.plan.lost_voters = probes
            .iter()
            .map(|(id, node, _)| LostVoter { id: *id, name: node.name.clone(), address: node.address.clone() })
            .collect();
        let responders = || probes.iter().filter_map(|(_, node, identity)| Some((&node.name, identity.as_ref()?)));
        self.plan.reachable = responders().map(|(name, _)| name.clone()).collect();

        // A replacement at a voter's address has no vote while the voters are unchanged. Otherwise this member is out
        // of date, and the cluster may be healthy.
        let own_voters = self.machine.membership().get_joint_config();
        let is_learner = |identity: &PeerIdentity| {
            identity.is_other_member
                && identity.members.as_ref().is_some_and(|members| members.get_joint_config() == own_voters)
        };
        let reachable: Vec<String> =
            responders().filter(|(_, identity)| !is_learner(identity)).map(|(name, _)| name.clone()).collect();

        let quorum = voters.len() / 2 + 1;
        // A learner adds nothing to a quorum, and must not split off from a single voter that still runs.
        let is_voter = voters.contains(&config.member);
        if !reachable.is_empty() && reachable.len() + usize::from(is_voter) >= quorum {
            return Err(RecoveryError::QuorumReachable { reachable, voters: voters.len(), quorum, is_voter }.into());
        }

        Ok(())
    }

    pub fn summary(&self) -> &RecoveryPlan {
        &self.plan
    }

    /// Abandons the recovery without changing anything.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub async fn close(self) -> Result<(), StoreError> {
        let Self { offline, machine, .. } = self;
        drop(machine);
        offline.close().await
    }

    /// Executes the recovery. If it is interrupted, running it again completes it.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn execute(self) -> BoxFuture<'static, Result<RecoveryPlan, StoreError>> {
        self.execute_inner().boxed()
    }

    async fn execute_inner(mut self) -> Result<RecoveryPlan, StoreError> {
        let result = self.write().await;
        let plan = self.plan.clone();
        let closed = self.close().await;
        result?;
        closed.map(|()| plan)
    }

    async fn write(&mut self) -> Result<(), StoreError> {
        // Write the new lineage first, so that no old member talks to this one even if a later step fails.
        lineage::write(&*self.offline.tree, lineage::generate()).map_err(StoreError::storage)?;

        let membership = self.sole_voter_membership()?;
        let lost_voters = self.plan.lost_voters.iter().filter_map(|voter| Some((voter.id, self.nodes.get(&voter.id)?)));
        let records = voter_record_ops(lost_voters).map_err(RecoveryError::MemberRecords)?;

        let revision = self.plan.next_revision;
        let epoch = self.plan.next_epoch;
        let epoch_entry = self.machine.begin_epoch(revision, epoch, records, membership);
        let mut entries = std::mem::take(&mut self.entries);
        entries.push(epoch_entry);

        let progress: Progress = self.machine.progress();
        self.offline.disk.enqueue(entries, progress).await.map_err(StoreError::storage)?;
        drop(self.offline.disk.snapshot().await.map_err(StoreError::storage)?);
        self.offline.log.purge_durably(self.last).await.map_err(StoreError::storage)
    }

    /// This member is the only voter; all others are learners.
    fn sole_voter_membership(&self) -> Result<Membership, StoreError> {
        let voters = vec![[self.plan.member].into()];
        let membership = openraft::Membership::new(voters, self.nodes.clone()).map_err(RecoveryError::Membership)?;
        Ok(Membership::new(Some(self.last), membership))
    }
}
