//! The contents of a simulated file: what reads see, and what survives a power loss.

use crate::files::SECTOR;
use crate::sim::{Loss, SimRng};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

type Sector = Arc<[u8; SECTOR]>;

/// The written sectors and the length. Absent sectors are zeroes.
#[derive(Debug, Clone, Default)]
struct Image {
    sectors: BTreeMap<u64, Sector>,
    len: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Content {
    current: Image,
    durable: Image,
    /// Sectors written since the last sync.
    dirty: BTreeSet<u64>,
    /// The file was reset, so all sectors count as dirty.
    was_reset: bool,
    /// Sectors that cannot be read until they are written again.
    unreadable: BTreeSet<u64>,
}

impl Content {
    pub(crate) fn len(&self) -> u64 {
        self.current.len
    }

    pub(crate) fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        if offset + into.len() as u64 > self.current.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (sector, start, from, to) in sector_ranges(offset, into.len()) {
            if self.unreadable.contains(&sector) {
                return Err(io::Error::other("input/output error"));
            }
            match self.current.sectors.get(&sector) {
                Some(bytes) => into[from..to].copy_from_slice(&bytes[start..start + to - from]),
                None => into[from..to].fill(0),
            }
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, bytes: &[u8], offset: u64) {
        for (sector, start, from, to) in sector_ranges(offset, bytes.len()) {
            let data = self.current.sectors.entry(sector).or_insert_with(|| Arc::new([0; SECTOR]));
            Arc::make_mut(data)[start..start + to - from].copy_from_slice(&bytes[from..to]);
            self.dirty.insert(sector);
            self.unreadable.remove(&sector);
        }
        self.current.len = self.current.len.max(offset + bytes.len() as u64);
    }

    /// Resets the file to `len` zero bytes.
    pub(crate) fn reset(&mut self, len: u64) {
        self.current = Image { sectors: BTreeMap::new(), len };
        self.was_reset = true;
    }

    pub(crate) fn sync(&mut self) {
        if self.was_reset {
            self.durable = self.current.clone();
        }
        for sector in std::mem::take(&mut self.dirty) {
            if let Some(bytes) = self.current.sectors.get(&sector) {
                self.durable.sectors.insert(sector, bytes.clone());
            }
        }
        self.durable.len = self.current.len;
        self.was_reset = false;
    }

    /// Forgets that the unsynced sectors have yet to be written.
    pub(crate) fn mark_clean(&mut self) {
        self.dirty.clear();
    }

    /// Simulates a power loss: each unsynced sector keeps either its old or its new contents.
    pub(crate) fn power_loss(&mut self, rng: &mut SimRng, loss: Loss) {
        let mut unsynced = std::mem::take(&mut self.dirty);
        if std::mem::take(&mut self.was_reset) {
            unsynced.extend(self.current.sectors.keys().chain(self.durable.sectors.keys()));
        }

        for sector in unsynced {
            if !rng.percent(loss.survival_percent()) {
                continue;
            }
            match self.current.sectors.get(&sector) {
                Some(bytes) => self.durable.sectors.insert(sector, bytes.clone()),
                None => self.durable.sectors.remove(&sector),
            };
        }

        if self.durable.len != self.current.len && rng.percent(loss.survival_percent()) {
            self.durable.len = self.current.len;
        }

        let end = self.durable.len;
        self.durable.sectors.retain(|sector, _| sector * (SECTOR as u64) < end);
        self.current = self.durable.clone();
    }

    pub(crate) fn make_unreadable(&mut self, offset: u64) {
        self.unreadable.insert(offset / SECTOR as u64);
    }

    /// Flips a random bit on the medium. Returns `false` if nothing is stored.
    pub(crate) fn flip_bit(&mut self, rng: &mut SimRng) -> bool {
        let written: Vec<u64> = self.durable.sectors.keys().copied().collect();
        let Some(sector) = rng.pick(&written).copied() else {
            return false;
        };

        let byte = rng.range(0..SECTOR as u64) as usize;
        let bit = rng.range(0..8);
        for image in [&mut self.current, &mut self.durable] {
            if let Some(bytes) = image.sectors.get_mut(&sector) {
                Arc::make_mut(bytes)[byte] ^= 1 << bit;
            }
        }

        true
    }
}

/// Splits a byte range by sector: yields the sector, the offset in it, and the start and end in the buffer.
fn sector_ranges(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize, usize)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        if at == len {
            return None;
        }

        let position = offset + at as u64;
        let start = (position % SECTOR as u64) as usize;
        let to = len.min(at + SECTOR - start);
        let piece = (position / SECTOR as u64, start, at, to);
        at = to;
        Some(piece)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(content: &Content) -> Vec<u8> {
        let mut out = vec![0; content.len() as usize];
        content.read(&mut out, 0).unwrap();
        out
    }

    #[test]
    fn power_loss_keeps_synced_data_and_tears_the_rest_by_sector() {
        let mut outcomes = BTreeSet::new();

        for seed in 0..64 {
            let mut content = Content::default();
            content.reset(3 * SECTOR as u64);
            content.write(&[1; 700], 100);
            content.sync();

            content.write(&[2; 600], 200);
            content.power_loss(&mut SimRng::new(seed), Loss::Torn);

            let durable = bytes(&content);
            assert_eq!(durable.len(), 3 * SECTOR);
            assert!(durable[..100].iter().all(|b| *b == 0) && durable[100..200].iter().all(|b| *b == 1));
            let first = durable[200];
            let second = durable[SECTOR];
            assert!(durable[200..SECTOR].iter().all(|b| *b == first));
            assert!(durable[SECTOR..800].iter().all(|b| *b == second));
            outcomes.insert((first, second));
        }

        assert_eq!(outcomes, BTreeSet::from([(1, 1), (1, 2), (2, 1), (2, 2)]));
    }
}
