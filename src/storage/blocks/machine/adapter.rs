//! openraft's `RaftStateMachine` on top of the [`Machine`].

use super::Machine;
use crate::group::Outcome;
use crate::types::{LogId, Membership, RaftSnapshot, SnapshotData, SnapshotMeta, TypeConfig};
use futures::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use raftsman_raft::log::LogReader;
use std::io;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct StateMachine {
    pub(crate) machine: Arc<Machine>,
    pub(crate) log: LogReader,
}

fn respond(responders: Vec<Option<ApplyResponder<TypeConfig>>>, outcomes: Vec<Outcome>) {
    for (responder, outcome) in responders.into_iter().zip(outcomes) {
        if let Some(responder) = responder {
            responder.send(outcome);
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let view = self.machine.view();
        Ok((view.group.applied, view.group.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, mut responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let Some(last) = entries.last().map(|entry| entry.log_id.index()) else { return Ok(()) };

        // openraft applies what a quorum has, even if this copy's own write is still under way.
        self.log.wait_until(|log| log.is_durable(last)).await?;

        // The log has made a write durable, so its caller need not wait for the image and two switches of thread.
        if responders.iter().any(Option::is_some)
            && let Some(outcomes) = self.machine.predict_writes(&entries)
        {
            respond(std::mem::take(&mut responders), outcomes);
        }

        let apply = move |machine: &Machine| entries.iter().map(|entry| machine.apply(entry)).collect();
        respond(responders, self.machine.run(apply).await.map_err(io::Error::other)?);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let installation = snapshot.ok_or_else(|| io::Error::other("a snapshot arrived without a transfer"))?;
        self.machine.run(move |machine| machine.install(*installation)).await.map_err(io::Error::other)
    }

    /// A leader takes this for what a follower must reach, so it names the oldest entry from which the log goes on. The
    /// newest checkpoint would be a moving target, which a transfer to a busy volume might never meet.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let view = self.machine.view();
        let meta =
            SnapshotMeta { last_log_id: view.purge_floor.or(view.checkpoint.last_log_id), ..view.checkpoint.clone() };

        Ok(meta.last_log_id.is_some().then_some(RaftSnapshot { meta, snapshot: None }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    /// Only tells Raft of the last checkpoint, up to which it may then purge.
    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        Ok(RaftSnapshot { meta: self.machine.view().checkpoint.clone(), snapshot: None })
    }
}
