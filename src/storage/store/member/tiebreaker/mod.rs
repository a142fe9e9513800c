//! Tiebreakers: voters that prefer not to lead.
//!
//! A tiebreaker has the full log and state, and follows the same rules and lease duration as any voter, so no safety
//! argument depends on this module. It only campaigns later, and transfers leadership when it has won. It must be able
//! to win: it may be the only running member with the newest entries.

mod handover;
mod record;

pub(crate) use handover::hand_over_leadership;
pub use record::is_tiebreaker;
pub(crate) use record::publish_preference;
