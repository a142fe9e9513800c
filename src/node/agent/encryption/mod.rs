//! Keeps Secrets out of a copy of the node's `dataDir`.
//!
//! | What | Where | Protection |
//! |---|---|---|
//! | Secrets, including pull credentials | The stream's cache | [`SecretCipher`] |
//! | Service account tokens for the next boot | Beside a pod's volumes | [`SecretCipher`] |
//! | Containers' commands and environments | The runtime's specs | [`Pods::keep_specs_in_memory`] |
//! | Secret and projected volumes, with pods' keys | A pod's volumes | A tmpfs |
//! | `host.key`, with which Secrets can be requested, and the WireGuard key | Behind symlinks | [`move_keys`] |
//!
//! Release 0.2.0 can read none of the first three in this form, so they and the move begin at [`ENCRYPTION_LEVEL`].

mod cipher;
mod key_file;
#[cfg(test)]
mod tests;

pub use cipher::SecretCipher;

use crate::tokens::saved_token_files;
use raftsman_config::{HostConfig, Role, key_dir_beside};
use raftsman_node_host::state_dir;
use raftsman_pki::{MissingKey, move_and_link, move_credential_keys};
use raftsman_runtime::interface::{Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The cluster level from which no rollback to a release without encryption is possible.
pub const ENCRYPTION_LEVEL: u32 = 5;

/// Returns the task that protects the files of pods once `cipher` is enabled. If it is already, this takes effect for new
/// containers at once, so call it before any pod starts.
pub fn protect_pod_files(cipher: Arc<SecretCipher>, pods: Arc<dyn Pods>) -> impl Future<Output = ()> {
    let at_start = cipher.is_enabled().then(|| pods.keep_specs_in_memory());

    async move {
        cipher.enabled().await;

        let specs = at_start.unwrap_or_else(|| pods.keep_specs_in_memory());
        let tokens = encrypt_saved_tokens(cipher, &*pods).await;
        if let Err(error) = specs.and(tokens) {
            tracing::warn!(%error, "failed to list the pods whose files need protection; retrying at the next start");
        }
    }
}

/// The node's WireGuard key, or a link to it.
pub fn network_key_path(config: &HostConfig) -> PathBuf {
    state_dir(config).join("network-key")
}

/// Moves the node's keys out of `dataDir` once `cipher` is enabled. A failure is not fatal, and the next start tries again.
pub async fn move_keys(cipher: Arc<SecretCipher>, config: HostConfig) {
    cipher.enabled().await;

    if let Ok(Err(error)) = try_catch_blocking(move || move_keys_now(&config)).await {
        tracing::warn!(%error, "failed to move the keys out of dataDir, so a copy of it can pose as this node");
    }
}

fn move_keys_now(config: &HostConfig) -> io::Result<()> {
    // On a host with both roles, the master's process moves these, so that two processes never race for a file.
    if !config.roles.contains(&Role::Master) {
        move_credential_keys(config)?;
    }

    // As for `secrets.key`, the directory beside `dataDir` also stands in for a `pki.dir` that is read-only.
    let move_to = |dir: &Path| move_and_link(&network_key_path(config), dir, MissingKey::EmptyFile);
    if !config.has_pki_in_data_dir() && move_to(&config.pki.dir).is_ok() {
        return Ok(());
    }

    move_to(&key_dir_beside(&config.data_dir))
}

async fn encrypt_saved_tokens(cipher: Arc<SecretCipher>, pods: &dyn Pods) -> Result<(), RuntimeError> {
    let pod_dirs: Vec<_> = pods.pods().await?.iter().map(|pod| pods.pod_dir(&pod.spec.uid)).collect();

    let encrypt = move || {
        for path in pod_dirs.iter().flat_map(|dir| saved_token_files(dir)) {
            if let Err(error) = cipher.encrypt_file(&path) {
                tracing::warn!(%error, path = %path.display(), "failed to encrypt a saved token");
            }
        }
    };
    if let Err(panic) = try_catch_blocking(encrypt).await {
        panic.record("node", "encrypting saved tokens");
    }

    Ok(())
}
