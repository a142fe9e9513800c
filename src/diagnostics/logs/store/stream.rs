//! One stream's directory: `stream.json` and its segments.

use super::frame::{Frame, SourceCursor, TimeBounds};
use super::retention::{Limits, SegmentUsage, StreamUsage};
use super::segment::{self, Block, Index, Segment};
use crate::model::{BlockInfo, Source, StoredStream, StreamInfo};
use parking_lot::Mutex;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

const MANIFEST_FILE: &str = "stream.json";
/// Charged to the budget for each stream with records: its directory, its manifest and its memory.
pub(crate) const STREAM_OVERHEAD: u64 = 64 << 10;
/// The writeback of a copy starts after this many bytes. Left to the kernel, it would come in bursts of hundreds of
/// megabytes, behind which the fsyncs of the Raft log wait.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// The content of [`MANIFEST_FILE`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub info: Arc<StreamInfo>,
    pub is_origin: bool,
    pub is_closed: bool,
    /// On disk, this and `cursor` are current only if there is no segment.
    pub end_offset: u64,
    pub cursor: SourceCursor,
}

#[derive(Debug)]
struct State {
    manifest: Manifest,
    /// Oldest first. Each has at least one block.
    segments: VecDeque<Segment>,
    /// The bounds of the records' times, kept so that listing streams does not walk their blocks.
    times: Option<TimeBounds>,
    cost: u64,
}

impl State {
    fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.segments.iter().flat_map(|segment| &segment.index.blocks)
    }

    /// The number of segments whose records all precede `offset`.
    fn segments_before(&self, offset: u64) -> usize {
        let is_before = |block: &Block| block.extent().end_offset <= offset;
        self.segments.partition_point(|segment| segment.index.blocks.last().is_some_and(is_before))
    }

    fn recompute(&mut self) {
        self.times = self.blocks().map(Block::extent).map(TimeBounds::of).reduce(TimeBounds::union);

        let overhead = if self.segments.is_empty() { 0 } else { STREAM_OVERHEAD };
        self.cost = overhead + self.segments.iter().map(Segment::cost).sum::<u64>();
    }
}

#[derive(Debug)]
pub(super) struct Stream {
    directory: PathBuf,
    /// Held around every call that changes files. The value says whether the stream was removed.
    pub writer: Mutex<bool>,
    /// Never held during I/O.
    state: Mutex<State>,
}

impl Stream {
    /// Creates no file: the first append does.
    pub fn new(directory: PathBuf, info: StreamInfo, is_origin: bool) -> Self {
        let cursor = SourceCursor::default();
        let manifest = Manifest { info: Arc::new(info), is_origin, is_closed: false, end_offset: 0, cursor };
        Self::from_parts(directory, manifest, VecDeque::with_capacity(1))
    }

    fn from_parts(directory: PathBuf, manifest: Manifest, segments: VecDeque<Segment>) -> Self {
        let mut state = State { manifest, segments, times: None, cost: 0 };
        state.recompute();
        Self { directory, writer: Mutex::new(false), state: Mutex::new(state) }
    }

    pub fn load(directory: PathBuf) -> io::Result<Self> {
        let mut manifest: Manifest = serde_json::from_slice(&fs::read(directory.join(MANIFEST_FILE))?)?;

        let mut paths = fs::read_dir(&directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == segment::EXTENSION));
        paths.sort();

        let mut segments = VecDeque::with_capacity(paths.len());
        for path in paths {
            segments.extend(Segment::load(path)?);
        }

        if let Some(Segment { index, .. }) = segments.back()
            && let Some(block) = index.blocks.last()
        {
            manifest.end_offset = block.extent().end_offset;
            manifest.cursor = index.cursor;
        }

