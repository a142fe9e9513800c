//! A key-value engine on simulated files: an in-memory map that a flush writes as one table.
//!
//! Like RocksDB, it applies batches atomically, loses unflushed writes, may flush on any write, and checksums its
//! files.

use crate::codec::{decode, encode};
use crate::disk::{Batch, Engine, EngineFactory, Maintenance, ScanVisitor};
use crate::files::{Files, Tree};
use crate::rt::Context;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Probability, in millionths, that a write triggers a flush.
const FLUSH_PPM: u64 = 5_000;

/// The file that names the current table.
const CURRENT: &str = "CURRENT";

type Map = BTreeMap<Vec<u8>, Vec<u8>>;

pub(crate) struct SimEngineFactory {
    pub(crate) tree: Arc<dyn Tree>,
    pub(crate) context: Arc<Context>,
}

impl EngineFactory for SimEngineFactory {
    fn open(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        let files = self.tree.directory(name)?;

        let mut map = Map::new();
        let mut number = 0;
        let existing = files.list()?;
        if existing.iter().any(|existing| existing == CURRENT) {
            number = decode(&read_checksummed(&*files, CURRENT)?)?;
            map = decode(&read_checksummed(&*files, &table_name(number))?)?;
            // A power loss may have undone their removal.
            for old in existing.iter().filter(|existing| existing.ends_with(".sst") && **existing != table_name(number))
            {
                files.remove(old)?;
            }
        }

        let tree = self.tree.clone();
        let name = name.to_owned();
        let database = Database { tree, name, files, map, number };
        Ok(Box::new(SimEngine { database: Arc::new(Mutex::new(database)), context: self.context.clone() }))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        self.open(name)
    }
}

struct SimEngine {
    database: Arc<Mutex<Database>>,
    context: Arc<Context>,
}

struct Database {
    tree: Arc<dyn Tree>,
    name: String,
    files: Arc<dyn Files>,
    map: Map,
    /// Number of the newest table.
    number: u64,
}

fn table_name(number: u64) -> String {
    format!("{number:06}.sst")
}

fn read_checksummed(files: &dyn Files, name: &str) -> io::Result<Vec<u8>> {
    let file = files.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("{}/{name} is damaged", files.display_path()));
    let (content, sum) = bytes.split_last_chunk::<4>().ok_or_else(damaged)?;
    if crc32fast::hash(content).to_le_bytes() != *sum {
        return Err(damaged());
    }
    let length = content.len();
    bytes.truncate(length);
    Ok(bytes)
}

fn write_checksummed(files: &dyn Files, name: &str, bytes: &[u8]) -> io::Result<()> {
    if files.list()?.iter().any(|existing| existing == name) {
        files.remove(name)?;
    }
    let file = files.create(name)?;
    file.write_at(&[bytes, &crc32fast::hash(bytes).to_le_bytes()].concat(), 0)?;
    file.sync_data()
}

fn set_current(files: &dyn Files, number: u64) -> io::Result<()> {
    write_checksummed(files, "CURRENT.new", &encode(&number)?)?;
    files.sync_dir()?;
    files.rename("CURRENT.new", CURRENT)?;
    files.sync_dir()
}

impl Database {
    fn flush(&mut self) -> io::Result<()> {
        let old = self.number;
        write_checksummed(&*self.files, &table_name(old + 1), &encode(&self.map)?)?;
        set_current(&*self.files, old + 1)?;
        self.number += 1;
        if old > 0 { self.files.remove(&table_name(old)) } else { Ok(()) }
    }

    fn checkpoint(&mut self, name: &str) -> io::Result<()> {
        self.flush()?;
        let copy = self.tree.directory(name)?;
        self.tree.link(&table_name(self.number), &self.name, name)?;
        set_current(&*copy, self.number)
    }
}

impl Engine for SimEngine {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.database.lock().map.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], from: &[u8], each: ScanVisitor<'_>) -> io::Result<()> {
        let database = self.database.lock();
        for (key, value) in database.map.range(from.to_vec()..).take_while(|(key, _)| key.starts_with(prefix)) {
            if !each(key, value)? {
                break;
            }
        }
        Ok(())
    }

    fn write(&mut self, fill: &mut dyn FnMut(&mut dyn Batch) -> io::Result<()>) -> io::Result<()> {
        let mut batch = SimBatch::default();
        fill(&mut batch)?;
        let mut database = self.database.lock();
        for change in batch.0 {
            match change {
                Change::Put(key, value) => {
                    database.map.insert(key, value);
                }
                Change::Delete(key) => {
                    database.map.remove(&key);
                }
                Change::DeleteRange(from, to) => database.map.retain(|key, _| *key < from || *key >= to),
            }
        }

        let flushed = if self.context.next_random() % 1_000_000 < FLUSH_PPM { database.flush() } else { Ok(()) };
        match flushed {
            // The batch is written, and a later flush includes it.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            flushed => flushed,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.database.lock().flush()
    }

    fn maintenance(&self) -> Maintenance {
        let weak = Arc::downgrade(&self.database);
        let open = move || weak.upgrade().ok_or_else(|| io::Error::other("the database is closed"));
        let copied = open.clone();
        let copy = move |name: &str| copied()?.lock().checkpoint(name);
        // A flush writes only live data and removes the previous table.
        let compact = move || open()?.lock().flush();
        Maintenance { checkpoint: Box::new(copy), compact: Box::new(compact.clone()), defragment: Box::new(compact) }
    }
}

#[derive(Default)]
struct SimBatch(Vec<Change>);

enum Change {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    DeleteRange(Vec<u8>, Vec<u8>),
}

impl Batch for SimBatch {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.push(Change::Put(key.to_vec(), value.to_vec()));
    }

    fn delete(&mut self, key: &[u8]) {
        self.0.push(Change::Delete(key.to_vec()));
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.0.push(Change::DeleteRange(from.to_vec(), to.to_vec()));
    }
}
