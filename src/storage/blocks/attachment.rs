//! The volume's only writer.

use crate::device::{self, BLOCK_SIZE, BlockDevice, IoError, MAX_IO_BYTES};
use crate::error::Error;
use crate::group::{Holder, Operation, Outcome};
use crate::host::MAX_NAME_BYTES;
use crate::image::Extent;
use crate::replica::{Core, Replica};
use crate::types::{Command, Lineage, LogId, Vote};
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_raft::rt::{self, Instant};
use std::future::Future;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A discard is committed in entries of this many blocks, so that none takes long to apply.
const DISCARD_BLOCKS: u64 = 1 << 14;

/// A cached read of up to this many blocks is quicker than a switch to another thread.
const INLINE_READ_BLOCKS: u64 = 32;

/// Reads that wait for the disk at a time. Each takes a thread, of which the node's other volumes need some too.
const MAX_BLOCKING_READS: usize = 16;

/// An order to attach. Repeating it, as after a restart, resumes the same attachment unless that has been revoked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub lineage: Lineage,
    /// One more than [`crate::Status::epoch`]. So a delayed or replayed order cannot bring an old holder back.
    pub epoch: u64,
    /// The user, such as a pod's UID.
    pub holder: String,
    /// The holder is certain to be frozen this long after the start of its last successful renewal, on any node's clock.
    pub grace: Duration,
}

/// Dropping it ends the renewals of its lease, but leaves the volume attached, so that a successor can resume.
pub struct Attachment {
    core: Arc<Core>,
    epoch: u64,
    /// The vote under which this copy has applied an entry of its own, and found the attachment unrevoked.
    confirmed: Mutex<Vote>,
    confirming: tokio::sync::Mutex<()>,
    /// One permit per block in flight.
    budget: Semaphore,
    readers: Semaphore,
    /// The last write that was answered, which the image may not have yet.
    answered: Mutex<Option<LogId>>,
    /// Held by the one waiting write that prods the group for all.
    prodding: tokio::sync::Mutex<()>,
}

impl Replica {
    /// Attaches the volume here, and moves the leadership to this copy. Its time does not depend on the volume's size.
    /// The holder has no lease until [`crate::Host::renew_leases`] reports one.
    pub async fn attach(&self, claim: &Claim) -> Result<Attachment, Error> {
        let core = &self.core;
        let id = core.peers.id;
        if claim.lineage != id.lineage {
            return Err(Error::Refused(format!("this copy has lineage {}, not {}", id.lineage, claim.lineage)));
        }
        if claim.holder.len() > MAX_NAME_BYTES {
            return Err(Error::Refused(format!("a holder's name may have at most {MAX_NAME_BYTES} bytes")));
        }

        let epoch = claim.epoch;
        let holder = Holder { name: claim.holder.clone(), member: id.member, grace: claim.grace, revoked: false };
        // Ask first, so that a claim that must fail does not take the leadership from the holder.
        check_claim(epoch, &holder, core.commit(Operation::Barrier).await?)?;

        let attach = Operation::Attach { epoch, holder: holder.clone() };
        let (vote, outcome) = core.retry(|round| core.try_lead(&attach, Some(epoch), round)).await?;
        check_claim(epoch, &holder, outcome)?;

        core.machine.update_view(|view| {
            if view.ended_epoch >= epoch {
                Err(Error::Revoked(epoch))
            } else if view.mount.is_some() {
                Err(Error::Busy("this attachment is in use"))
            } else if !view.is_settled() {
                Err(Error::NoQuorum)
            } else {
                view.mount = Some(epoch);
                Ok(())
            }
        })?;

        let blocks = core.machine.log_budget.in_flight_bytes() / BLOCK_SIZE;
        Ok(Attachment {
            core: core.clone(),
            epoch,
            confirmed: Mutex::new(vote),
            confirming: tokio::sync::Mutex::new(()),
            budget: Semaphore::new(blocks as usize),
            readers: Semaphore::new(MAX_BLOCKING_READS),
            answered: Mutex::new(None),
            prodding: tokio::sync::Mutex::new(()),
        })
    }
}

