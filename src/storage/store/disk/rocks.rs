//! RocksDB as the state engine. Its write-ahead log is off, because the Raft log has whatever a crash loses.

use crate::disk::engine::{Batch, Engine, EngineFactory, Maintenance, ScanVisitor};
use crate::files::REPAIR_HINT;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, CompactOptions, DB, DBCompressionType, Options, ReadOptions,
    WriteBatch, WriteOptions,
};
use rustix::fs::{FallocateFlags, Mode, OFlags};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Compression for each of RocksDB's seven LSM levels.
const COMPRESSION_PER_LEVEL: [DBCompressionType; 7] = {
    use DBCompressionType::{Lz4, None};
    [None, None, Lz4, Lz4, Lz4, Lz4, Lz4]
};

/// The number of L0 files that triggers a compaction.
const L0_COMPACTION_TRIGGER: i32 = 10;

/// The rate limit for writing SST files, in bytes per second. The log shares the disk and all members write the same
/// files at the same time; without a limit, log writes stall behind them for 100 ms.
const RATE_LIMIT_BYTES_PER_SEC: i64 = 128 << 20;

/// The rate limiter's refill period, in microseconds.
const REFILL_PERIOD_MICROS: i64 = 10_000;

/// The rate limiter serves compactions before flushes once in this many times.
const RATE_LIMITER_FAIRNESS: i32 = 10;

/// Sync SST files incrementally in pieces of this size, rather than all at the end.
const BYTES_PER_SYNC: u64 = 512 << 10;

/// The size of SST blocks. The database is scanned rather than queried, and similar objects compress well together.
const BLOCK_BYTES: usize = 64 << 10;

/// A memtable of this size is full. One batch may exceed it.
const MEMTABLE_BYTES: usize = 64 << 20;

/// Opens RocksDB databases.
pub(crate) struct Rocks {
    root: PathBuf,
}

impl Rocks {
    /// `root` is the data directory.
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }
}

impl EngineFactory for Rocks {
    fn open(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        // Preallocation reserves the size of a compaction's input, and would take space that the log needs on a tight disk.
        let mut options = Options::default().get_options_from_string("allow_fallocate=false").map_err(to_io_error)?;
        options.create_if_missing(true);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_ratelimiter(RATE_LIMIT_BYTES_PER_SEC, REFILL_PERIOD_MICROS, RATE_LIMITER_FAIRNESS);
        options.set_bytes_per_sync(BYTES_PER_SYNC);

        // The top levels are compacted too soon to be worth compressing.
        options.set_compression_per_level(&COMPRESSION_PER_LEVEL);
        let mut table = BlockBasedOptions::default();
        table.set_block_size(BLOCK_BYTES);
        options.set_block_based_table_factory(&table);

        options.set_keep_log_file_num(3);
        options.set_max_background_jobs(2);
        // Checksums are verified on every read anyway. This also rejects a database with a missing or truncated file,
        // and stops writes after the first error.
        options.set_paranoid_checks(true);
        // By then most of a busy resource's history has been deleted and need not be rewritten.
        options.set_level_zero_file_num_compaction_trigger(L0_COMPACTION_TRIGGER);

        let path = self.root.join(name);
        check_current_file(&path)?;
        let db = DB::open(&options, path).map_err(to_io_error)?;
        Ok(Box::new(Database { db: Arc::new(db), root: self.root.clone() }))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        let path = self.root.join(name);
        // Without the column family name, RocksDB opens the database twice, first as a compacted database.
        let db = DB::open_cf_for_read_only(&Options::default(), path, ["default"], false).map_err(to_io_error)?;
        Ok(Box::new(Database { db: Arc::new(db), root: self.root.clone() }))
    }
}

struct Database {
    db: Arc<DB>,
    root: PathBuf,
}

