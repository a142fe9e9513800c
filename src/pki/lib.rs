//! Keys and certificates of a cluster: its own authority, hosts, people.
//!
//! What lives here: making and signing them, their files, and the rules of revocation. What must not: who may have one (that is decided by whoever
//! calls), connections, and the forms in which other programs carry credentials (kubeconfigs are `cli`'s).

mod authority;
mod diagnose;
mod files;
mod identity;
mod profile;
mod request;
mod revocation;
mod signer;

pub use authority::{Authority, Credentials, PkiError};
pub use diagnose::diagnose;
pub use files::{write_private, write_public};
pub use identity::{HostIdentity, MASTERS_GROUP, NODES_GROUP, group_of};
pub use profile::{CLIENT_DAYS, HOST_DAYS, HostProfile, validate_host_name};
pub use request::{HostKey, days_left, key_of_request, pin, pin_der};
pub use revocation::{MEMBER_RECORDS, REVOCATIONS, Rejection, Revocation, RevocationList};
pub use signer::Signer;

#[cfg(test)]
mod pki_tests;