/// Whether the claim is the current attachment, or can become the next.
fn check_claim(epoch: u64, claimant: &Holder, state: Outcome) -> Result<(), Error> {
    match state.holder {
        _ if epoch < state.epoch => Err(Error::Revoked(epoch)),
        None if epoch == state.epoch => Err(Error::Revoked(epoch)),
        None if epoch == state.epoch + 1 => Ok(()),
        None => Err(Error::WrongEpoch { requested: epoch, current: state.epoch }),
        Some(holder) if epoch == state.epoch && holder.revoked => Err(Error::Revoked(epoch)),
        Some(holder) if epoch == state.epoch && holder == *claimant => Ok(()),
        Some(holder) => Err(Error::Held(holder)),
    }
}

impl Attachment {
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Frees the volume without waiting for the lease. The holder must have stopped for good, and unmounted.
    /// After an error, [`Replica::revoke`] frees it.
    pub async fn detach(self) -> Result<(), Error> {
        let (core, epoch) = (self.core.clone(), self.epoch);
        drop(self);

        core.commit(Operation::Release { epoch }).await.map(drop)
    }

    /// Waits until all I/O fails, and returns the error with which it does.
    pub async fn ended(&self) -> IoError {
        let machine = &self.core.machine;
        tokio::select! {
            biased;
            () = machine.wait_for(|view| view.mount != Some(self.epoch)) => IoError::Fenced,
            _ = machine.stopped() => IoError::Stopped,
        }
    }

    fn check(&self) -> Result<(), IoError> {
        if self.core.machine.view().mount != Some(self.epoch) {
            return Err(IoError::Fenced);
        }

        self.core.machine.check_running().map_err(|_| IoError::Stopped)
    }

    /// Waits for as long as the attachment lasts, and prods the group meanwhile. `None` if the vote has changed.
    async fn wait_as_leader<T>(&self, vote: Vote, future: impl Future<Output = T>) -> Result<Option<T>, IoError> {
        let mut future = pin!(future);
        let mut prodding = None;
        loop {
            if let Ok(output) = rt::timeout(self.core.options().retry_delay() * 4, &mut future).await {
                return Ok(Some(output));
            }

            self.check()?;
            if self.core.log.vote() != Some(vote) {
                return Ok(None);
            }

            prodding = prodding.or_else(|| self.prodding.try_lock().ok());
            if prodding.is_some() {
                self.core.prod().await;
            }
        }
    }

    /// Returns once this copy leads, as far as it knows. It then has every write of the attachment, even those whose
    /// outcome was unknown, and no other copy's log can bring one back later.
    async fn confirm(&self) -> Result<Vote, IoError> {
        let current = || Some(*self.confirmed.lock()).filter(|vote| self.core.log.vote() == Some(*vote));
        self.check()?;
        if let Some(vote) = current() {
            return Ok(vote);
        }

        let _confirming = self.confirming.lock().await;
        let mut round = 0;
        loop {
            self.check()?;
            if let Some(vote) = current() {
                return Ok(vote);
            }

            match self.core.try_lead(&Operation::Barrier, Some(self.epoch), round).await {
                Ok(Some((vote, _))) => *self.confirmed.lock() = vote,
                Ok(None) => self.core.pause(round).await,
                Err(Error::Revoked(_)) => return Err(IoError::Fenced),
                Err(_) => return Err(IoError::Stopped),
            }
            round += 1;
        }
    }

    async fn commit(&self, command: Command) -> Result<(), IoError> {
        loop {
            let vote = self.confirm().await?;
            let write = async {
                self.core.wait_for_log_space().await;
                self.core.raft.client_write(command.clone()).await
            };

            match self.wait_as_leader(vote, write).await? {
                Some(Ok(response)) if response.data.accepted => {
                    let mut answered = self.answered.lock();
                    *answered = (*answered).max(Some(response.data.log_id));
                    return Ok(());
                }
                Some(Ok(_)) => return Err(IoError::Fenced),
                Some(Err(error)) if error.fatal().is_some() => return Err(IoError::Stopped),
                Some(Err(_)) => self.core.pause(0).await,
                None => {}
            }
        }
    }

