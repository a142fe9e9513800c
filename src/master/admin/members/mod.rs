//! Cluster membership at run time: forwarding changes to the leader, joining hosts by token, and collecting member
//! status.
//!
//! # Key distribution
//!
//! Every master holds the CA key and the service account signing key (`ca.key` and `sa.key`, mode 0600), so any master
//! can admit a host whichever others are lost. A joining host generates its own key, sends only a CSR, and receives a
//! certificate. The two cluster keys are never in that response: a new master fetches them over mutual TLS from another
//! master, which gives them only to a current member.

pub(crate) mod address;
mod encryption;
mod forward;
mod join;
mod keys;
mod names;
mod operations;
mod revocation;
mod service;
mod status;
#[cfg(test)]
mod tests;
mod token;
mod transfer_attempts;
mod unreachable;

pub use forward::ChangeForwarder;
pub use join::JoinHandler;
pub use keys::{fetch_keys, request_keys};
pub use operations::MemberOperations;
pub use service::MembershipService;
pub use status::{MemberStatus, MemberSurvey};
pub use unreachable::warn_while_isolated;
