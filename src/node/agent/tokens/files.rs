//! The files from which an agent recovers a pod's token without a master.

use raftsman_node_host::pod_volume_dir;
use raftsman_node_volumes::credentials::Token;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use raftsman_util::panic_guard::try_catch_blocking;
use std::fs;
use std::path::{Path, PathBuf};

pub(super) struct TokenFiles {
    /// In the pod's volume, a tmpfs that is empty after a boot.
    projected: PathBuf,
    /// On disk, readable only by root, and removed with the pod's volumes when the pod ends.
    saved: PathBuf,
}

impl TokenFiles {
    /// The files of the source at `index` of a projected volume.
    pub(super) fn new(pod_dir: &Path, volume: &str, index: u32, path: &str) -> Self {
        Self {
            projected: pod_volume_dir(pod_dir, volume).join(path),
            // Volume names cannot contain a dot, so this cannot collide.
            saved: pod_volume_dir(pod_dir, &format!(".token-{volume}-{index}")),
        }
    }

    pub(super) fn read(&self) -> Option<Token> {
        read_token(&self.projected).or_else(|| read_token(&self.saved))
    }

    /// Saves the token for the next boot. A failure is only logged: the pod then waits for a master after that boot.
    pub(super) async fn save(&self, token: Token) {
        let path = self.saved.clone();
        let write = move || {
            if read_token(&path).as_ref() == Some(&token) {
                return Ok(());
            }

            // A new pod gets its first token before it has a directory.
            path.parent().map_or(Ok(()), fs::create_dir_all)?;

            // A token with a torn signature still parses, so the content must reach the disk before the rename.
            atomic_file::write(&path, token.text.as_bytes(), PRIVATE_MODE, Durability::ContentOnly)
        };

        if let Ok(Err(error)) = try_catch_blocking(write).await {
            tracing::warn!(%error, path = %self.saved.display(), "failed to save a token for the next boot");
        }
    }
}

fn read_token(path: &Path) -> Option<Token> {
    Token::parse(&fs::read_to_string(path).ok()?)
}
