//! A copy's directories: creating, loading, recovering and deleting them. Everything here blocks.
//!
//! `VOLUME/image` holds the image and its record, and `VOLUME/log-LINEAGE` the log. The record is written last, so a
//! copy whose creation was interrupted is damaged rather than empty.

use crate::device::BLOCK_SIZE;
use crate::error::Error;
use crate::group::Group;
use crate::host::Environment;
use crate::image::Image;
use crate::machine::Machine;
use crate::meta::{Horizon, Meta, MetaFile};
use crate::protocol::Cursor;
use crate::types::{CommittedLeaderId, CopyId, Lineage, LogId, Membership, Vote, term_of};
use raftsman_raft::files::{Files, Lock};
use raftsman_raft::log::{LogOptions, OpenLog};
use raftsman_raft::rt::Runner;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

const REPAIR_HINT: &str = "Replace this copy with a new one";

/// A recovery replays the log in pieces of this size.
const REPLAY_BYTES: usize = 4 << 20;

pub(crate) enum Role {
    /// The only member of a new lineage.
    Founder,
    /// An empty copy, which waits to be added to its group.
    Joiner(Lineage),
}

pub(crate) struct Storage {
    pub(crate) environment: Arc<Environment>,
    pub(crate) volume: String,
    pub(crate) runner: Arc<Runner>,
}

impl Storage {
    fn image_directory(&self) -> String {
        format!("{}/image", self.volume)
    }

    fn log_directory(&self, lineage: Lineage) -> String {
        format!("{}/log-{lineage}", self.volume)
    }

    pub(crate) fn create(&self, role: &Role, size: u64) -> Result<(), Error> {
        let tree = &self.environment.tree;
        if tree.exists(&self.volume).map_err(Error::Io)? {
            return Err(Error::Exists);
        }

        // No group knows the copy yet, so a failed attempt may be removed, and must be: it would hold the space.
        self.write_new(role, size).map_err(|error| {
            if let Err(error) = self.remove() {
                tracing::warn!(%error, volume = self.volume, "failed to remove an incomplete copy");
            }
            Error::Io(error)
        })
    }

    fn write_new(&self, role: &Role, size: u64) -> io::Result<()> {
        let chunk_blocks = self.environment.options.chunk_blocks;
        let files = self.environment.tree.directory(&self.image_directory())?;
        let image = Image::create(&*files, chunk_blocks)?;
        image.reserve(size)?;
        image.initialize(0..size / BLOCK_SIZE)?;
        image.sync()?;
        files.sync_dir()?;

        let empty = Group { size, ..Group::default() };
        let (id, group) = match role {
            Role::Joiner(lineage) => (CopyId::new_member(*lineage), empty),
            Role::Founder => {
                let id = CopyId::new_lineage();
                (id, self.found_group(id, empty, 0)?)
            }
        };
        let meta = Meta {
            volume: self.volume.clone(),
            id,
            chunk_blocks,
            log: self.environment.options.log_budget(size),
            capacity: size,
            group,
            is_transferred: false,
            horizon: Horizon::default(),
            cursor: Cursor::default(),
            ended_epoch: 0,
            is_retired: false,
            recovering: None,
            previous: None,
        };

        self.create_log(&meta)?;
        self.environment.tree.sync("")?;
        MetaFile::create(&*files, &meta)
    }

    /// Continues a state as a group of this copy alone. Indexes go on, so that the chunks' versions stay valid.
    fn found_group(&self, id: CopyId, from: Group, last_term: u64) -> io::Result<Group> {
        let index = from.applied.map_or(0, |applied| applied.index()) + 1;
        let applied = Some(LogId::new(CommittedLeaderId::new(last_term + 1), index));

        let nodes = BTreeMap::from([(id.member, self.environment.node.clone())]);
        let voters = openraft::Membership::new(vec![BTreeSet::from([id.member])], nodes).map_err(io::Error::other)?;

        Ok(Group { applied, membership: Membership::new(applied, voters), ..from })
    }

    /// Creates a log that begins after the record's checkpoint. So every joiner gets a transfer first.
    fn create_log(&self, meta: &Meta) -> io::Result<()> {
        let files = self.environment.tree.directory(&self.log_directory(meta.id.lineage))?;
        let mut appender = self.open_log(files, meta)?.appender;
        appender.create_spares()?;
        if let Some(applied) = meta.group.applied {
            appender.set_vote(Vote::new(term_of(&applied), meta.id.member));
            appender.purge(applied)?;
        }

        appender.close()
    }

    fn open_log(&self, files: Arc<dyn Files>, meta: &Meta) -> io::Result<OpenLog> {
        let segment_bytes = meta.log.segment_bytes();
        let options = LogOptions {
            // One segment is always in use.
            max_spares: meta.log.segments() as usize - 1,
            group_bytes: (segment_bytes as usize / 4).min(1 << 20),
            buffer_bytes: 256 << 10,
            ..LogOptions::new(self.runner.clone(), segment_bytes, REPAIR_HINT)
        };

        OpenLog::open(files, &format!("{}/{}", self.volume, meta.id.lineage), meta.id.member, options)
    }

