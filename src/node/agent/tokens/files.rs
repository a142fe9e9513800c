//! The files from which an agent recovers a pod's token without a master.

use crate::encryption::SecretCipher;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_volumes::credentials::Token;
use raftsman_util::panic_guard::try_catch_blocking;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Volume names cannot contain a dot, so this cannot collide with one.
const SAVED_PREFIX: &str = ".token-";

pub(super) struct TokenFiles {
    /// In the pod's volume, a tmpfs that is empty after a boot.
    projected: PathBuf,
    /// On disk, encrypted, and removed with the pod's volumes when the pod ends.
    saved: PathBuf,
}

impl TokenFiles {
    /// The files of the source at `index` of a projected volume.
    pub(super) fn new(pod_dir: &Path, volume: &str, index: u32, path: &str) -> Self {
        Self {
            projected: pod_volume_dir(pod_dir, volume).join(path),
            saved: pod_volume_dir(pod_dir, &format!("{SAVED_PREFIX}{volume}-{index}")),
        }
    }

    pub(super) fn read(&self, cipher: &SecretCipher) -> Option<Token> {
        let projected = fs::read_to_string(&self.projected).ok().and_then(|text| Token::parse(&text));

        projected.or_else(|| read_saved(&self.saved, cipher))
    }

    /// Saves the token for the next boot. A failure is only logged: the pod then waits for a master after that boot.
    pub(super) async fn save(&self, token: Token, cipher: Arc<SecretCipher>, in_progress: TaskTrackerToken) {
        let path = self.saved.clone();
        let write = move || {
            // This closure runs on when its task is aborted.
            let _in_progress = in_progress;

            if read_saved(&path, &cipher).as_ref() == Some(&token) {
                return Ok(());
            }

            // A new pod gets its first token before it has a directory.
            path.parent().map_or(Ok(()), fs::create_dir_all)?;

            cipher.write(&path, token.text.as_bytes())
        };

        if let Ok(Err(error)) = try_catch_blocking(write).await {
            tracing::warn!(%error, path = %self.saved.display(), "failed to save a token for the next boot");
        }
    }
}

/// The tokens that a pod has saved for the next boot.
pub fn saved_token_files(pod_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(pod_volume_dir(pod_dir, "")).into_iter().flatten().flatten();
    let saved = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(SAVED_PREFIX));

    saved.map(|entry| entry.path()).collect()
}

fn read_saved(path: &Path, cipher: &SecretCipher) -> Option<Token> {
    Token::parse(str::from_utf8(&cipher.read(path).ok()?).ok()?)
}
