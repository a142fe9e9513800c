//! Cluster PKI: the CA, and certificates for hosts and users.
//!
//! This crate generates and signs keys and certificates, stores their files, holds a running host's current
//! credentials and defines the revocation rules. It does not decide who may get a certificate (callers do), open
//! connections, or write kubeconfigs (see `client`).

mod bundle;
mod ca;
mod certificate;
mod credentials;
mod csr;
mod diagnose;
mod directory;
mod error;
mod files;
mod guard;
mod host_tls;
mod identity;
mod inventory;
mod key_link;
mod keys;
mod profile;
mod renewal;
mod revocation;
mod rotation;
mod signer;

pub use bundle::{CaBundle, CaCertificate, Phase, Position};
pub use ca::{CertificateAuthority, Credentials, generate_ca, generate_token_key};
pub use certificate::{CertificateInfo, issuer_generation};
pub use credentials::{Derived, HostCredentials, Pems};
pub use csr::{HostKey, csr_key_hash, days_left, pin, pin_der};
pub use diagnose::diagnose;
pub use directory::PkiDirectory;
pub use error::{CertificateError, CsrError, PkiError};
pub use files::{write_private, write_public};
pub use guard::RetirementGuard;
pub use host_tls::host_client_config;
pub use identity::{HostIdentity, MASTERS_GROUP, NODES_GROUP, group_of};
pub use inventory::INVENTORY_CONFIG_MAP;
pub use key_link::{MissingKey, move_and_link, move_credential_keys, write_key_file};
pub use keys::CaKeys;
pub use profile::{CLIENT_VALIDITY_DAYS, HOST_VALIDITY_DAYS, HostProfile};
pub use renewal::{NODE_RENEWAL_PATH, RENEWAL_ORDERS, RenewalOrder, RenewalRequest, RenewalResponse, VerifiedHost};
pub use revocation::{MEMBER_RECORDS, REVOCATIONS, Rejection, Revocation, RevocationList};
pub use rotation::{CA_RECORDS, CaRecord, ConnectionTimes, HOST_TRUST_ANNOTATION, HostTrust, UserConnections};
pub use signer::{Signer, SignerViolation};

#[cfg(test)]
mod tests;
