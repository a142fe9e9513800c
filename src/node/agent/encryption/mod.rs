//! Keeps Secrets out of a copy of the node's `dataDir`.
//!
//! | What | Where | Protection |
//! |---|---|---|
//! | Secrets, including pull credentials | The stream's cache | [`SecretCipher`] |
//! | Service account tokens for the next boot | Beside a pod's volumes | [`SecretCipher`] |
//! | Containers' commands and environments | The runtime's specs | [`Pods::keep_specs_in_memory`] |
//! | Secret and projected volumes, with pods' keys | A pod's volumes | A tmpfs |
//!
//! Release 0.2.0 can read none of the first three in this form, so they begin at [`ENCRYPTION_LEVEL`].

mod cipher;
mod key_file;
#[cfg(test)]
mod tests;

pub use cipher::SecretCipher;

use crate::tokens::saved_token_files;
use raftsman_runtime::interface::{Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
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