    async fn with_budget<T>(
        &self,
        blocks: &Range<u64>,
        io: impl Future<Output = Result<T, IoError>>,
    ) -> Result<T, IoError> {
        let _permit =
            self.budget.acquire_many((blocks.end - blocks.start) as u32).await.map_err(|_| IoError::Stopped)?;
        io.await
    }

    async fn wait_for_answered_writes(&self) -> Result<(), IoError> {
        let answered = *self.answered.lock();
        tokio::select! {
            biased;
            () = self.core.machine.wait_for(|view| view.group.applied >= answered) => Ok(()),
            error = self.ended() => Err(error),
        }
    }

    async fn read_image(&self, blocks: Range<u64>) -> Result<Option<Extent>, IoError> {
        let machine = &self.core.machine;
        let epoch = self.epoch;
        if blocks.end - blocks.start <= INLINE_READ_BLOCKS
            && let Some(extent) = machine.try_read_mounted(epoch, blocks.clone())
        {
            return Ok(Some(extent));
        }

        let _reader = self.readers.acquire().await.map_err(|_| IoError::Stopped)?;
        machine.run(move |machine| machine.read_mounted(epoch, blocks)).await.map_err(|_| IoError::Stopped)
    }

    async fn read_blocks(&self, blocks: Range<u64>) -> Result<Bytes, IoError> {
        let mut round = 0;
        loop {
            self.confirm().await?;
            self.wait_for_answered_writes().await?;

            // Without blocks, the vote has changed or the attachment has ended, which the next confirmation finds out.
            let Some(extent) = self.read_image(blocks.clone()).await? else { continue };
            match extent.into_data() {
                Ok(data) => return Ok(data),
                Err(damaged) => self.core.repair_for_read(&damaged, round).await?,
            }
            round += 1;
        }
    }
}

#[async_trait::async_trait]
impl BlockDevice for Attachment {
    fn size(&self) -> u64 {
        self.core.size()
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, IoError> {
        let blocks = device::blocks(offset, length as u64, MAX_IO_BYTES as u64, self.size())?;
        let data = self.with_budget(&blocks, self.read_blocks(blocks.clone())).await?;

        let mut counters = self.core.machine.counters.lock();
        counters.reads += 1;
        counters.read_bytes += data.len() as u64;
        Ok(data)
    }

    async fn write(&self, offset: u64, data: Bytes) -> Result<(), IoError> {
        let blocks = device::blocks(offset, data.len() as u64, MAX_IO_BYTES as u64, self.size())?;
        if blocks.is_empty() {
            return self.check();
        }

        let started = Instant::now();
        let operation = Operation::Write { epoch: self.epoch, blocks: blocks.clone() };
        let write = async { self.commit(operation.encode(&data).map_err(|_| IoError::Stopped)?).await };
        self.with_budget(&blocks, write).await?;

        let mut counters = self.core.machine.counters.lock();
        counters.writes += 1;
        counters.written_bytes += data.len() as u64;
        counters.write_time += started.elapsed();
        Ok(())
    }

    async fn flush(&self) -> Result<(), IoError> {
        self.confirm().await.map(drop)
    }

    async fn discard(&self, offset: u64, length: u64) -> Result<(), IoError> {
        for blocks in device::pieces(device::blocks(offset, length, u64::MAX, self.size())?, DISCARD_BLOCKS) {
            let command = Operation::Discard { epoch: self.epoch, blocks }.encode(&[]);
            self.with_budget(&(0..1), self.commit(command.map_err(|_| IoError::Stopped)?)).await?;
        }

        Ok(())
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.core.machine.update_view(|view| view.mount.take_if(|mount| *mount == self.epoch));
    }
}
