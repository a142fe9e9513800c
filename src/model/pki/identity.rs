//! The host that a certificate identifies.

use raftsman_config::Role;
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Organization of masters' certificates.
pub const MASTERS_GROUP: &str = "raftsman:masters";
/// Organization of nodes' certificates.
pub const NODES_GROUP: &str = "system:nodes";

/// Marks serial numbers that carry the issue time. `notBefore` is unsuitable, because it is backdated against clock
/// skew.
const SERIAL_MARKER: &[u8; 4] = b"rfts";

/// Name, roles and age of a master's or node's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostIdentity {
    /// Host name: the common name without its role prefix.
    pub name: String,
    /// The roles that the certificate's organizations grant.
    pub roles: Vec<Role>,
    /// Time of issue in Unix milliseconds, which renewals keep; `notBefore` for certificates that do not record it.
    pub issued_at: i64,
    /// IP addresses among the subject alternative names.
    pub addresses: Vec<IpAddr>,
}

impl HostIdentity {
    /// Reads a DER certificate. `None` if it is malformed or grants no host role. Does not verify the signature.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        Self::from_certificate(&X509Certificate::from_der(der).ok()?.1)
    }

    pub(crate) fn from_certificate(certificate: &X509Certificate<'_>) -> Option<Self> {
        let subject = certificate.subject();
        let common_name = subject.iter_common_name().next()?.as_str().ok()?;
        let groups: Vec<&str> = subject.iter_organization().filter_map(|group| group.as_str().ok()).collect();
        let issued_at = issue_time(certificate.raw_serial())
            .unwrap_or_else(|| certificate.validity().not_before.timestamp().saturating_mul(1000));
        let names = certificate.subject_alternative_name().ok().flatten();
        let addresses = names.iter().flat_map(|names| &names.value.general_names).filter_map(ip_address).collect();
        Some(Self { addresses, ..Self::from_subject(common_name, &groups, issued_at)? })
    }

    /// The host with this common name and these organizations. `None` if they grant no host role.
    pub fn from_subject(common_name: &str, groups: &[impl AsRef<str>], issued_at: i64) -> Option<Self> {
        let granted = |role: &Role| groups.iter().any(|group| group.as_ref() == group_of(*role));
        let roles: Vec<Role> = [Role::Master, Role::Node].into_iter().filter(granted).collect();
        let name = common_name.rsplit(':').next().unwrap_or_default().to_owned();
        (!roles.is_empty()).then_some(Self { name, roles, issued_at, addresses: Vec::new() })
    }
}

/// The organization that grants a role.
pub fn group_of(role: Role) -> &'static str {
    match role {
        Role::Master => MASTERS_GROUP,
        Role::Node => NODES_GROUP,
    }
}

/// A 20-byte serial number: marker, time of issue, and a hash of the key and the clock that keeps it unique.
pub(crate) fn serial_number(issued_at: i64, key: &[u8]) -> Vec<u8> {
    let now = jiff::Timestamp::now().as_nanosecond();
    let hash = Sha256::new().chain_update(key).chain_update(now.to_be_bytes()).finalize();
    SERIAL_MARKER.iter().chain(&issued_at.to_be_bytes()).chain(hash.iter().take(8)).copied().collect()
}

pub(crate) fn issue_time(serial: &[u8]) -> Option<i64> {
    serial.strip_prefix(SERIAL_MARKER)?.first_chunk().copied().map(i64::from_be_bytes)
}

pub(crate) fn ip_address(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else { return None };
    <[u8; 4]>::try_from(*bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()
}
