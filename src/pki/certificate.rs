//! Reads and verifies certificates.

use crate::csr::with_certificate;
use crate::identity::ip_address;
use crate::{HOST_VALIDITY_DAYS, HostIdentity, PkiError};
use raftsman_util::tls::{parse_certificates, root_store};
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::prelude::GeneralName;

/// The contents of a certificate. Times are in Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    pub common_name: String,
    pub organizations: Vec<String>,
    /// The DNS names and IP addresses among the subject alternative names.
    pub names: Vec<String>,
    pub not_before: i64,
    pub not_after: i64,
    /// Set for a host certificate, which is for both server and client authentication. The signers of
    /// CertificateSigningRequests issue only one of the two.
    pub host: Option<HostIdentity>,
    pub(crate) public_key: Vec<u8>,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text, without verifying it.
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse(pem: &str) -> Result<Self, PkiError> {
        with_certificate(pem, |certificate| {
            let subject = certificate.subject();
            let common_name = subject.iter_common_name().find_map(|name| name.as_str().ok());
            let organizations = subject.iter_organization().filter_map(|name| name.as_str().ok());
            let names = certificate.subject_alternative_name().ok().flatten();
            let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                other => ip_address(other).map(|address| address.to_string()),
            });
            let usage = certificate.extended_key_usage().ok().flatten();
            let is_host = usage.is_some_and(|usage| usage.value.server_auth && usage.value.client_auth);
            Self {
                common_name: common_name.unwrap_or_default().to_owned(),
                organizations: organizations.map(str::to_owned).collect(),
                names: names.collect(),
                not_before: certificate.validity().not_before.timestamp(),
                not_after: certificate.validity().not_after.timestamp(),
                host: HostIdentity::from_certificate(certificate).filter(|_| is_host),
                public_key: certificate.public_key().subject_public_key.data.to_vec(),
            }
        })
    }

    /// Whether the certificate should be renewed at `now`: when a third of its lifetime is left, or up to 5% of it
    /// earlier. The jitter comes from the key, so that host and master agree on it. A certificate that ends with the CA
    /// is never due, because a renewal could not extend it.
    pub fn is_due(&self, ca: &Self, now: i64) -> bool {
        // A renewed certificate keeps its `not_before`.
        let lifetime = (self.not_after - self.not_before).clamp(0, HOST_VALIDITY_DAYS * 86_400);
        let jitter = lifetime / 20 * i64::from(self.public_key.last().copied().unwrap_or_default()) / 255;
        self.not_after < ca.not_after && now >= self.not_after - lifetime / 3 - jitter
    }
}

/// Verifies a client certificate against a CA bundle, both PEM, at a time in Unix seconds.
pub(crate) fn verify_chain(ca: &str, certificate: &str, at: i64) -> Result<(), String> {
    let roots = Arc::new(root_store(ca.as_bytes()).map_err(|error| error.to_string())?);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
    let verifier = verifier.map_err(|error| error.to_string())?;
    let chain = parse_certificates(certificate.as_bytes()).map_err(|error| error.to_string())?;
    let (leaf, intermediates) = chain.split_first().ok_or("no certificate found")?;
    let at = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(at).unwrap_or_default()));
    let verified = verifier.verify_client_cert(leaf, intermediates, at);
    verified.map(drop).map_err(|error| format!("not valid for this cluster's CA: {error}"))
}
