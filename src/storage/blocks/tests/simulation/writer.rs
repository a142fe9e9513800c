//! A pod: it attaches, reads, writes and renews its lease until it is fenced. Nothing else stops a deposed one.

use super::{Phase, Run};
use crate::world::{BLOCK, LEASE, VOLUME, blocks_of, writes_in};
use parking_lot::Mutex;
use raftsman_blocks::{Attachment, BLOCK_SIZE, BlockDevice, Claim, Error, Host, IoError, Renewal};
use raftsman_raft::sim;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

impl Run {
    /// Resumes the attachment after each restart of its node, until it is refused.
    pub(super) async fn run_pod(self: Arc<Self>, at: usize, claim: Claim) {
        while self.phase() < Phase::Ending && self.records.lock().copies.contains_key(&at) {
            let (run, claim) = (self.clone(), claim.clone());
            match self.world.on_host(at, |host| async move { run.mount(host, claim).await }).await {
                Ok(()) | Err(Error::Revoked(_)) => return,
                Err(_) => self.world.sleep(5..30).await,
            }
        }
    }

    async fn mount(&self, host: Host, claim: Claim) -> Result<(), Error> {
        let epoch = claim.epoch;
        let was_released = self.checker.lock().is_released(epoch);
        let device = host.replica(VOLUME).ok_or(Error::NotFound)?.attach(&claim).await?;
        assert!(!was_released, "attachment {epoch} came back after its revocation");
        self.note("attach", epoch);

        // Such a pod does not learn of its revocation by a refused write.
        let only_reads = self.world.percent(20);
        let busy = Mutex::default();
        let lanes = futures::future::try_join_all((0..3).map(|_| self.use_device(&device, &busy, only_reads)));
        let ended = tokio::select! {
            biased;
            ended = lanes => ended,
            never = self.renew(&host) => match never {},
        };

        if let Err(error) = ended {
            self.note("lost attachment", (epoch, &error));
            if error == IoError::Fenced {
                assert!(epoch <= self.records.lock().revoked, "attachment {epoch} was fenced, but never revoked");
                assert_eq!(device.flush().await, Err(IoError::Fenced), "a fenced attachment came back");
            }
            return Err(error.into());
        }
        if self.phase() < Phase::Ending {
            self.note("detach", epoch);
            self.checker.lock().gave_up(epoch);
            let _ = device.detach().await;
        }
        Ok(())
    }

    async fn renew(&self, host: &Host) -> Infallible {
        loop {
            let start = sim::elapsed();
            for lease in host.renew_leases(LEASE / 3).await.iter().filter(|lease| lease.renewal == Renewal::Renewed) {
                // The slowest clock.
                self.checker.lock().renewed(lease.epoch, start + LEASE * 100 / 99);
            }
            self.world.sleep(20..60).await;
        }
    }

    async fn use_device(
        &self,
        device: &Attachment,
        busy: &Mutex<BTreeSet<u64>>,
        only_reads: bool,
    ) -> Result<(), IoError> {
        let should_stop = || {
            let records = self.records.lock();
            records.phase == Phase::Ending || (records.detach && records.epoch == device.epoch())
        };

        while !should_stop() {
            let size = device.size() / BLOCK_SIZE;
            let first = self.world.range(0..size);
            let blocks = first..size.min(first + self.world.pick(&[1, 1, 1, 2, 3]));

            if busy.lock().range(blocks.clone()).next().is_none() {
                busy.lock().extend(blocks.clone());
                let choices = if only_reads && self.phase() == Phase::Faults { 1 } else { 10 };
                match self.world.range(0..choices) {
                    0..4 => self.read(device, blocks.clone()).await?,
                    4 => self.discard(device, blocks.clone()).await?,
                    // The caller gives up.
                    5 => {
                        let patience = Duration::from_micros(self.world.range(0..2000));
                        sim::timeout(patience, self.write(device, blocks.clone())).await.transpose()?;
                    }
                    // The image may not have the write yet.
                    6 => {
                        self.write(device, blocks.clone()).await?;
                        self.read(device, blocks.clone()).await?;
                    }
                    _ => self.write(device, blocks.clone()).await?,
                }
                busy.lock().retain(|block| !blocks.contains(block));
            }

            self.world.sleep(if self.world.percent(50) { 0..1 } else { 0..50 }).await;
        }

        Ok(())
    }

    pub(super) async fn write(&self, device: &Attachment, blocks: Range<u64>) -> Result<(), IoError> {
        let started = self.checker.lock().begin_write(device.epoch(), blocks.clone(), |started| started);
        device.write(blocks.start * BLOCK_SIZE, blocks_of(started, blocks.end - blocks.start)).await?;

        self.checker.lock().acknowledge(device.epoch(), blocks, started);
        Ok(())
    }

    async fn discard(&self, device: &Attachment, blocks: Range<u64>) -> Result<(), IoError> {
        let started = self.checker.lock().begin_write(device.epoch(), blocks.clone(), |_| 0);
        device.discard(blocks.start * BLOCK_SIZE, (blocks.end - blocks.start) * BLOCK_SIZE).await?;

        self.checker.lock().acknowledge(device.epoch(), blocks, started);
        Ok(())
    }

    pub(super) async fn read(&self, device: &Attachment, blocks: Range<u64>) -> Result<(), IoError> {
        let start = self.checker.lock().tick();
        let read = device.read(blocks.start * BLOCK_SIZE, blocks.clone().count() * BLOCK).await;

        let mut checker = self.checker.lock();
        let end = checker.tick();
        match read {
            Ok(data) => {
                for (block, value) in blocks.zip(writes_in(&data)) {
                    checker.check_read(Some(device.epoch()), block, start..end, value);
                }
            }
            Err(IoError::Damaged { offset }) => checker.check_damaged(offset / BLOCK_SIZE),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
