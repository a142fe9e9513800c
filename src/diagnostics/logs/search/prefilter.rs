//! Finds the blocks of a stream that lack a query's literal text, so that their lines need not be assembled. Blocking.

use super::order::Order;
use super::window::blocks_in;
use crate::model::{BlockInfo, LogReader, StreamId};
use memchr::memmem::Finder;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::LazyLock;

/// The most blocks that are tested at once. The number doubles while none has the text, so frequent matches cost no extra reads.
const MAX_LOOKAHEAD: usize = 64;
/// Fewer blocks are not worth a thread.
const MIN_BLOCKS_PER_THREAD: usize = 4;
static THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, |cpus| cpus.get().min(4)));

/// A substring search in the blocks of one stream.
pub(super) struct Search<'a> {
    pub reader: &'a dyn LogReader,
    pub stream: &'a StreamId,
    pub blocks: &'a [BlockInfo],
    pub needle: &'a Finder<'a>,
    pub order: Order,
}

#[derive(Default)]
pub(super) struct Prefilter {
    /// The first offsets of the blocks that are known to lack the needle.
    misses: BTreeSet<u64>,
    lookahead: usize,
}

impl Prefilter {
    /// Whether a line in `range` may contain the needle.
    pub(super) fn may_contain(&mut self, search: &Search<'_>, range: &Range<u64>) -> bool {
        let mut blocks: Vec<u64> = blocks_in(search.blocks, range).iter().map(|block| block.first_offset).collect();
        if search.order == Order::NewestFirst {
            blocks.reverse();
        }
        blocks.into_iter().any(|block| {
            if !self.misses.contains(&block) {
                self.test_from(search, block);
            }
            !self.misses.contains(&block)
        })
    }

    fn test_from(&mut self, search: &Search<'_>, first_offset: u64) {
        let index = search.blocks.partition_point(|block| block.first_offset < first_offset);
        let count = self.lookahead.max(1);
        let blocks = match search.order {
            Order::NewestFirst => &search.blocks[(index + 1).saturating_sub(count)..=index],
            Order::OldestFirst => &search.blocks[index..(index + count).min(search.blocks.len())],
        };
        let misses = search.misses_in_parallel(blocks);
        self.lookahead = if misses.len() == blocks.len() { (2 * count).min(MAX_LOOKAHEAD) } else { 1 };
        self.misses.extend(misses);
    }
}

impl Search<'_> {
    fn misses_in_parallel(&self, blocks: &[BlockInfo]) -> Vec<u64> {
        let mut shares = blocks.chunks(blocks.len().div_ceil(*THREADS).max(MIN_BLOCKS_PER_THREAD));
        let own = shares.next().unwrap_or_default();
        std::thread::scope(|scope| {
            // The blocks of a thread that cannot start are tested later.
            let spawn = |share| std::thread::Builder::new().spawn_scoped(scope, move || self.misses(share)).ok();
            let threads: Vec<_> = shares.filter_map(spawn).collect();
            let mut misses = self.misses(own);
            misses.extend(threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()));
            misses
        })
    }

    fn misses(&self, blocks: &[BlockInfo]) -> Vec<u64> {
        blocks.iter().map(|block| block.first_offset).filter(|block| self.is_miss(*block)).collect()
    }

    fn is_miss(&self, block: u64) -> bool {
        let mut is_candidate = false;
        let result = self.reader.read_block(self.stream, block, &mut |record| {
            // The needle may span two parts of a line.
            is_candidate = record.partial || self.needle.find(record.text).is_some();
            if is_candidate { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        // Reading the block's lines reports the error.
        result.is_ok() && !is_candidate
    }
}
