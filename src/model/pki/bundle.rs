//! The CAs in a host's `ca.crt`.
//!
//! Each rotation creates a CA of the next generation. The first CA of a bundle signs host certificates, so the order
//! alone tells how far a rotation is: `[1]`, `[1, 2]`, `[2, 1]`, `[2]`. Bundles only move forward in that sequence, so
//! neither a stale cache nor a restored backup makes a host trust a retired CA again.

use crate::ca::{ca_params, set_period};
use crate::certificate::verify_issued;
use crate::csr::with_certificate;
use crate::identity::{issue_time, serial_number};
use crate::{CaKeys, CertificateError, CertificateInfo, PkiError};
use raftsman_util::tls::parse_certificates;
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
use std::fmt;

const DAY: i64 = 86_400;
/// A CA certificate that ends within this many seconds is extended.
const EXTENSION_THRESHOLD: i64 = 30 * DAY;
/// Short enough that `raftsman status` keeps asking for a rotation.
const EXTENSION: i64 = 364 * DAY;

/// How far the rotation to a bundle's newest CA is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// It is trusted, and a previous CA signs host certificates.
    Added,
    /// It signs everything, and the previous CAs are still trusted.
    Switched,
    /// No previous CA is trusted.
    Complete,
}

/// A bundle's place in the sequence of rotations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Of the newest CA.
    pub generation: u32,
    pub phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaCertificate {
    pub pem: String,
    pub info: CertificateInfo,
}

impl CaCertificate {
    pub(crate) fn parse(pem: String) -> Result<Self, PkiError> {
        Ok(Self { info: CertificateInfo::parse(&pem)?, pem })
    }

    /// For an extended certificate, the end of the one that it replaced (Unix seconds), which clients may still hold. The
    /// serial number has it in place of an issue time.
    pub fn end_before_extension(&self) -> Option<i64> {
        with_certificate(&self.pem, |certificate| issue_time(certificate.raw_serial())).ok()?.map(|end| end / 1000)
    }

    fn has_key_of(&self, other: &Self) -> bool {
        self.info.public_key == other.info.public_key
    }

    /// The same subject and key with a later end, so that everything it has signed stays valid.
    fn extended(&self, key: &KeyPair, now: i64) -> Result<Self, PkiError> {
        let mut params = ca_params(&self.info.common_name, self.info.generation);
        // Masters that extend it on the same day choose the same end.
        set_period(&mut params, self.info.not_before, (now + EXTENSION) / DAY * DAY);
        params.serial_number = Some(serial_number(self.info.not_after * 1000, &self.info.public_key).into());
        let pem = params.self_signed(key).map_err(ca_error)?.pem();

        let subject = |pem: &str| with_certificate(pem, |certificate| certificate.subject().as_raw().to_vec());
        if subject(&pem)? != subject(&self.pem)? {
            return Err(ca_error(CertificateError::ForeignCa));
        }

        Self::parse(pem)
    }
}

/// One or more CAs. Displays as PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaBundle {
    first: CaCertificate,
    others: Vec<CaCertificate>,
}

impl CaBundle {
    /// # Errors
    /// The text is malformed or has no certificate.
    pub fn parse(text: &str) -> Result<Self, PkiError> {
        Self::from_certificates(split(text)?).ok_or_else(|| ca_error(CertificateError::NoCertificateSection))
    }

    fn from_certificates(all: impl IntoIterator<Item = CaCertificate>) -> Option<Self> {
        let mut all = all.into_iter();
        Some(Self { first: all.next()?, others: all.collect() })
    }

