//! Feature levels, which gate changes during rolling upgrades (like etcd's cluster version).
//!
//! Any change to what [`crate::State::apply`] does, or to what is stored, raises [`LEVEL`] and takes effect only once
//! the cluster level has reached it, that is, once every member runs a binary that supports it. The cluster level never
//! decreases, and a binary below it must not take part.

use crate::{Body, Compare, Key, Meta, Op, Resource, Txn, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// The feature level of this binary.
pub const LEVEL: u32 = 5;

/// The lowest level of a binary that can run in one cluster with this one. Stored data of any level still opens.
///
/// Nothing is gated on this level or a lower one: the cluster level is below it only while new binaries start on old data.
pub const OLDEST_PEER: u32 = 4;

/// The feature level of each member, by member ID. Not served by the API.
const MEMBERS: &str = "raftsman/members";
/// The resource that holds the cluster level. Not served by the API.
pub const CLUSTER: &str = "raftsman/cluster";

fn member_key(member: u64) -> Key {
    Key::new(&Resource::from(MEMBERS), "", &member.to_string())
}

fn cluster_key() -> Key {
    Key::new(&Resource::from(CLUSTER), "", "level")
}

fn read(view: &View, key: &Key) -> Option<u32> {
    let value: Value = serde_json::from_slice(&view.get(key)?.json()).ok()?;
    value["level"].as_u64().and_then(|level| u32::try_from(level).ok())
}

fn put(key: Key, level: u32, version: &str) -> Op {
    let body = Body::plain(json!({ "level": level, "version": version }).to_string());
    Op::Put { key, meta: Arc::new(Meta::default()), body }
}

/// The cluster level, which gates new features. 0 until the first leader has set it.
pub fn cluster_level(view: &View) -> u32 {
    read(view, &cluster_key()).unwrap_or(0)
}

/// The level that a member has reported.
pub fn member_level(view: &View, member: u64) -> Option<u32> {
    read(view, &member_key(member))
}

/// Returns a transaction that records a member's level, or `None` if it is already recorded.
pub fn report(view: &View, member: u64, level: u32, version: &str) -> Option<Txn> {
    if member_level(view, member) == Some(level) {
        return None;
    }
    Some(Txn { compares: Vec::new(), ops: vec![put(member_key(member), level, version)], origin: None })
}

/// Returns a transaction that raises the cluster level to the minimum that `members` have reported, or `None` if there
/// is nothing to raise or a member has not reported. It only commits in the leader's `term`.
pub fn raise(view: &View, members: &[u64], term: u64) -> Option<Txn> {
    let reported: Option<Vec<u32>> = members.iter().map(|member| member_level(view, *member)).collect();
    let lowest = reported?.into_iter().min()?;
    if lowest <= cluster_level(view) {
        return None;
    }
    let key = cluster_key();
    let unchanged = match view.get(&key) {
        Some(object) => Compare::Revision(key.clone(), object.revision),
        None => Compare::Absent(key.clone()),
    };
    Some(Txn { compares: vec![Compare::Term(term), unchanged], ops: vec![put(key, lowest, "")], origin: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::State;

    fn report_level(state: &mut State, member: u64, level: u32) {
        if let Some(txn) = report(&state.view(), member, level, "1.2.3") {
            state.apply(4, &txn);
        }
    }

    #[test]
    fn cluster_level_is_the_minimum_and_never_decreases() {
        let mut state = State::default();
        assert_eq!(cluster_level(&state.view()), 0);

        report_level(&mut state, 1, 2);
        report_level(&mut state, 2, 3);
        assert_eq!(raise(&state.view(), &[1, 2, 3], 4), None, "member 3 has not reported");
        assert_eq!(raise(&state.view(), &[], 4), None);

        report_level(&mut state, 3, 2);
        let txn = raise(&state.view(), &[1, 2, 3], 4).unwrap();
        state.apply(4, &txn);
        assert_eq!(cluster_level(&state.view()), 2);

        assert_eq!(raise(&state.view(), &[1, 2, 3], 4), None, "already raised");
        assert_eq!(report(&state.view(), 3, 2, "1.2.3"), None, "already recorded");

        // Upgrade two members, then downgrade one.
        report_level(&mut state, 1, 3);
        report_level(&mut state, 3, 3);
        let stale = raise(&state.view(), &[1, 2, 3], 3).unwrap();
        assert!(state.apply(4, &stale).changes.is_empty(), "proposed by a former leader");
        state.apply(4, &raise(&state.view(), &[1, 2, 3], 4).unwrap());

        report_level(&mut state, 2, 1);
        assert_eq!(raise(&state.view(), &[1, 2, 3], 4), None);
        assert_eq!(cluster_level(&state.view()), 3);
    }
}