    fn lock(&self) -> Result<(Arc<dyn Files>, Lock), Error> {
        if !self.environment.tree.exists(&self.volume).map_err(Error::Io)? {
            return Err(Error::NotFound);
        }

        let files = self.existing_directory(&self.image_directory())?;
        let lock = files.lock().map_err(Error::Io)?;
        Ok((files, lock))
    }

    fn existing_directory(&self, name: &str) -> Result<Arc<dyn Files>, Error> {
        let tree = &self.environment.tree;
        if !tree.exists(name).map_err(Error::Io)? {
            return Err(damaged(format!("{}/{name} is missing", tree.display_path())));
        }

        tree.directory(name).map_err(Error::Io)
    }

    /// Loads the copy, after completing an interrupted recovery.
    pub(crate) fn load(&self) -> Result<(Machine, OpenLog), Error> {
        let (machine, log) = self.load_as_is()?;
        let Some(id) = machine.meta().recovering else { return Ok((machine, log)) };

        self.complete_recovery(&machine, &log, id).map_err(classify)?;
        drop((machine, log));
        self.load_as_is()
    }

    fn load_as_is(&self) -> Result<(Machine, OpenLog), Error> {
        let (files, lock) = self.lock()?;
        let (meta_file, meta) = MetaFile::open(&*files).map_err(classify)?;
        if meta.volume != self.volume {
            return Err(Error::Refused(format!("{} belongs to volume {}", files.display_path(), meta.volume)));
        }
        if meta.is_retired {
            return Err(damaged("its disk has lost writes that it had acknowledged".into()));
        }

        let log_files = self.existing_directory(&self.log_directory(meta.id.lineage))?;
        if !OpenLog::exists(&*log_files).map_err(Error::Io)? {
            return Err(damaged(format!("the log in {} is missing", log_files.display_path())));
        }
        let log = self.open_log(log_files, &meta).map_err(classify)?;

        let applied = meta.group.applied;
        if log.purged > applied || (log.last < applied && !meta.is_transferred) {
            return Err(damaged(format!("its log and its image in {} are of different ages", files.display_path())));
        }

        if let Some(previous) = meta.previous {
            self.environment.tree.remove(&self.log_directory(previous)).map_err(Error::Io)?;
        }

        let image = Image::open(&*files, meta.chunk_blocks, meta.capacity).map_err(classify)?;
        Ok((Machine::new(files, lock, image, meta_file, meta, log.last), log))
    }

    /// Records the decision to recover, if the copy still has all that was planned. [`Storage::load`] carries it out.
    pub(crate) fn begin_recovery(&self, id: CopyId, last: Option<LogId>) -> Result<(), Error> {
        let (machine, log) = self.load()?;
        let meta = machine.meta();
        let end = log.last.max(meta.group.applied);
        if meta.id != id || end < last || !meta.horizon.is_reached(end) {
            return Err(Error::Refused("the copy has changed since the recovery was planned; plan it again".into()));
        }

        machine.update_meta(|meta| meta.recovering = Some(CopyId::new_lineage())).map_err(Error::Io)
    }

    /// Applies the whole log: its uncommitted end may hold writes that were acknowledged by a lost copy.
    fn complete_recovery(&self, machine: &Machine, log: &OpenLog, id: CopyId) -> io::Result<()> {
        let next = || machine.view().group.applied.map_or(0, |applied| applied.index() + 1);
        let end = log.last.map_or(0, |last| last.index() + 1);
        while next() < end {
            let entries = log.log.range(next(), end, REPLAY_BYTES)?;
            if entries.first().is_none_or(|first| first.log_id.index() != next()) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the log lacks entry {}", next())));
            }
            entries.iter().try_for_each(|entry| machine.apply(entry).map(drop))?;
        }

        let old = machine.meta();
        let mut group = machine.prepare_checkpoint()?;
        group.epoch = group.epoch.max(old.ended_epoch);
        if let Some(holder) = &mut group.holder {
            holder.revoked = true;
        }

        let last_term = group.applied.as_ref().map_or(0, term_of);
        let new = Meta {
            id,
            group: self.found_group(id, group, last_term)?,
            horizon: Horizon::default(),
            cursor: Cursor::default(),
            is_transferred: false,
            recovering: None,
            previous: Some(old.id.lineage),
            ..old
        };

        self.create_log(&new)?;
        machine.sync_then_update_meta(|meta| *meta = new)
    }

    /// `expected` is `None` for a copy that cannot be opened.
    pub(crate) fn delete(&self, expected: Option<CopyId>) -> Result<(), Error> {
        match (self.load_as_is(), expected) {
            (Ok((machine, _log)), _) if Some(machine.meta().id) != expected => {
                Err(Error::Refused(format!("this node's copy is intact, and is {:x?}", machine.meta().id)))
            }
            (Ok(_) | Err(Error::Damaged(_)), _) => self.remove().map_err(Error::Io),
            (Err(Error::NotFound), _) => Ok(()),
            (Err(error), _) => Err(error),
        }
    }

    fn remove(&self) -> io::Result<()> {
        self.environment.tree.remove(&self.volume)?;
        self.environment.tree.sync("")
    }
}

fn damaged(reason: String) -> Error {
    Error::Damaged(format!("{reason}. {REPAIR_HINT}"))
}

/// Tells damage from errors that may pass.
fn classify(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => {
            Error::Damaged(error.to_string())
        }
        _ => Error::Io(error),
    }
}
