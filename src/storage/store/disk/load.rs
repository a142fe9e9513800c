//! Loads the in-memory state from its database.

use crate::codec::decode;
use crate::disk::db::StateDb;
use crate::disk::encrypted;
use crate::disk::record::{self, Progress, Record};
use crate::encryption::Encryptor;
use crate::files::REPAIR_HINT;
use crate::rt;
use raftsman_state::{Key, Loader, Object, Resource, SessionRecord, State};
use std::collections::BTreeMap;
use std::io;

/// A loaded state and its applied progress.
pub(crate) struct Loaded {
    pub(crate) state: State,
    pub(crate) progress: Progress,
}

struct StoredChange {
    key: Key,
    revision: u64,
    /// `None` for a deletion.
    object: Option<Object>,
}

pub(crate) fn load(db: &StateDb, encryptor: &Encryptor) -> io::Result<Loaded> {
    let progress = db.progress()?;

    let mut floors = Vec::new();
    db.scan(record::FLOOR, |key, value| {
        let name = std::str::from_utf8(key.get(1..).unwrap_or_default()).map_err(corrupt)?;
        floors.push((Resource::from(name), decode::<u64>(value)?));
        Ok(())
    })?;

    let sessions = sessions(db)?;
    let state =
        State::restored(progress.revision, progress.term, progress.epoch, progress.base_floor, floors, sessions);

    let mut loader = Loader::new(state);
    rt::pipeline(
        "raft-load",
        |emit| read_changes(db, encryptor, emit),
        |StoredChange { key, revision, object }| loader.add(&key, revision, object),
    )?;

    Ok(Loaded { state: loader.finish(), progress })
}

/// Reads, decrypts and decodes the changes in the order of their revisions.
fn read_changes(db: &StateDb, encryptor: &Encryptor, emit: &mut dyn FnMut(StoredChange)) -> io::Result<()> {
    db.scan(record::CHANGE, |key, value| {
        let revision = revision_of(key)?;
        let Record { key, content, .. } = encrypted::decrypt_record(encryptor, revision, value)?;
        let object = content.map(|(meta, body)| Object::new(key.clone(), meta, &body, revision));
        emit(StoredChange { key, revision, object });
        Ok(())
    })
}

/// Reads and decodes every record without keeping any.
pub(crate) fn verify(db: &StateDb, encryptor: &Encryptor) -> io::Result<()> {
    if db.progress()?.applied.is_none() {
        return Err(corrupt("the applied index"));
    }
    db.scan(record::FLOOR, |_, value| decode::<u64>(value).map(drop))?;
    drop(sessions(db)?);
    db.scan(record::CHANGE, |key, value| encrypted::decrypt_record(encryptor, revision_of(key)?, value).map(drop))
}

fn revision_of(key: &[u8]) -> io::Result<u64> {
    record::parse_key(record::CHANGE, key).map(|[revision]| revision).ok_or_else(|| corrupt("a change key"))
}

fn sessions(db: &StateDb) -> io::Result<BTreeMap<u64, SessionRecord>> {
    let mut sessions = BTreeMap::new();
    db.scan(record::SESSION, |key, value| {
        let [member] = record::parse_key(record::SESSION, key).ok_or_else(|| corrupt("a session key"))?;
        sessions.insert(member, decode(value)?);
        Ok(())
    })?;
    Ok(sessions)
}

fn corrupt(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the state is damaged: {what} is corrupt. {REPAIR_HINT}"))
}
