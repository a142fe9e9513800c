//! Member records: kept for every past and present member, in addition to Raft's membership, so that IDs are never
//! reused and a new leader can finish what the previous one started.

use crate::raft::types::Member;
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Resource, Txn, View};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The resource under which records are stored. It is not served by the API.
pub(crate) const RESOURCE: &str = "raftsman.io/members";

/// The desired role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DesiredRole {
    /// Votes, or will once it has caught up.
    Voter,
    Learner,
    /// Removed, or being removed.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) wants: DesiredRole,
    /// The member to remove when this one is promoted.
    #[serde(default)]
    pub(crate) replaces: Option<u64>,
    /// The key of the host that asked to join; empty for founding members.
    #[serde(default)]
    pub(crate) key: String,
}

/// All records, each with its revision.
pub(crate) type Records = BTreeMap<u64, (Record, u64)>;

fn resource() -> Resource {
    Resource::from(RESOURCE)
}

fn key(id: u64) -> Key {
    Key::new(&resource(), "", &id.to_string())
}

/// Returns all records. An unreadable one was written by a newer version; its ID counts as used.
pub(crate) fn records(view: &View) -> Records {
    let Some(table) = view.table(&resource()) else { return Records::new() };

    let read = |object: &Arc<Object>| {
        let id: u64 = object.key.name().parse().ok()?;
        let record = serde_json::from_slice(&object.json()).unwrap_or_else(|_| Record {
            id,
            name: String::new(),
            address: String::new(),
            wants: DesiredRole::Learner,
            replaces: None,
            key: String::new(),
        });
        Some((id, (record, object.revision)))
    };

    table.list(None, None).filter_map(read).collect()
}

/// Whether the member's record says that it is removed. Together with the applied membership this is definite: the
/// record is written before the membership changes, and IDs are never reused.
pub(crate) fn is_removed(view: &View, id: u64) -> bool {
    let Some(object) = view.get(&key(id)) else { return false };
    serde_json::from_slice::<Record>(&object.json()).is_ok_and(|record| record.wants == DesiredRole::Gone)
}

/// Whether a member of this name was removed and no current member has the name.
pub(crate) fn is_removed_by_name(view: &View, name: &str) -> bool {
    let mut named = records(view).into_values().filter(|(record, _)| record.name == name).peekable();
    named.peek().is_some() && named.all(|(record, _)| record.wants == DesiredRole::Gone)
}

/// For offline use: builds a record for each member, to be promoted once it has caught up.
pub(crate) fn voter_record_ops<'a>(
    members: impl IntoIterator<Item = (u64, &'a Member)>,
) -> Result<Vec<Op>, serde_json::Error> {
    let op = |(id, member): (u64, &Member)| {
        let Member { name, address } = member.clone();
        let record = Record { id, name, address, wants: DesiredRole::Voter, replaces: None, key: String::new() };
        let body = Body::plain(serde_json::to_vec(&record)?);
        Ok(Op::Put { key: key(id), meta: Arc::new(Meta::default()), body })
    };
    members.into_iter().map(op).collect()
}

/// Builds a transaction that writes the record if its revision is still `before` (`None`: absent) and the term is
/// unchanged.
pub(crate) fn write(record: &Record, before: Option<u64>, term: u64) -> Result<Txn, serde_json::Error> {
    let key = key(record.id);
    let unchanged = match before {
        Some(revision) => Compare::Revision(key.clone(), revision),
        None => Compare::Absent(key.clone()),
    };
    let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(serde_json::to_vec(record)?) };
    Ok(Txn { compares: vec![Compare::Term(term), unchanged], ops: vec![op], origin: None })
}
