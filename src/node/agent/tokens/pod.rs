//! The tokens and certificates of one pod.

use super::TokenClient;
use super::files::TokenFiles;
use super::key::PodKey;
use crate::encryption::SecretCipher;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCertificateProjection, VolumeProjection};
use parking_lot::Mutex;
use raftsman_node_host::pod_volume_dir;
use raftsman_node_objects::time::until;
use raftsman_node_volumes::credentials::{Credential, CredentialPaths, IssuedCredentials, Token, TokenRequest};
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::TaskTracker;

/// Keeps pods that started together from refreshing together.
const MAX_JITTER: Duration = Duration::from_secs(10);

/// Caches and refreshes the credentials in a pod's volumes.
pub struct PodTokens {
    client: Arc<TokenClient>,
    cipher: Arc<SecretCipher>,
    /// Tracks the writes to the pod's directory.
    writes: TaskTracker,
    issued: Mutex<IssuedCredentials>,
    /// Tokens needed in addition to those in projected volumes.
    extra_requests: Mutex<BTreeSet<TokenRequest>>,
    /// Keys whose certificates have not been issued yet, keyed like `certificates`.
    pending_keys: tokio::sync::Mutex<BTreeMap<PathBuf, PodKey>>,
    jitter: Duration,
}

/// Returns the sources of the pod's projected volumes, each with its volume name and index.
fn sources(pod: &Pod) -> Vec<((&str, u32), &VolumeProjection)> {
    let mut all = Vec::new();
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        all.extend((0..).zip(sources).map(|(index, source)| ((volume.name.as_str(), index), source)));
    }
    all
}

/// Returns the tokens that the pod's volumes request, each with its files under the pod directory.
fn token_files(pod: &Pod, dir: &Path) -> BTreeMap<TokenRequest, TokenFiles> {
    sources(pod)
        .into_iter()
        .filter_map(|((volume, index), source)| {
            let token = source.service_account_token.as_ref()?;
            Some((TokenRequest::from_projection(token), TokenFiles::new(dir, volume, index, &token.path)))
        })
        .collect()
}

impl PodTokens {
    pub fn new(client: Arc<TokenClient>, cipher: Arc<SecretCipher>, writes: TaskTracker) -> Self {
        Self {
            client,
            cipher,
            writes,
            issued: Mutex::default(),
            extra_requests: Mutex::default(),
            pending_keys: Default::default(),
            jitter: MAX_JITTER.mul_f64(rand::random()),
        }
    }

    pub fn issued(&self) -> IssuedCredentials {
        self.issued.lock().clone()
    }

    /// Adds tokens that CSI drivers need.
    pub fn add_requests(&self, requests: impl IntoIterator<Item = TokenRequest>) {
        self.extra_requests.lock().extend(requests);
    }

    /// Fetches all credentials that are missing or due for refresh. A credential is kept until it is replaced; a
    /// restarted agent reads it back from the pod's volumes. Projected tokens also survive a boot.
    pub async fn refresh(&self, pod: &Pod, dir: &Path, now: Timestamp) -> IssuedCredentials {
        let projected = token_files(pod, dir);
        let mut requests = self.extra_requests.lock().clone();
        requests.extend(projected.keys().cloned());

        for request in requests {
            let files = projected.get(&request);
            let cached = self.issued.lock().tokens.get(&request).cloned().and_then(Result::ok);
            let current = cached.clone().or_else(|| files?.read(&self.cipher));
            let token = match current {
                Some(current) if !until(current.refresh_at(), now).is_zero() => Ok(current),
                current => match self.client.fetch(pod, &request).await {
                    Ok(text) => Token::parse(&text).ok_or_else(|| "the master returned an invalid token".to_owned()),
                    Err(error) => current.ok_or_else(|| error.to_string()),
                },
            };

            if let Some(files) = files
                && let Ok(token) = &token
                && cached.as_ref() != Some(token)
            {
                files.save(token.clone(), Arc::clone(&self.cipher), self.writes.token()).await;
            }
            self.issued.lock().tokens.insert(request, token);
        }

        for (position, source) in sources(pod) {
            if let Some(source) = &source.pod_certificate {
                self.refresh_certificate(pod, position, source, &pod_volume_dir(dir, position.0), now).await;
            }
        }
        self.issued()
    }

    async fn refresh_certificate(
        &self,
        pod: &Pod,
        position: (&str, u32),
        source: &PodCertificateProjection,
        volume: &Path,
        now: Timestamp,
    ) {
        // Serialized, because concurrent calls would each request with their own key.
        let mut pending_keys = self.pending_keys.lock().await;

        let paths = CredentialPaths::from_projection(source);
        let file = paths.primary(volume);
        let cached = self.issued.lock().certificates.get(&file).cloned().and_then(Result::ok);

        let request = async {
            let key_type = source.key_type.clone();
            let key = match pending_keys.remove(&file) {
                Some(key) => key,
                None => {
                    let generated = try_catch_blocking(move || PodKey::generate(&key_type))
                        .await
                        .map_err(|panic| panic.to_string())?;
                    generated.map_err(|error| error.to_string())?
                }
            };

            pending_keys.insert(file.clone(), key.clone());
            let issued = self.client.certificate(pod, position, key.stub).await.map_err(|error| error.to_string())?;
            pending_keys.remove(&file);
            let refresh_at = Timestamp::from_second(issued.refresh_at).map_err(|error| error.to_string())?;
            Ok::<_, String>(Credential { key: key.pem, chain: issued.chain, refresh_at })
        };

        let credential = match cached.or_else(|| paths.read(volume)) {
            Some(current) if !until(current.refresh_at, now).is_zero() => Ok(current),
            current => request.await.or_else(|error| current.ok_or(error)),
        };
        self.issued.lock().certificates.insert(file.clone(), credential);
    }

    /// Returns the time until the next refresh, or `None` if there are no credentials.
    pub fn next_refresh_in(&self, now: Timestamp) -> Option<Duration> {
        let issued = self.issued.lock();
        let certificates = issued.certificates.values().flatten().map(|credential| credential.refresh_at);
        let first = issued.tokens.values().flatten().map(Token::refresh_at).chain(certificates).min()?;
        Some(until(first, now).saturating_add(self.jitter))
    }
}
