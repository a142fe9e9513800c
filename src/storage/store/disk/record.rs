//! Keys and record formats of the state database.

use crate::codec::{encode_into, encode_length};
use crate::raft::types::{LogId, Membership};
use raftsman_state::{Applied, Body, BodyParts, Change, Key, Meta, Object, Origin, State};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// How far the log is applied. Written in the same batch as the data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) revision: u64,
    pub(crate) term: u64,
    pub(crate) epoch: u64,
    pub(crate) base_floor: u64,
}

impl Progress {
    /// The progress of a state after a log entry.
    pub(crate) fn from_state(state: &State, applied: Option<LogId>, membership: &Arc<Membership>) -> Self {
        Self {
            applied,
            membership: membership.clone(),
            revision: state.revision(),
            term: state.term(),
            epoch: state.epoch(),
            base_floor: state.base_floor(),
        }
    }
}

/// A change without its previous object, so that the previous object can be freed.
pub(super) struct PendingChange {
    pub(super) object: Arc<Object>,
    /// The revision of the previous change; 0 if there is none.
    pub(super) previous: u64,
    pub(super) deleted: bool,
}

impl From<&Change> for PendingChange {
    fn from(change: &Change) -> Self {
        let previous = change.previous.as_ref().map_or(0, |previous| previous.revision);
        Self { object: change.object.clone(), previous, deleted: change.deleted }
    }
}

/// One change as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) key: Key,
    /// The revision of the previous change; 0 if there is none.
    pub(crate) previous: u64,
    /// The object; `None` for a deletion.
    pub(crate) content: Option<(Arc<Meta>, Body)>,
}

impl Record {
    /// Appends the encoded record of a change, copying its JSON only once.
    pub(super) fn encode(change: &PendingChange, out: &mut Vec<u8>) -> io::Result<()> {
        let object = &change.object;
        encode_into(&(&object.key, change.previous), out)?;
        if change.deleted {
            return encode_into(&None::<()>, out);
        }

        // postcard's tag for `Some`.
        out.push(1);
        encode_into(&*object.meta, out)?;

        let BodyParts { before, after, at } = object.body_parts();
        encode_length(before.len() + after.len(), out);
        out.extend_from_slice(&before);
        out.extend_from_slice(&after);
        encode_into(&at, out)
    }
}

/// The effects of one applied log entry on the database.
#[derive(Debug, Default)]
pub(crate) struct AppliedEntry {
    pub(crate) applied: Applied,
    pub(crate) origin: Option<Origin>,
}

pub(crate) const PROGRESS: &[u8] = b"p";
pub(crate) const CHANGE: u8 = b'c';
pub(crate) const FLOOR: u8 = b'f';
pub(crate) const SESSION: u8 = b's';

pub(crate) fn change_key(revision: u64) -> Vec<u8> {
    encode_key(CHANGE, &[revision])
}

pub(crate) fn floor_key(resource: &str) -> Vec<u8> {
    let mut key = vec![FLOOR];
    key.extend_from_slice(resource.as_bytes());
    key
}

pub(crate) fn session_key(member: u64) -> Vec<u8> {
    encode_key(SESSION, &[member])
}

/// Parses the numbers of a key built by the functions above. Returns `None` if it has another form.
pub(crate) fn parse_key<const N: usize>(tag: u8, key: &[u8]) -> Option<[u64; N]> {
    let rest = key.strip_prefix(&[tag])?;
    if rest.len() != N * 8 {
        return None;
    }
    let mut out = [0; N];
    for (number, bytes) in out.iter_mut().zip(rest.as_chunks().0) {
        *number = u64::from_be_bytes(*bytes);
    }
    Some(out)
}

fn encode_key(tag: u8, values: &[u64]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + values.len() * 8);
    key.push(tag);
    for number in values {
        key.extend_from_slice(&number.to_be_bytes());
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use raftsman_state::Resource;

    #[test]
    fn a_change_is_encoded_as_its_record() {
        let key = Key::new(&Resource::new("apps", "deployments"), "default", "web");
        let meta = Arc::new(Meta { uid: "u".into(), labels: vec![("a".into(), "b".into())], ..Meta::default() });
        let long = format!("{{\"metadata\":{{\"resourceVersion\":\"\"}},\"x\":\"{}\"}}", "y".repeat(20_000));
        let spliced = Body::spliced(long, 32).unwrap();

        for body in [Body::plain("{}"), spliced, Body::plain("")] {
            let object = Arc::new(Object::new(key.clone(), meta.clone(), &body, 77));
            let older = Arc::new(Object::new(key.clone(), meta.clone(), &Body::plain("old"), 5));
            for (previous, deleted) in [(None, false), (Some(older.clone()), false), (Some(older), true)] {
                let number = previous.as_ref().map_or(0, |previous| previous.revision);
                let content = (!deleted).then(|| (meta.clone(), body.clone()));
                let record = Record { key: key.clone(), previous: number, content };
                let change = Change { revision: 77, object: object.clone(), previous, deleted };

                let mut out = vec![9];
                Record::encode(&(&change).into(), &mut out).unwrap();
                assert_eq!(out[1..], encode(&record).unwrap());
            }
        }
    }
}
