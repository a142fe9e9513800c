//! A pod's private key and certificate chain, and the files that hold them.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodCertificateProjection;
use std::path::{Path, PathBuf};
use std::{fmt, fs};
use x509_parser::pem::parse_x509_pem;

const CERTIFICATE_HEADER: &str = "-----BEGIN CERTIFICATE-----";

/// A private key with the certificate chain issued for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// PEM.
    pub key: String,
    /// PEM, leaf certificate first.
    pub chain: String,
    pub refresh_at: Timestamp,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("refresh_at", &self.refresh_at).finish_non_exhaustive()
    }
}

/// The file paths of one `podCertificate` source, relative to its volume.
#[derive(Debug, Clone, Copy)]
pub struct CredentialPaths<'a> {
    /// Key and certificates.
    pub bundle: Option<&'a str>,
    pub key: Option<&'a str>,
    pub chain: Option<&'a str>,
}

impl<'a> CredentialPaths<'a> {
    pub fn from_projection(source: &'a PodCertificateProjection) -> Self {
        let given = |path: &'a Option<String>| path.as_deref().filter(|path| !path.is_empty());
        Self {
            bundle: given(&source.credential_bundle_path),
            key: given(&source.key_path),
            chain: given(&source.certificate_chain_path),
        }
    }

    /// The first configured path, which identifies the source within its pod.
    pub fn primary(&self, volume: &Path) -> PathBuf {
        volume.join(self.bundle.or(self.key).or(self.chain).unwrap_or_default())
    }

    /// Reads the credential that a previous agent wrote. The signer's refresh time is not stored, so it is refreshed
    /// halfway through its validity.
    pub fn read(&self, volume: &Path) -> Option<Credential> {
        let read = |path: Option<&str>| fs::read_to_string(volume.join(path?)).ok();
        let bundle = read(self.bundle).or_else(|| Some(read(self.key)? + &read(self.chain)?))?;
        let (key, chain) = bundle.split_at(bundle.find(CERTIFICATE_HEADER)?);
        let (_, leaf) = parse_x509_pem(chain.as_bytes()).ok()?;
        let validity = leaf.parse_x509().ok()?.validity().clone();
        let refresh_at =
            Timestamp::from_second(validity.not_before.timestamp().midpoint(validity.not_after.timestamp())).ok()?;
        Some(Credential { key: key.to_owned(), chain: chain.to_owned(), refresh_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn credential_read_from_volume_refreshes_at_half_life() {
        let dir = tempfile::tempdir().unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(2026, 3, 1);
        params.not_after = date_time_ymd(2026, 3, 3);
        let chain = params.self_signed(&key).unwrap().pem();
        let key = key.serialize_pem();

        for (file, text) in [("both", format!("{key}{chain}")), ("key", key.clone()), ("chain", chain.clone())] {
            fs::write(dir.path().join(file), text).unwrap();
        }

        let expected = Some(Credential { key, chain, refresh_at: "2026-03-02T00:00:00Z".parse().unwrap() });
        assert_eq!(CredentialPaths { bundle: Some("both"), key: None, chain: None }.read(dir.path()), expected);
        assert_eq!(CredentialPaths { bundle: None, key: Some("key"), chain: Some("chain") }.read(dir.path()), expected);
        assert_eq!(CredentialPaths { bundle: None, key: None, chain: Some("chain") }.read(dir.path()), None);
    }
}
