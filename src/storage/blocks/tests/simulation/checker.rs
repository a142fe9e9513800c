//! Knows every write, writer and lease, and panics at the first result that they cannot explain.
//!
//! A writer has one request per block in flight, so a block's writes are ordered by epoch, and then by their start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// A position in the order of all events.
pub type Moment = u64;

#[derive(Debug, Clone)]
struct Write {
    epoch: u64,
    started: Moment,
    /// What the block then reads as: the moment of the start, or 0 after a discard.
    value: u64,
    /// When it was acknowledged or first read.
    confirmed: Option<Moment>,
    /// The same, without snapshots. A write that its caller gave up can reach another copy's image before the writer's.
    confirmed_to_writer: Option<Moment>,
    /// A later attachment has read the block without it, so it must never appear.
    is_void: bool,
}

impl Write {
    /// What a block holds before any attachment writes it.
    fn initial(value: u64) -> Self {
        Self { epoch: 0, started: 0, value, confirmed: Some(0), confirmed_to_writer: None, is_void: false }
    }

    fn confirm(&mut self, to: Option<u64>, now: Moment) {
        self.confirmed.get_or_insert(now);
        if to == Some(self.epoch) {
            self.confirmed_to_writer.get_or_insert(now);
        }
    }

    fn is_known(&self, to: Option<u64>, before: Moment) -> bool {
        let confirmed = if to == Some(self.epoch) { self.confirmed_to_writer } else { self.confirmed };
        confirmed.is_some_and(|confirmed| confirmed < before)
    }
}

#[derive(Default)]
pub struct Checker {
    now: Moment,
    blocks: BTreeMap<u64, Vec<Write>>,
    /// For each epoch, until when its holder may run.
    leases: BTreeMap<u64, Duration>,
    /// For each epoch, when its revocation returned.
    released: BTreeMap<u64, (Moment, Duration)>,
    /// Blocks that were damaged on purpose on some copy.
    pub rotten: BTreeSet<u64>,
    pub acknowledged: u64,
}

impl Checker {
    pub fn tick(&mut self) -> Moment {
        self.now += 1;
        self.now
    }

    fn history(&mut self, block: u64) -> &mut Vec<Write> {
        self.blocks.entry(block).or_insert_with(|| vec![Write::initial(0)])
    }

    pub fn begin_write(&mut self, epoch: u64, blocks: Range<u64>, value: impl Fn(Moment) -> u64) -> Moment {
        let started = self.tick();
        for block in blocks {
            let history = self.history(block);
            let at = history.partition_point(|write| write.epoch <= epoch);
            history.insert(at, Write { epoch, started, confirmed: None, ..Write::initial(value(started)) });
        }
        started
    }

    pub fn acknowledge(&mut self, epoch: u64, blocks: Range<u64>, started: Moment) {
        let is_revoked = self.released.get(&epoch).is_some_and(|(released, _)| *released < started);
        assert!(!is_revoked, "two writers: attachment {epoch} wrote after its revocation");

        let now = self.tick();
        self.acknowledged += 1;
        for block in blocks {
            let write = self.history(block).iter_mut().find(|write| write.started == started).unwrap();
            assert!(
                !write.is_void,
                "two writers: block {block} was read without {write:?}, which was then acknowledged"
            );
            write.confirm(Some(epoch), now);
        }
    }

    /// Checks a block as of some moment in `during`. `epoch` is the reader's, or `None` for a snapshot.
    pub fn check_read(&mut self, epoch: Option<u64>, block: u64, during: Range<Moment>, value: u64) {
        let now = self.tick();
        let history = self.history(block);
        let visible = history.partition_point(|write| epoch.is_none_or(|epoch| write.epoch <= epoch));
        let oldest = history[..visible].iter().rposition(|write| write.is_known(epoch, during.start)).unwrap();

        let explains = |at: &usize| {
            let write = &history[*at];
            write.value == value && write.started < during.end && (!write.is_void || epoch.is_none())
        };
        let candidates: Vec<usize> = (oldest..visible).filter(explains).collect();
        let Some(newest) = candidates.last() else {
            panic!(
                "attachment {epoch:?} read write {value} in block {block} during {during:?}: {:?}",
                &history[oldest..]
            );
        };

        if let [only] = candidates[..] {
            history[only].confirm(epoch, now);
        }
        for write in history[newest + 1..].iter_mut().filter(|write| Some(write.epoch) < epoch) {
            write.is_void = true;
        }
    }

    pub fn check_damaged(&self, block: u64) {
        assert!(self.rotten.contains(&block), "block {block} is damaged, though no bit of it was flipped");
    }

    /// Checks that a recovered volume is as it was at some instant, and forgets the writes after that.
    pub fn rewind(&mut self, values: &BTreeMap<u64, u64>) {
        // Each value but zeroes is the moment at which its write started.
        let instant = values.values().copied().max().unwrap_or(0);
        for (block, value) in values {
            self.check_read(None, *block, instant.max(1)..Moment::MAX, *value);
        }

        for (block, value) in values {
            self.blocks.insert(*block, vec![Write::initial(*value)]);
        }
    }

    /// A new lineage may use an epoch again.
    pub fn forget_leases(&mut self) {
        self.leases.clear();
        self.released.clear();
    }

    pub fn renewed(&mut self, epoch: u64, until: Duration) {
        self.leases.insert(epoch, until);
        self.check_lease(epoch);
    }

    pub fn released(&mut self, epoch: u64, at: Duration) {
        let now = self.tick();
        self.released.entry(epoch).or_insert((now, at));
        self.check_lease(epoch);
    }

    /// The holder has stopped by itself.
    pub fn gave_up(&mut self, epoch: u64) {
        self.leases.remove(&epoch);
    }

    pub fn is_released(&self, epoch: u64) -> bool {
        self.released.contains_key(&epoch)
    }

    fn check_lease(&self, epoch: u64) {
        if let (Some(until), Some((_, released))) = (self.leases.get(&epoch), self.released.get(&epoch)) {
            assert!(
                until <= released,
                "two writers: attachment {epoch} was released at {released:?}, but may run until {until:?}"
            );
        }
    }
}
