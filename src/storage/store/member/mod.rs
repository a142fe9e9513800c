//! A running Raft member: leadership, linearizable reads, proposals and background tasks.

mod admission;
pub(crate) mod bootstrap;
mod campaign;
mod compact_log;
mod core;
mod election_timer;
mod expiry;
mod forward;
mod heartbeats;
mod leadership;
mod lease;
mod membership;
mod metrics;
mod origins;
mod own_writes;
mod priority;
mod propose;
mod reads;
mod runtime;
mod schedule;
mod sizes;
mod stall;
mod tasks;
mod tiebreaker;
mod watchdog;

pub(crate) use admission::{Admission, Capacity};
pub(crate) use campaign::campaign_on_silence;
pub(crate) use compact_log::compact_log;
pub(crate) use core::{Core, RaftState};
pub(crate) use election_timer::switch_election_timer;
pub(crate) use forward::{Attempt, Forwarding, serve_forwarding};
pub(crate) use heartbeats::send_heartbeats;
pub(crate) use leadership::follow_leadership;
pub(crate) use lease::Lease;
pub(crate) use membership::{
    RESOURCE as MEMBERS, is_removed, is_removed_by_name, is_superseded, reconcile_members, voter_record_ops,
};
pub use membership::{last_member_id, was_removed};
pub(crate) use origins::Origins;
pub(crate) use own_writes::OwnWrites;
pub use priority::raise_priority;
pub(crate) use reads::{ReadGate, serve_reads};
pub(crate) use runtime::RaftThread;
pub(crate) use schedule::Schedule;
pub(crate) use sizes::Sizes;
pub(crate) use stall::watch_disk;
pub(crate) use tasks::{compact_history, watch_health};
pub use tiebreaker::is_tiebreaker;
pub(crate) use tiebreaker::{hand_over_leadership, publish_preference};
