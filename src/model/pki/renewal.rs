//! Renewal of host certificates, and its messages.
//!
//! A renewal keeps the host's key and the certificate's issue time. A revocation therefore covers every renewal of the
//! certificates that it covers, whichever happens first and whatever the masters' clocks say.

use crate::ca::set_period;
use crate::certificate::verify_issued;
use crate::identity::serial_number;
use crate::{
    CertificateAuthority, CertificateError, CertificateInfo, HOST_VALIDITY_DAYS, HostIdentity, HostKey, HostProfile,
    Pems, PkiError,
};
use rcgen::{PublicKeyData as _, SubjectPublicKeyInfo};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Store table of [`RenewalOrder`]s by host name. The Kubernetes API does not serve it.
pub const RENEWAL_ORDERS: &str = "raftsman.io/renewals";

/// Where a node posts a [`RenewalRequest`]. It is on the API port, whose handshake needs no valid client certificate.
pub const NODE_RENEWAL_PATH: &str = "/raftsman/v1/certificates/node";

/// An administrator's order that a host renew its certificate now, also if it has expired. It serves once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RenewalOrder {
    /// Unix milliseconds.
    pub ordered_at: i64,
    /// A node's new addresses; empty to keep the current ones.
    pub addresses: Vec<IpAddr>,
    /// The administrator named this host. Only such an order readmits a certificate of a retired CA.
    pub is_named: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewalRequest {
    /// The current certificate, PEM.
    pub certificate: String,
    /// A CSR that is signed with the certificate's key, PEM. It only proves possession of that key.
    pub request: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewalResponse {
    /// PEM.
    pub certificate: String,
}

/// A host that has proved that it holds the key of its certificate. The certificate may be expired or revoked.
pub struct VerifiedHost {
    pub identity: HostIdentity,
    pub certificate: CertificateInfo,
    key: SubjectPublicKeyInfo,
}

impl VerifiedHost {
    /// Authenticates a renewal request against CA certificates in PEM.
    ///
    /// # Errors
    /// The certificate is not a host certificate of these CAs, or the CSR is not signed with its key.
    pub fn from_request(ca: &str, request: &RenewalRequest) -> Result<Self, PkiError> {
        Self::new(verify_issued(ca, &request.certificate)?, &request.request)
    }

    /// A master itself. It holds the CA's key, so its certificate may be from any CA, also from a retired one.
    ///
    /// # Errors
    /// The certificate is not a host certificate, or not that of the key.
    pub fn own(pems: &Pems) -> Result<Self, PkiError> {
        let certificate = CertificateInfo::parse(&pems.certificate)?;
        let request = HostKey::with_key(&certificate.common_name, &pems.key)?.request;
        Self::new(certificate, &request)
    }

    fn new(certificate: CertificateInfo, request: &str) -> Result<Self, PkiError> {
        let invalid = |error: CertificateError| PkiError::certificate("the host", error);
        let identity = certificate.host.clone().ok_or_else(|| invalid(CertificateError::NotAHost))?;

        let key = crate::csr::parse_and_verify("the host", request)?.public_key;
        if key.der_bytes() != certificate.public_key.as_slice() {
            return Err(invalid(CertificateError::KeyMismatch));
        }

        Ok(Self { identity, certificate, key })
    }

    /// The profile with the same name, roles and subject alternative names.
    pub fn profile(&self, domain: &str) -> HostProfile {
        let dns_names = self.certificate.names.iter().filter(|name| name.parse::<IpAddr>().is_err());
        HostProfile {
            name: self.identity.name.clone(),
            roles: self.identity.roles.clone(),
            addresses: self.identity.addresses.clone(),
            kubernetes_service_ip: None,
            domain: domain.to_owned(),
            extra_sans: dns_names.cloned().collect(),
        }
    }
}

impl CertificateAuthority {
    /// Issues the host's next certificate, in PEM.
    ///
    /// # Errors
    /// The CA has expired, or a name of the profile is invalid.
    pub fn renew_host(&self, host: &VerifiedHost, profile: &HostProfile) -> Result<String, PkiError> {
        let subject = format!("host {}", profile.name);
        let mut params = Self::host_params(&subject, profile)?;
        // If this clock is wrong, the certificate is still valid at all times at which the previous one was.
        let not_after = jiff::Timestamp::now().as_second() + HOST_VALIDITY_DAYS * 86_400;
        let not_before = params.not_before.unix_timestamp().min(host.certificate.not_before);
        set_period(&mut params, not_before, not_after.max(host.certificate.not_after));
        params.serial_number = Some(serial_number(host.identity.issued_at, host.key.der_bytes()).into());
        self.issue(&subject, params, &profile.common_name(), &profile.organizations(), &host.key)
    }
}
