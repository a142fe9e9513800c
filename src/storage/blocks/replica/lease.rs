//! Granting and ending leases. The crate's documentation has the argument.

use super::{Core, Replica};
use crate::error::Error;
use crate::group::Operation;
use crate::protocol::{Grant, Request};
use crate::types::{Membership, is_quorum};
use futures::StreamExt;
use raftsman_raft::rt::{self, Instant};
use std::collections::BTreeMap;
use std::time::Duration;

impl Replica {
    /// Ends an attachment for good, or keeps the next one from ever beginning. Returns once its holder is frozen and
    /// the volume can be attached again: at once if the holder has been silent for its grace, and else when it has.
    pub async fn revoke(&self, epoch: u64) -> Result<(), Error> {
        let core = &self.core;
        let outcome = core.commit_and_apply(Operation::Revoke { epoch }).await?;
        if !outcome.accepted {
            return Err(Error::WrongEpoch { requested: epoch, current: outcome.epoch });
        }
        let Some(holder) = outcome.holder.filter(|_| outcome.epoch == epoch) else { return Ok(()) };

        let (membership, reconfigured_at) = {
            let view = core.machine.view();
            (view.group.membership.clone(), view.reconfigured_at)
        };
        let silence = core.retry(|_| core.try_end_leases(&membership, epoch)).await?;
        rt::sleep(holder.grace.saturating_sub(silence.min(reconfigured_at.elapsed()))).await;

        core.commit(Operation::Release { epoch }).await.map(drop)
    }

    pub(crate) fn mounted_epoch(&self) -> Option<u64> {
        self.core.machine.view().mount.filter(|_| self.is_running())
    }

    pub(crate) fn end_epoch(&self, epoch: u64) {
        self.core.machine.update_view(|view| view.end_epoch(epoch));
    }

    /// A copy that lags grants epochs that it does not know yet: it only has to keep its own promises.
    pub(crate) fn grant_lease(&self, epoch: u64) -> Grant {
        let mut last_grant = self.core.last_grant.lock();
        if epoch <= self.core.machine.view().ended_epoch {
            return Grant::Revoked;
        }
        if !self.is_running() {
            return Grant::Unavailable;
        }

        *last_grant = Instant::now();
        Grant::Granted
    }
}

impl Core {
    /// Promises never to renew this epoch's lease again, and returns the time since the last renewal.
    pub(super) async fn end_lease(&self, epoch: u64) -> Result<Duration, Error> {
        self.machine.update_view(|view| view.end_epoch(epoch));
        self.machine
            .run(move |machine| machine.update_meta(|meta| meta.ended_epoch = meta.ended_epoch.max(epoch)))
            .await?;

        Ok(self.last_grant.lock().elapsed())
    }

    /// Returns a time for which a whole quorum has renewed nothing.
    async fn try_end_leases(&self, membership: &Membership, epoch: u64) -> Result<Option<Duration>, Error> {
        let mut silences = BTreeMap::from([(self.peers.id.member, self.end_lease(epoch).await?)]);
        let mut responses = self.peers.ask_all(membership, self.options().timeout, || Request::EndLease { epoch });

        while !is_quorum(membership, |member| silences.contains_key(&member)) {
            let Some((member, response)) = responses.next().await else { return Ok(None) };
            silences.extend(response.map(|silence| (member, silence)));
        }

        Ok(silences.into_values().min())
    }
}
