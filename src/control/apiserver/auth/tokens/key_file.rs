//! Lazily loads the token keys, which a newly joined master receives after it starts serving, and reloads them in a
//! rotation.

use super::error::TokenKeyError;
use super::keys::{TokenKey, TokenKeys};
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct KeyFile {
    path: Option<PathBuf>,
    issuer: String,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    /// The file's last valid contents.
    loaded: Vec<TokenKey>,
    retired: BTreeSet<String>,
    /// The loaded keys that are not retired, if there are any.
    usable: Option<Arc<TokenKeys>>,
}

impl State {
    fn update_usable(&mut self, issuer: &str) {
        let keys = self.loaded.iter().filter(|key| !self.retired.contains(&key.id));
        self.usable = TokenKeys::new(&keys.map(|key| key.pem.as_str()).collect::<String>(), issuer).ok().map(Arc::new);
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyFile({:?})", self.path)
    }
}

impl KeyFile {
    /// Without a path, service account tokens are disabled.
    pub(crate) fn new(path: Option<PathBuf>, issuer: String) -> Self {
        Self { path, issuer, state: RwLock::default() }
    }

    #[cfg(test)]
    pub(super) fn from_keys(keys: TokenKeys) -> Self {
        Self { state: RwLock::new(State { usable: Some(Arc::new(keys)), ..State::default() }), ..Self::default() }
    }

    /// `None` until the key file can be loaded, and while all its keys are retired.
    pub(crate) fn keys(&self) -> Option<Arc<TokenKeys>> {
        let is_loaded = !self.state.read().loaded.is_empty();
        if !is_loaded {
            self.reload();
        }
        self.state.read().usable.clone()
    }

    /// Keeps the loaded keys if the file is unusable.
    pub(crate) fn reload(&self) {
        let Some(path) = &self.path else { return };

        // Locked while reading, so that older contents cannot replace newer ones.
        let mut state = self.state.write();
        let Ok(text) = std::fs::read_to_string(path) else { return };
        match TokenKey::parse_all(&text) {
            Ok(keys) if !keys.is_empty() => {
                state.loaded = keys;
                state.update_usable(&self.issuer);
            }
            unusable => {
                let error = unusable.err().unwrap_or(TokenKeyError::NoKey).to_string();
                tracing::warn!(file = %path.display(), error, "failed to load the service account keys");
            }
        }
    }

    /// The IDs of the loaded keys in the file's order, including retired ones.
    pub(crate) fn loaded_ids(&self) -> Vec<String> {
        // The first use loads the file.
        drop(self.keys());
        self.state.read().loaded.iter().map(|key| key.id.clone()).collect()
    }

    /// Stops signing and verifying with these keys, also if the file still holds them.
    pub(crate) fn set_retired(&self, ids: BTreeSet<String>) {
        let mut state = self.state.write();
        state.retired = ids;
        state.update_usable(&self.issuer);
    }
}
