//! Lazily loads the token signing key, which a newly joined master receives after it starts serving.

use super::keys::TokenKeys;
use std::path::PathBuf;
use std::sync::OnceLock;

#[derive(Debug, Default)]
pub(crate) struct KeyFile {
    path: Option<PathBuf>,
    issuer: String,
    loaded: OnceLock<TokenKeys>,
}

impl KeyFile {
    /// Without a path, service account tokens are disabled.
    pub(crate) fn new(path: Option<PathBuf>, issuer: String) -> Self {
        Self { path, issuer, loaded: OnceLock::new() }
    }

    #[cfg(test)]
    pub(super) fn from_keys(keys: TokenKeys) -> Self {
        Self { loaded: keys.into(), ..Self::default() }
    }

    /// `None` until the key file can be loaded.
    pub(crate) fn keys(&self) -> Option<&TokenKeys> {
        if self.loaded.get().is_none() {
            let pem = std::fs::read_to_string(self.path.as_ref()?).ok()?;
            match TokenKeys::new(&pem, &*self.issuer) {
                // Another thread may have loaded the same key first.
                Ok(keys) => drop(self.loaded.set(keys)),
                Err(error) => {
                    tracing::warn!(%error, "failed to load the signing key; service account tokens are unavailable")
                }
            }
        }
        self.loaded.get()
    }
}
