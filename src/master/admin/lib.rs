//! Administration of a running cluster: its members, its certificates and keys, and support bundles.
//!
//! [`MemberOperations`] and [`SupportOperations`] serve the routes below `/raftsman/v1/` that the `raftsman` commands call,
//! and [`MembershipService`] serves what masters ask each other on their behalf. Members and certificates share a crate
//! because each needs the other: a join issues a certificate, and a rotation waits for every member.

mod certificates;
mod members;
mod support;

pub use certificates::{CaRotation, Certificates, CsrSigner, Problems, TokenKeyRotation};
pub use members::{
    ChangeForwarder, JoinHandler, MemberOperations, MemberStatus, MemberSurvey, MembershipService, fetch_keys,
    warn_while_isolated,
};
pub use support::SupportOperations;
