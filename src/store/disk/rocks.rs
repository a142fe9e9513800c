//! RocksDB as the state engine. Its write-ahead log is off, because the Raft log has whatever a crash loses.

use crate::disk::engine::{Batch, Engine, EngineFactory, Maintenance, ScanVisitor};
use crate::files::REPAIR_HINT;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, CompactOptions, DB, DBCompressionType, Options, ReadOptions,
    WriteBatch, WriteOptions,
};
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
        options.set_write_buffer_size(64 << 20);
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
        self.db.write_opt(batch.0, &options).map_err(to_io_error)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.db.flush().map_err(to_io_error)
    }

    fn maintenance(&self) -> Maintenance {
        let (weak, root) = (Arc::downgrade(&self.db), self.root.clone());
        let open = move || weak.upgrade().ok_or_else(|| io::Error::other("the state database is closed"));
        let copied = open.clone();
        let copy = move |name: &str| {
            let db = copied()?;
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
        _ => io::Error::other(format!("state: {error}")),
    }
}
