//! Go's rules for issuers that webpki lacks: it ignores key usages, and reads only the name, key and name constraints of
//! a trusted certificate. Without them, a pinned or expired certificate could issue others.

use super::crypto::ALGORITHMS;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, OtherError};
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Version};

#[derive(Clone, Copy)]
pub(super) enum Peer {
    Server,
    Client,
}

/// rustls displays the name of this type.
#[derive(Debug, thiserror::Error)]
#[error("an issuer is expired, is not a CA, or may not issue this certificate")]
struct IssuerExpiredOrNotAuthorized;

pub(super) struct IssuerRules<'a> {
    pub anchors: &'a [TrustAnchor<'static>],
    /// The certificates of `anchors`.
    pub roots: &'a [CertificateDer<'static>],
    pub peer: Peer,
    pub checks_root_validity: bool,
    pub now: UnixTime,
}

impl IssuerRules<'_> {
    /// Requires a chain in which every issuer follows the rules. rustls does not reveal the chain that it found.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), CertificateError> {
        let leaf = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let usage = match self.peer {
            Peer::Server => KeyUsage::server_auth(),
            Peer::Client => KeyUsage::client_auth(),
        };

        let check = |path: &VerifiedPath<'_>| self.allows_path(path).then_some(()).ok_or(webpki::Error::UnknownIssuer);
        let is_allowed = leaf
            .verify_for_usage(ALGORITHMS.all, self.anchors, intermediates, self.now, usage, None, Some(&check))
            .is_ok();

        if is_allowed {
            Ok(())
        } else {
            Err(CertificateError::Other(OtherError(Arc::new(IssuerExpiredOrNotAuthorized))))
        }
    }

    fn allows_path(&self, path: &VerifiedPath<'_>) -> bool {
        let mut intermediates = 0;
        for issuer in path.intermediate_certificates() {
            let der = issuer.der();
            if !X509Certificate::from_der(&der).is_ok_and(|(_, issuer)| may_sign(&issuer)) {
                return false;
            }
            intermediates += 1;
        }

        // A bundle may hold an expired and a renewed certificate for one key.
        self.roots.iter().any(|root| {
            anchor_from_trusted_cert(root).is_ok_and(|anchor| anchor == *path.anchor())
                && X509Certificate::from_der(root).is_ok_and(|(_, root)| self.allows_root(&root, intermediates))
        })
    }

    fn allows_root(&self, root: &X509Certificate<'_>, intermediates: u32) -> bool {
        let is_ca = match root.basic_constraints() {
            Ok(Some(basic)) => basic.value.ca && basic.value.path_len_constraint.is_none_or(|max| intermediates <= max),
            Ok(None) => root.version() != X509Version::V3,
            Err(_) => false,
        };

        let has_usage = match (root.extended_key_usage(), self.peer) {
            (Ok(Some(usage)), Peer::Server) => usage.value.any || usage.value.server_auth,
            (Ok(Some(usage)), Peer::Client) => usage.value.any || usage.value.client_auth,
            (Ok(None), _) => true,
            (Err(_), _) => false,
        };

        let has_unknown_restriction = root.extensions().iter().any(|extension| {
            extension.critical && matches!(extension.parsed_extension(), ParsedExtension::UnsupportedExtension { .. })
        });

        let validity = root.validity().not_before.timestamp()..=root.validity().not_after.timestamp();
        let is_current = i64::try_from(self.now.as_secs()).is_ok_and(|now| validity.contains(&now));

        is_ca && may_sign(root) && has_usage && !has_unknown_restriction && (is_current || !self.checks_root_validity)
    }
}

fn may_sign(issuer: &X509Certificate<'_>) -> bool {
    issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}
