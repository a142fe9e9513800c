//! The private keys in `ca.key`. During a rotation there is one for each CA of the bundle.
//!
//! Keys are matched to certificates by their public key, so the two files need not change in one step.

use crate::{CaBundle, CaCertificate, PkiError};
use rcgen::{KeyPair, PublicKeyData as _};
use std::path::Path;

const SECTION_END: &str = "-----END PRIVATE KEY-----";

#[derive(Clone, PartialEq, Eq)]
struct CaKey {
    /// Without surrounding whitespace.
    pem: String,
    public: Vec<u8>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct CaKeys(Vec<CaKey>);

impl CaKeys {
    /// Skips whatever is not a usable key.
    pub fn parse(text: &str) -> Self {
        let key =
            |pem: &str| Some(CaKey { pem: pem.to_owned(), public: KeyPair::from_pem(pem).ok()?.der_bytes().to_vec() });
        Self(text.split_inclusive(SECTION_END).map(str::trim).filter_map(key).collect())
    }

    /// Reads `ca.key` from a directory.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(dir: &Path) -> Result<Self, PkiError> {
        crate::files::read(&dir.join("ca.key")).map(|text| Self::parse(&text))
    }

    /// Writes `ca.key` into a directory.
    ///
    /// # Errors
    /// The write fails.
    pub fn write(&self, dir: &Path) -> Result<(), PkiError> {
        crate::write_key_file(&dir.join("ca.key"), self.pems().flat_map(|pem| [pem, "\n"]).collect::<String>())
    }

    pub fn contains(&self, ca: &CaCertificate) -> bool {
        self.find(ca).is_some()
    }

    /// Appends the keys of `other`.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        Self(self.0.iter().chain(other.0.iter().filter(|key| !self.0.contains(key))).cloned().collect())
    }

    /// Only the keys of the bundle's CAs, in its order.
    #[must_use]
    pub fn of(&self, bundle: &CaBundle) -> Self {
        Self(bundle.iter().filter_map(|ca| self.find(ca)).cloned().collect())
    }

    pub(crate) fn key_pair(&self, ca: &CaCertificate) -> Option<KeyPair> {
        KeyPair::from_pem(&self.find(ca)?.pem).ok()
    }

    pub(crate) fn pems(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|key| key.pem.as_str())
    }

    fn find(&self, ca: &CaCertificate) -> Option<&CaKey> {
        self.0.iter().find(|key| key.public == ca.info.public_key)
    }
}