impl Engine for Database {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get(key).map_err(to_io_error)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], visit: ScanVisitor<'_>) -> io::Result<()> {
        let mut options = ReadOptions::default();
        // Each block is read once.
        options.fill_cache(false);

        let mut records = self.db.raw_iterator_opt(options);
        records.seek(from);
        while let Some((key, value)) = records.item() {
            if !key.starts_with(prefix) || !visit(key, value)? {
                break;
            }
            records.next();
        }

        // A read error ends the iteration like the last record does.
        records.status().map_err(to_io_error)
    }

    fn write(&mut self, fill: &mut dyn FnMut(&mut dyn Batch) -> io::Result<()>) -> io::Result<()> {
        let mut batch = RocksBatch(WriteBatch::default());
        fill(&mut batch)?;

        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(batch.0, &options).map_err(to_io_error)?;

        // RocksDB flushes a full memtable only when the next write begins. Writes are rare and large, so it would stay
        // in memory until then, beside the next batch and memtable. An empty write starts that flush now.
        options.set_no_slowdown(true);
        match self.db.write_opt(WriteBatch::default(), &options) {
            // `Incomplete` means that the write would have had to wait for an earlier flush. A flush that has found the
            // disk full is repeated by RocksDB, and the batch is in a memtable either way.
            Err(error) if error.kind() != rocksdb::ErrorKind::Incomplete && !is_disk_full(&error) => {
                Err(to_io_error(error))
            }
            _ => Ok(()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.db.flush().map_err(to_io_error)
    }

    fn maintenance(&self) -> Maintenance {
        let weak = Arc::downgrade(&self.db);
        let root = self.root.clone();
        let open = move || weak.upgrade().ok_or_else(|| io::Error::other("the state database is closed"));

        let copied = open.clone();
        let copy = move |name: &str| {
            let db = copied()?;
            check_flush_fits(&db, &root)?;

            let copied = Checkpoint::new(&*db).and_then(|checkpoint| checkpoint.create_checkpoint(root.join(name)));
            copied.map_err(to_io_error)
        };

        let open_for_defragment = open.clone();
        let defragment = move || defragment(&*open_for_defragment()?);

        let compact = move || {
            let db = open()?;
            db.flush().map_err(to_io_error)?;
            let mut options = CompactOptions::default();
            // Also rewrite bottommost files, which have nothing to merge with.
            options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
            db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
            Ok(())
        };

        Maintenance { checkpoint: Box::new(copy), compact: Box::new(compact), defragment: Box::new(defragment) }
    }
}

/// After a flush has failed for lack of space, RocksDB accepts nothing until a whole [`MEMTABLE_BYTES`] is free. So this
/// tries an allocation first; the free counts include space that ext4 gives to nobody.
fn check_flush_fits(db: &DB, root: &Path) -> io::Result<()> {
    let bytes = db.property_int_value("rocksdb.cur-size-all-mem-tables").map_err(to_io_error)?.unwrap_or(0);

    let probe = rustix::fs::open(root, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())
        .and_then(|file| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes));
    match probe {
        Err(error @ rustix::io::Errno::NOSPC) => Err(error.into()),
        // Not every file system supports the probe.
        _ => Ok(()),
    }
}

/// Writes each record once. A snapshot keeps the old files meanwhile, so a second pass would need space for two more copies.
fn defragment(db: &DB) -> io::Result<()> {
    let l0_files = || db.property_int_value("rocksdb.num-files-at-level0").map_err(to_io_error);
    let is_due =
        |files: Option<u64>| files.is_some_and(|files| files >= u64::from(L0_COMPACTION_TRIGGER.unsigned_abs()));
    if is_due(l0_files()?) {
        return Ok(());
    }

    db.flush().map_err(to_io_error)?;
    if !is_due(l0_files()?) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
    }

    Ok(())
}

struct RocksBatch(WriteBatch);

impl Batch for RocksBatch {
    /// Growing by doubling would copy the batch again, and briefly hold it twice.
    fn reserve(&mut self, bytes: usize) {
        if self.0.is_empty() {
            self.0 = WriteBatch::with_capacity_bytes(bytes);
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.put(key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.0.delete(key);
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.0.delete_range(from, to);
    }
}

/// Rejects a directory that has SST files but no CURRENT file; RocksDB would create an empty database there.
fn check_current_file(path: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };

    let names = entries.map(|entry| entry.map(|entry| entry.file_name())).collect::<io::Result<Vec<_>>>()?;
    // A directory without SST files may just have been created.
    let sst_file = names.iter().find(|name| name.to_string_lossy().ends_with(".sst"));

    match sst_file {
        Some(sst_file) if !names.iter().any(|name| name == "CURRENT") => {
            let text = format!(
                "{} is damaged: it holds {} and has no file CURRENT. {REPAIR_HINT}",
                path.display(),
                sst_file.to_string_lossy()
            );
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        }
        _ => Ok(()),
    }
}

fn to_io_error(error: rocksdb::Error) -> io::Error {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => {
            io::Error::new(io::ErrorKind::InvalidData, format!("the state is damaged: {error}. {REPAIR_HINT}"))
        }
        _ if is_disk_full(&error) => io::Error::new(io::ErrorKind::StorageFull, format!("state: {error}")),
        _ => io::Error::other(format!("state: {error}")),
    }
}

/// The binding does not expose RocksDB's subcodes.
fn is_disk_full(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError && error.as_ref().contains("No space left on device")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn full_memtable_is_flushed_without_another_write() {
        let root = tempfile::tempdir().unwrap();
        let mut engine = Rocks::new(root.path()).open("state").unwrap();

        let value = vec![7; 4096];
        let records = (MEMTABLE_BYTES + (4 << 20)) / value.len();
        let written = engine.write(&mut |batch| {
            (0..records).for_each(|n| batch.put(&n.to_be_bytes(), &value));
            Ok(())
        });
        written.unwrap();

        let files = || std::fs::read_dir(root.path().join("state")).unwrap().map(|file| file.unwrap().path());
        let deadline = Instant::now() + Duration::from_secs(60);
        while !files().any(|path| path.extension().is_some_and(|end| end == "sst")) {
            assert!(Instant::now() < deadline, "no flush has started");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}