        Ok(Self::from_parts(directory, manifest, segments))
    }

    pub fn manifest(&self) -> Manifest {
        self.state.lock().manifest.clone()
    }

    pub fn cost(&self) -> u64 {
        self.state.lock().cost
    }

    pub fn describe(&self) -> StoredStream {
        let state = self.state.lock();
        let Manifest { info, is_origin, is_closed, end_offset, .. } = state.manifest.clone();
        let first_offset = state.blocks().next().map_or(end_offset, |block| block.extent().first_offset);
        let TimeBounds { min: min_time, max: max_time } = state.times.unwrap_or_default();
        StoredStream { info, is_origin, is_closed, extent: BlockInfo { first_offset, end_offset, min_time, max_time } }
    }

    pub fn usage(&self) -> StreamUsage {
        let state = self.state.lock();
        let info = &state.manifest.info;

        let (namespace_uid, writer) = match &info.source {
            Source::Container(source) => {
                (source.namespace.uid.as_deref(), format!("{}/{}", source.pod, source.container))
            }
            Source::Events(namespace) => (namespace.uid.as_deref(), "events".to_owned()),
            Source::Host => (None, "host".to_owned()),
        };
        // What cannot be attributed to a namespace takes from its host's share.
        let tenant = namespace_uid.map_or_else(|| format!("host/{}", info.id.host), |uid| format!("namespace/{uid}"));

        let usage = |segment: &Segment| SegmentUsage { cost: segment.cost(), modified: segment.modified };
        let mut segments: VecDeque<SegmentUsage> = state.segments.iter().map(usage).collect();
        if let Some(last) = segments.back_mut() {
            last.cost += STREAM_OVERHEAD;
        }

        StreamUsage { tenant, writer, segments }
    }

    pub fn blocks(&self, from_offset: u64) -> Vec<BlockInfo> {
        let state = self.state.lock();
        let is_before = |block: &Block| block.extent().end_offset <= from_offset;
        let first = state.segments_before(from_offset);
        let blocks = state.segments.range(first..).flat_map(|segment| &segment.index.blocks);
        blocks.filter(|block| !is_before(block)).map(Block::extent).collect()
    }

    /// The first block that ends after `offset`, and its file.
    pub fn locate(&self, offset: u64) -> Option<(PathBuf, Block)> {
        let state = self.state.lock();
        let is_before = |block: &Block| block.extent().end_offset <= offset;
        let first = state.segments_before(offset);
        let segment = state.segments.get(first)?;
        let blocks = &segment.index.blocks;
        Some((segment.path.clone(), *blocks.get(blocks.partition_point(is_before))?))
    }

    fn save(&self, manifest: &Manifest) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let json = serde_json::to_vec(manifest)?;
        atomic_file::write(&self.directory.join(MANIFEST_FILE), &json, PRIVATE_MODE, Durability::Volatile)
    }

    pub fn update(&self, change: impl FnOnce(&mut Manifest)) -> io::Result<()> {
        let mut manifest = self.manifest();
        change(&mut manifest);
        self.save(&manifest)?;
        self.state.lock().manifest = manifest;
        Ok(())
    }

    /// Whether the records lie before, between or after the segments, so that they can be added.
    pub fn lacks(&self, records: &BlockInfo) -> bool {
        let state = self.state.lock();
        let next = state.segments.get(state.segments_before(records.first_offset));

        let next_block = next.and_then(|segment| segment.index.blocks.first());
        next_block.is_none_or(|block| records.end_offset <= block.extent().first_offset)
    }

    /// The file and length of the segment before `slot`, if the frame may be appended to it.
    fn segment_to_extend(
        &self,
        slot: usize,
        frame: &Frame<'_>,
        limits: Limits,
        now: SystemTime,
    ) -> Option<(PathBuf, u64)> {
        let state = self.state.lock();
        let segment = state.segments.get(slot.checked_sub(1)?)?;

        // A gap in a copy ends its segment, so that the gap can be filled later.
        let is_adjacent = segment.index.blocks.last()?.extent().end_offset == frame.extent.first_offset;
        let has_room = !limits.is_segment_full(segment.index.length, segment.created, now);
        (has_room && (is_adjacent || state.manifest.is_origin)).then(|| (segment.path.clone(), segment.index.length))
    }

    /// Adds all of a frame that the stream [lacks](Self::lacks) or, on error, nothing. Does not sync.
    pub fn append(&self, frame: &Frame<'_>, limits: Limits, now: SystemTime) -> io::Result<()> {
        let slot = self.state.lock().segments_before(frame.extent.first_offset);
        let (path, position) = match self.segment_to_extend(slot, frame, limits, now) {
            Some(end) => end,
            None => {
                match slot.checked_sub(1) {
                    Some(previous) => self.save_index(previous, 1),
                    None => self.save(&self.manifest())?,
                }
                (Segment::path_for(&self.directory, frame.extent.first_offset), 0)
            }
        };

        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(PRIVATE_MODE).open(&path)?;
        if let Err(error) = file.write_all_at(frame.bytes, position) {
            let _ = if position == 0 { fs::remove_file(&path) } else { file.set_len(position) };
            return Err(error);
        }
        let length = position + frame.bytes.len() as u64;
        if length / WRITEBACK_BYTES > position / WRITEBACK_BYTES && !self.manifest().is_origin {
            raftsman_sys::start_writeback(&file);
        }

        let state = &mut *self.state.lock();
        if state.segments.is_empty() {
            state.cost = STREAM_OVERHEAD;
        }
        if position == 0 {
            let index = Index { blocks: Vec::with_capacity(1), ..Index::default() };
            state.segments.insert(slot, Segment { path, index, indexed: 0, created: now, modified: now });
        }
        if let Some(segment) = state.segments.get_mut(if position == 0 { slot } else { slot - 1 }) {
            let before = segment.cost();
            segment.index.push(frame);
            segment.modified = now;
            state.cost += segment.cost() - before;
        }

        let added = TimeBounds::of(frame.extent);
        state.times = Some(state.times.map_or(added, |times| times.union(added)));

        let end_offset = frame.extent.end_offset;
        if end_offset >= state.manifest.end_offset {
            state.manifest.end_offset = end_offset;
            state.manifest.cursor = frame.cursor;
        }
        Ok(())
    }

    /// Saves the index of the last segment if the saved one lacks at least `min_bytes` of it.
    pub fn save_last_index(&self, min_bytes: u64) {
        let last = self.state.lock().segments.len().saturating_sub(1);
        self.save_index(last, min_bytes);
    }

    fn save_index(&self, slot: usize, min_bytes: u64) {
        let (path, index) = {
            let mut state = self.state.lock();
            let is_due = |segment: &&mut Segment| segment.index.length - segment.indexed >= min_bytes;
            let Some(segment) = state.segments.get_mut(slot).filter(is_due) else { return };
            segment.indexed = segment.index.length;
            (segment.path.clone(), segment.index.clone())
        };
        index.save(&path);
    }

    /// Whether the stream has no records, and no writer on this host that needs its position.
    pub fn is_obsolete(&self) -> bool {
        let state = self.state.lock();
        state.segments.is_empty() && (state.manifest.is_closed || !state.manifest.is_origin)
    }

    pub fn remove_oldest(&self, count: usize) -> io::Result<()> {
        let (removed, is_empty) = {
            let mut state = self.state.lock();
            let count = count.min(state.segments.len());
            let removed: Vec<Segment> = state.segments.drain(..count).collect();
            state.recompute();
            (removed, state.segments.is_empty())
        };
        // The manifest takes over the writer's position. On a full disk that works only after the removal.
        let is_saved = !is_empty || self.is_obsolete() || self.save(&self.manifest()).is_ok();
        removed.iter().try_for_each(|segment| Segment::remove_files(&segment.path))?;
        if is_saved { Ok(()) } else { self.save(&self.manifest()) }
    }

    pub fn remove_directory(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
