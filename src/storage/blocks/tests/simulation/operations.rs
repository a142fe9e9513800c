//! What nodes and masters do: restart, move the pod, replace copies, scrub, expand and back up.

use super::{MAX_BLOCKS, Phase, Run};
use crate::world::{BLOCK, NODES, SNAPSHOT_BYTES, VOLUME, claim, node, options, writes_in};
use raftsman_blocks::{BLOCK_SIZE, CopyId, Error, IoError, ScrubReport, Tree};
use raftsman_raft::sim::{self, Crash};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Run {
    /// Boots nodes and opens their copies. A copy that nobody has destroyed must always open.
    pub(super) async fn supervise(self: Arc<Self>) {
        while self.phase() < Phase::Ending {
            for at in 0..NODES {
                if sim::elapsed() < self.records.lock().down_until[at] {
                    continue;
                }

                self.world.boot(at);
                let is_open = self.world.replica(at).is_some_and(|replica| replica.is_running());
                if let Some(copy) = self.records.lock().copies.get(&at).copied().filter(|_| !is_open) {
                    sim::spawn(self.clone().reopen(at, copy));
                }
            }
            self.world.sleep(10..30).await;
        }
    }

    async fn reopen(self: Arc<Self>, at: usize, copy: CopyId) {
        match self.world.open(at).await {
            Err(error @ (Error::Damaged(_) | Error::NotFound | Error::Refused(_))) => {
                assert!(self.records.lock().copies.get(&at) != Some(&copy), "the copy on n{at} is lost: {error}");
            }
            Ok(_) if self.world.percent(70) => {
                let _ = self.world.catch_up(at).await;
            }
            Ok(_) | Err(_) => {}
        }
    }

    pub(super) async fn revoke_current(&self) {
        let epoch = self.records.lock().epoch;
        self.records.lock().revoked = epoch;
        self.insist(|| {
            self.world.on(self.any_staying_voter(), move |replica| async move { replica.revoke(epoch).await })
        })
        .await;

        self.checker.lock().released(epoch, sim::elapsed());
        self.note("revoke", epoch);
    }

    pub(super) async fn move_around(self: Arc<Self>) {
        while self.phase() < Phase::Ending {
            let at = self.any_staying_voter();
            let claim = {
                let mut records = self.records.lock();
                records.epoch += 1;
                records.holder = at;
                records.holder_copy = records.copies[&at];
                records.detach = false;
                claim(records.copies[&at], records.epoch)
            };
            self.note("move", (at, claim.epoch));
            sim::spawn(self.clone().run_pod(at, claim));

            self.world.sleep(0..700).await;
            while self.phase() == Phase::Healing && self.holder_stays() {
                self.world.sleep(20..40).await;
            }
            if self.phase() == Phase::Ending {
                return;
            }

            if self.world.percent(25) {
                self.records.lock().detach = true;
                self.world.sleep(30..80).await;
            }
            self.revoke_current().await;
        }
    }

    /// A pod ends with its copy, even if the same node gets the replacement.
    fn holder_stays(&self) -> bool {
        let records = self.records.lock();
        records.copies.get(&records.holder) == Some(&records.holder_copy) && records.leaving != Some(records.holder)
    }

    /// Waits until the pod writes again.
    pub(super) async fn await_progress(&self) {
        let before = self.checker.lock().acknowledged;
        while self.checker.lock().acknowledged < before + 3 {
            self.world.sleep(10..20).await;
        }
    }

    /// Replaces one copy at a time, whose disk may be lost or damaged first.
    pub(super) async fn replace_copies(self: Arc<Self>) {
        loop {
            self.world.sleep(0..2000).await;
            if self.phase() != Phase::Faults {
                return;
            }

            let old = self.world.pick(&self.voters());
            let old_copy = self.records.lock().copies[&old];
            self.records.lock().leaving = Some(old);

            let mut spares: Vec<usize> = (0..NODES).filter(|at| !self.voters().contains(at)).collect();
            if self.world.percent(50) {
                self.destroy(old, old_copy);
                spares.push(old);
            }

            let new = self.world.pick(&spares);
            self.add_copy(new, old_copy, Some(old_copy)).await;

            let mut records = self.records.lock();
            if new != old {
                records.voters.remove(&old);
                records.copies.remove(&old);
            }
            records.removed.push(old_copy);
            records.leaving = None;
        }
    }

    fn destroy(&self, at: usize, copy: CopyId) {
        self.note("lost disk", at);
        self.records.lock().copies.remove(&at);

        if self.world.percent(50) {
            self.world.crash(at, Crash::Power);
            self.world.disk(at).lock().wipe();
        } else {
            self.world.disk(at).lock().flip_bit(&format!("{VOLUME}/log-{}", copy.lineage));
        }
    }

    /// Clears a node, and gives it a new voter of the same lineage as `of`.
    pub(super) async fn add_copy(&self, at: usize, of: CopyId, replaces: Option<CopyId>) {
        let size = self.records.lock().blocks * BLOCK_SIZE;
        let recreate = || async {
            let existing = self.world.open(at).await.ok();
            let delete = |host: raftsman_blocks::Host| async move {
                host.close(VOLUME).await?;
                host.delete(VOLUME, existing).await
            };
            self.world.on_host(at, delete).await?;
            self.world.join(at, of, size).await
        };
        let copy = self.insist(recreate).await;
        self.records.lock().copies.insert(at, copy);
        self.note("add copy", at);

        let replaces = replaces.map(|old| old.member);
        let add =
            move |replica: raftsman_blocks::Replica| async move { replica.add_copy(copy, &node(at), replaces).await };
        self.insist(|| self.world.on(self.any_staying_voter(), add)).await;
        self.records.lock().voters.insert(at);
        self.note("added copy", at);
    }

    pub(super) async fn maintain(self: Arc<Self>) {
        while self.phase() == Phase::Faults {
            self.world.sleep(0..400).await;

            let at = self.any_staying_voter();
            let done = match self.world.range(0..8) {
                0..2 => self.scrub(at).await.map(drop),
                2..5 => self.check_snapshot(at).await,
                5 => self.expand(at).await,
                _ => self.replay_order(at).await,
            };
            if let Err(error) = done {
                tracing::info!("{:?} an operation on n{at} failed: {error}", sim::elapsed());
            }
        }
    }

    /// Copies never differ, and are damaged only on purpose.
    pub(super) async fn scrub(&self, at: usize) -> Result<ScrubReport, Error> {
        let report = self.world.on(at, |replica| async move { replica.scrub().await }).await?;
        self.note("scrub", &report);

        let checker = self.checker.lock();
        assert!(report.conflict.is_none() && (report.repaired.is_empty() || !checker.rotten.is_empty()), "{report:?}");
        report.lost.iter().for_each(|offset| checker.check_damaged(offset / BLOCK_SIZE));
        Ok(report)
    }

    /// Slowly reads a snapshot's intact blocks. Returns them with the moment by which the snapshot had begun.
    pub(super) async fn read_snapshot(self: &Arc<Self>, at: usize) -> Result<(u64, BTreeMap<u64, u64>), Error> {
        let run = self.clone();
        let read = |replica: raftsman_blocks::Replica| async move {
            let snapshot = replica.snapshot(SNAPSHOT_BYTES).await?;
            let taken = run.checker.lock().tick();

            let mut values = BTreeMap::new();
            for block in 0..snapshot.size() / BLOCK_SIZE {
                match snapshot.read(block * BLOCK_SIZE, BLOCK).await {
                    Ok(data) => {
                        values.insert(block, writes_in(&data)[0]);
                    }
                    Err(Error::Block(IoError::Damaged { .. })) => run.checker.lock().check_damaged(block),
                    Err(error) => return Err(error),
                }
                run.world.sleep(0..6).await;
            }
            Ok((taken, values))
        };

        self.world.on(at, read).await
    }

    pub(super) async fn check_snapshot(self: &Arc<Self>, at: usize) -> Result<(), Error> {
        let asked = self.checker.lock().tick();
        let (taken, values) = self.read_snapshot(at).await?;
        self.note("snapshot", at);

        // It must also have every write that was acknowledged before the newest one in it began.
        let instant = values.values().copied().fold(asked, u64::max);
        let mut checker = self.checker.lock();
        values.into_iter().for_each(|(block, value)| checker.check_read(None, block, instant..taken, value));
        Ok(())
    }

    async fn expand(&self, at: usize) -> Result<(), Error> {
        let blocks = MAX_BLOCKS.min(self.records.lock().blocks + self.world.range(1..6));
        self.world.on(at, |replica| async move { replica.expand(blocks * BLOCK_SIZE).await }).await?;

        self.records.lock().blocks = blocks;
        self.note("expand", blocks);
        Ok(())
    }

    /// Masters that were restored from a backup order a copy to be created again, or an earlier one to be deleted.
    async fn replay_order(&self, at: usize) -> Result<(), Error> {
        self.note("stale order", at);
        let removed = self.records.lock().removed.last().copied();
        let should_delete = self.world.percent(50);

        let order = move |host: raftsman_blocks::Host| async move {
            host.close(VOLUME).await?;
            if should_delete {
                host.delete(VOLUME, removed).await
            } else {
                host.create(VOLUME, BLOCK_SIZE).await.map(drop)
            }
        };
        self.world.on_host(at, order).await
    }

    pub(super) fn check_disk_use(&self, at: usize) {
        let used = self.world.tree(at).total_bytes(VOLUME).unwrap();
        assert!(used <= options().disk_bytes(MAX_BLOCKS * BLOCK_SIZE), "the copy on n{at} takes {used} bytes");
    }
}
