//! Membership changes at run time, planned by the leader and executed one at a time.
//!
//! The membership itself belongs to Raft: one log entry, or two (a joint and a final one) when the voters change. In
//! addition the state holds a record per member, written before the membership changes. The record prevents ID reuse,
//! proves that a member was removed, and tells the next leader what was started. So if a leader fails in the middle of
//! a change, the next one finishes it: it completes a joint membership, removes a voter that was left as a learner, and
//! promotes a learner that should vote once it has caught up. A change of which nothing reached the log is lost.

mod change;
mod keys;
mod plan;
mod reconcile;
mod record;
#[cfg(test)]
mod tests;
mod transfer;

pub(crate) use keys::is_superseded;
pub use keys::{last_member_id, was_removed};
pub(crate) use plan::{MAX_PROMOTION_LAG, Roster};
pub(crate) use reconcile::reconcile_members;
pub(crate) use record::{RESOURCE, is_removed, is_removed_by_name, voter_record_ops};
