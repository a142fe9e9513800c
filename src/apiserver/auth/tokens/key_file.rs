//! Lazily loads the token keys, which a newly joined master receives after it starts serving, and reloads them in a
//! rotation.

use super::keys::TokenKeys;
use crate::write::Api;
use parking_lot::RwLock;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct KeyFile {
    path: Option<PathBuf>,
    issuer: String,
    loaded: RwLock<Option<Arc<TokenKeys>>>,
}

impl KeyFile {
    /// Without a path, service account tokens are disabled.
    pub(crate) fn new(path: Option<PathBuf>, issuer: String) -> Self {
        Self { path, issuer, loaded: RwLock::default() }
    }

    #[cfg(test)]
    pub(super) fn from_keys(keys: TokenKeys) -> Self {
        Self { loaded: RwLock::new(Some(Arc::new(keys))), ..Self::default() }
    }

    /// `None` until the key file can be loaded.
    pub(crate) fn keys(&self) -> Option<Arc<TokenKeys>> {
        let loaded = self.loaded.read().clone();
        loaded.or_else(|| self.reload())
    }

    /// Keeps the loaded keys if the file is unusable.
    pub(super) fn reload(&self) -> Option<Arc<TokenKeys>> {
        let path = self.path.as_ref()?;
        // Locked while reading, so that older contents cannot replace newer ones.
        let mut loaded = self.loaded.write();
        match TokenKeys::new(&std::fs::read_to_string(path).ok()?, &*self.issuer) {
            Ok(keys) => *loaded = Some(Arc::new(keys)),
            Err(error) => tracing::warn!(file = %path.display(), %error, "failed to load the service account keys"),
        }
        loaded.clone()
    }
}

impl Api {
    /// Reads the file of service account keys again.
    pub fn reload_token_keys(&self) {
        self.access.tokens.reload();
    }

    /// The IDs of the loaded service account keys. The first signs.
    pub fn token_key_ids(&self) -> Vec<String> {
        self.access.tokens().map(|keys| keys.ids().map(str::to_owned).collect()).unwrap_or_default()
    }
}
