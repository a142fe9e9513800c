//! A pod's key with its certificates, and the files that show them.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodCertificateProjection;
use std::path::{Path, PathBuf};
use std::{fmt, fs};
use x509_parser::pem::parse_x509_pem;

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";

/// What a signer has issued.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// PEM.
    pub key: String,
    /// PEM, the pod's own certificate first.
    pub chain: String,
    /// When the next one is to be asked for.
    pub due: Timestamp,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("due", &self.due).finish_non_exhaustive()
    }
}

/// The files of one source, within its volume.
#[derive(Debug, Clone, Copy)]
pub struct Paths<'a> {
    /// Key and certificates.
    pub bundle: Option<&'a str>,
    /// The key alone.
    pub key: Option<&'a str>,
    /// The certificates alone.
    pub chain: Option<&'a str>,
}

impl<'a> Paths<'a> {
    /// Those that it names.
    pub fn of(source: &'a PodCertificateProjection) -> Self {
        let given = |path: &'a Option<String>| path.as_deref().filter(|path| !path.is_empty());
        Self {
            bundle: given(&source.credential_bundle_path),
            key: given(&source.key_path),
            chain: given(&source.certificate_chain_path),
        }
    }

    /// What the source is known by among all of its pod.
    pub fn first(&self, volume: &Path) -> PathBuf {
        volume.join(self.bundle.or(self.key).or(self.chain).unwrap_or_default())
    }

    /// What an earlier agent has put there. When its signer wanted it renewed is not kept: that is done after half of its life.
    pub fn read(&self, volume: &Path) -> Option<Credential> {
        let read = |path: Option<&str>| fs::read_to_string(volume.join(path?)).ok();
        let both = read(self.bundle).or_else(|| Some(read(self.key)? + &read(self.chain)?))?;
        let (key, chain) = both.split_at(both.find(CERTIFICATE)?);
        let (_, leaf) = parse_x509_pem(chain.as_bytes()).ok()?;
        let life = leaf.parse_x509().ok()?.validity().clone();
        let due = Timestamp::from_second(life.not_before.timestamp().midpoint(life.not_after.timestamp())).ok()?;
        Some(Credential { key: key.to_owned(), chain: chain.to_owned(), due })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn what_is_in_a_volume_is_due_after_half_of_its_life() {
        let (dir, key, mut params) =
            (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap(), CertificateParams::default());
        (params.not_before, params.not_after) = (date_time_ymd(2026, 3, 1), date_time_ymd(2026, 3, 3));
        let (chain, key) = (params.self_signed(&key).unwrap().pem(), key.serialize_pem());
        for (file, text) in [("both", format!("{key}{chain}")), ("key", key.clone()), ("chain", chain.clone())] {
            fs::write(dir.path().join(file), text).unwrap();
        }
        let whole = Some(Credential { key, chain, due: "2026-03-02T00:00:00Z".parse().unwrap() });
        assert_eq!(Paths { bundle: Some("both"), key: None, chain: None }.read(dir.path()), whole);
        assert_eq!(Paths { bundle: None, key: Some("key"), chain: Some("chain") }.read(dir.path()), whole);
        assert_eq!(Paths { bundle: None, key: None, chain: Some("chain") }.read(dir.path()), None);
    }
}
