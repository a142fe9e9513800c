//! What each block of the writer's file may hold.

use std::ops::Range;

pub const BLOCK_BYTES: usize = 4096;

/// A block that has never been written.
const BLANK: u64 = 0;

/// Every write has a new version, and a block's content names its number and version. So a stale, torn or misplaced
/// block differs from every content that is allowed.
#[derive(Clone)]
pub struct BlockModel {
    /// For each block, its last acknowledged version, and those that were sent after it.
    allowed: Vec<Vec<u64>>,
    last_version: u64,
}

/// A write that may have taken effect.
pub struct Write {
    pub blocks: Range<usize>,
    version: u64,
}

impl Write {
    pub fn data(&self) -> Vec<u8> {
        self.blocks.clone().map(|block| content(block, self.version)).collect::<Vec<_>>().concat()
    }
}

impl BlockModel {
    pub fn new(blocks: usize) -> Self {
        Self { allowed: vec![vec![BLANK]; blocks], last_version: BLANK }
    }

    pub fn begin(&mut self, blocks: Range<usize>) -> Write {
        self.last_version += 1;
        self.allowed[blocks.clone()].iter_mut().for_each(|versions| versions.push(self.last_version));

        Write { blocks, version: self.last_version }
    }

    pub fn acknowledge(&mut self, write: &Write) {
        self.allowed[write.blocks.clone()].fill(vec![write.version]);
    }

    /// Seeing an unacknowledged write settles nothing, because it may not be durable yet.
    pub fn check(&self, first: usize, data: &[u8]) -> Result<(), String> {
        for (block, found) in (first..).zip(data.chunks(BLOCK_BYTES)) {
            let allowed = &self.allowed[block];
            if allowed.iter().all(|version| found != content(block, *version)) {
                let start = String::from_utf8_lossy(&found[..STAMP_BYTES]);
                return Err(format!("block {block} should have one of the versions {allowed:?}, but begins {start:?}"));
            }
        }

        Ok(())
    }

    /// Checks a copy of the whole file, which was taken at some time between this state and `later`.
    pub fn check_copy(mut self, later: &Self, data: &[u8]) -> Result<(), String> {
        let expected = self.allowed.len() * BLOCK_BYTES;
        if data.len() != expected {
            return Err(format!("the file has {} bytes instead of {expected}", data.len()));
        }

        for versions in &mut self.allowed {
            versions.extend(self.last_version + 1..=later.last_version);
        }

        self.check(0, data)
    }
}

const STAMP_BYTES: usize = 32;

fn content(block: usize, version: u64) -> Vec<u8> {
    if version == BLANK {
        return vec![0; BLOCK_BYTES];
    }

    format!("block {block:08} version {version:08}\n").as_bytes().repeat(BLOCK_BYTES / STAMP_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_acknowledged_version_and_later_ones_are_accepted() {
        let mut model = BlockModel::new(2);
        let [stale, acknowledged] = [(); 2].map(|()| model.begin(0..1));
        model.acknowledge(&acknowledged);
        let pending = model.begin(0..1);

        assert!(model.check(0, &acknowledged.data()).is_ok() && model.check(0, &pending.data()).is_ok());
        assert!(model.check(1, &content(1, BLANK)).is_ok());

        let torn = [&pending.data()[..512], &acknowledged.data()[512..]].concat();
        for wrong in [stale.data(), content(0, BLANK), torn, content(1, pending.version)] {
            assert!(model.check(0, &wrong).is_err());
        }
    }

    #[test]
    fn a_copy_is_whole_and_from_the_time_of_its_backup() {
        let mut model = BlockModel::new(2);
        let [(stale, _), (first, start), (second, _), (_, end), (future, _)] = [(); 5].map(|()| {
            let write = model.begin(0..2);
            model.acknowledge(&write);
            (write.data(), model.clone())
        });
        let is_accepted = |data: &[u8]| start.clone().check_copy(&end, data).is_ok();

        assert!(is_accepted(&first) && is_accepted(&second));
        assert!(!is_accepted(&stale) && !is_accepted(&future) && !is_accepted(&first[..BLOCK_BYTES]));
    }
}