    pub fn iter(&self) -> impl Iterator<Item = &CaCertificate> {
        std::iter::once(&self.first).chain(&self.others)
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut CaCertificate> {
        std::iter::once(&mut self.first).chain(&mut self.others)
    }

    /// The CA that signs host certificates.
    pub fn signer(&self) -> &CaCertificate {
        &self.first
    }

    pub fn newest(&self) -> &CaCertificate {
        let newer = self.others.iter().filter(|ca| ca.info.generation > self.first.info.generation);
        newer.max_by_key(|ca| ca.info.generation).unwrap_or(&self.first)
    }

    pub fn position(&self) -> Position {
        let generation = self.newest().info.generation;
        let phase = if self.first.info.generation < generation {
            Phase::Added
        } else if self.others.iter().any(|ca| ca.info.generation < generation) {
            Phase::Switched
        } else {
            Phase::Complete
        };
        Position { generation, phase }
    }

    /// Whether the CA of this generation is older than all that are trusted.
    pub fn has_retired(&self, generation: u32) -> bool {
        self.iter().all(|ca| generation < ca.info.generation)
    }

    /// Whether a CA was rotated or extended since the cluster was created.
    pub fn has_changed(&self) -> bool {
        self.position().generation > 1 || self.iter().any(|ca| ca.end_before_extension().is_some())
    }

    pub fn shares_a_ca_with(&self, other: &Self) -> bool {
        self.iter().any(|ca| other.iter().any(|it| it.has_key_of(ca)))
    }

    /// Whether one of the CAs has issued this host or client certificate (PEM). It may have expired.
    pub fn has_issued(&self, certificate: &str) -> bool {
        verify_issued(&self.to_string(), certificate).is_ok()
    }

    /// Appends the CAs of `other` that are missing.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        let missing = other.iter().filter(|ca| !self.iter().any(|own| own.has_key_of(ca)));
        Self { first: self.first.clone(), others: self.others.iter().chain(missing).cloned().collect() }
    }

    /// The bundle in [`Phase::Switched`].
    #[must_use]
    pub fn switched(&self) -> Self {
        self.completed().with(self)
    }

    /// The bundle in [`Phase::Complete`].
    #[must_use]
    pub fn completed(&self) -> Self {
        self.newest().clone().into()
    }

    /// The later of the two bundles, with each CA's longest-lived certificate. `published` wins ties, so that all hosts
    /// end up with the same text.
    #[must_use]
    pub fn merged(&self, published: &Self) -> Self {
        let (later, earlier) =
            if self.position() > published.position() { (self, published) } else { (published, self) };
        let mut merged = later.clone();
        for ca in merged.iter_mut() {
            if let Some(longer) = earlier.iter().find(|it| it.has_key_of(ca) && it.info.not_after > ca.info.not_after) {
                ca.clone_from(longer);
            }
        }
        merged
    }

    /// Extends each CA that is about to expire at `now` (Unix seconds), or has expired, if its key is among `keys`.
    ///
    /// # Errors
    /// raftsman did not create such a CA.
    pub fn extended(&self, keys: &CaKeys, now: i64) -> Result<Self, PkiError> {
        let mut extended = self.clone();
        for ca in extended.iter_mut().filter(|ca| ca.info.not_after - now < EXTENSION_THRESHOLD) {
            if let Some(key) = keys.key_pair(ca) {
                *ca = ca.extended(&key, now)?;
            }
        }
        Ok(extended)
    }

    /// Brings a client's CA certificates (PEM) up to date, and keeps those of other names. `None` if nothing changes.
    ///
    /// # Errors
    /// The text is malformed.
    pub fn update_client(&self, trusted: &str) -> Result<Option<String>, PkiError> {
        let (own, foreign): (Vec<_>, Vec<_>) =
            split(trusted)?.into_iter().partition(|ca| ca.info.common_name == self.first.info.common_name);
        let Some(own) = Self::from_certificates(own) else { return Ok(None) };
        let merged = own.merged(self);
        Ok((merged != own).then(|| merged.iter().chain(&foreign).map(|ca| ca.pem.as_str()).collect()))
    }
}

impl From<CaCertificate> for CaBundle {
    fn from(first: CaCertificate) -> Self {
        Self { first, others: Vec::new() }
    }
}

impl fmt::Display for CaBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|ca| f.write_str(&ca.pem))
    }
}

fn split(text: &str) -> Result<Vec<CaCertificate>, PkiError> {
    let all = parse_certificates(text.as_bytes()).map_err(ca_error)?;

    let format = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let encode = |der: &[u8]| pem::encode_config(&pem::Pem::new("CERTIFICATE", der), format);
    all.iter().map(|der| CaCertificate::parse(encode(der))).collect()
}

fn ca_error(source: impl Into<CertificateError>) -> PkiError {
    PkiError::certificate("the CA", source)
}
