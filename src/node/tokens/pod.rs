//! The tokens and certificates of one pod.

use super::key::Key;
use super::{Ask, Credential, Paths, Token, TokenClient};
use crate::contain::blocking;
use crate::time::until;
use crate::volumes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCertificateProjection, VolumeProjection};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// What a pod has got; why, where something cannot be had.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Issued {
    /// By what was asked for.
    pub tokens: BTreeMap<Ask, Result<Token, String>>,
    /// By the first file that shows each.
    pub certificates: BTreeMap<PathBuf, Result<Credential, String>>,
}

/// Pods that were started together do not ask together.
const SPREAD: Duration = Duration::from_secs(10);

/// What the pod's volumes show, and what takes its place in time.
pub struct PodTokens {
    client: Arc<TokenClient>,
    issued: Mutex<Issued>,
    /// What is asked for beside what the pod's files show.
    wanted: Mutex<BTreeSet<Ask>>,
    /// Keys whose signers have not answered yet, as the certificates are kept.
    keys: tokio::sync::Mutex<BTreeMap<PathBuf, Key>>,
    spread: Duration,
}

/// The sources of the pod's projected volumes, each with its volume's name and its place there.
fn sources(pod: &Pod) -> Vec<((&str, u32), &VolumeProjection)> {
    let mut all = Vec::new();
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        all.extend((0..).zip(sources).map(|(index, source)| ((volume.name.as_str(), index), source)));
    }
    all
}

/// The tokens that the pod's volumes ask for, and the files that show them, below the pod's directory.
fn asked(pod: &Pod, dir: &Path) -> BTreeMap<Ask, PathBuf> {
    let tokens =
        sources(pod).into_iter().filter_map(|((name, _), one)| Some((name, one.service_account_token.as_ref()?)));
    tokens.map(|(name, token)| (Ask::of(token), volumes::place(dir, name).join(&token.path))).collect()
}

impl PodTokens {
    /// None yet.
    pub fn new(client: Arc<TokenClient>) -> Self {
        Self {
            client,
            issued: Mutex::default(),
            wanted: Mutex::default(),
            keys: Default::default(),
            spread: SPREAD.mul_f64(rand::random()),
        }
    }

    /// What there is.
    pub fn issued(&self) -> Issued {
        self.issued.lock().clone()
    }

    /// These are needed too: drivers of volumes get them.
    pub fn want(&self, asks: impl IntoIterator<Item = Ask>) {
        self.wanted.lock().extend(asks);
    }

    /// Gets those that the pod needs and that are missing or due. What there is stays while there is no other; an agent that was
    /// started again finds it in the pod's volumes.
    pub async fn bring(&self, pod: &Pod, dir: &Path, now: Timestamp) -> Issued {
        let mut all = asked(pod, dir);
        // No file shows these.
        for ask in self.wanted.lock().iter() {
            all.entry(ask.clone()).or_default();
        }
        for (ask, file) in all {
            let known = self.issued.lock().tokens.get(&ask).cloned().and_then(Result::ok);
            let held = known.or_else(|| Token::read(&fs::read_to_string(file).ok()?));
            let token = match held {
                Some(held) if !until(held.due(), now).is_zero() => Ok(held),
                held => match self.client.fetch(pod, &ask).await {
                    Ok(text) => Token::read(&text).ok_or_else(|| "a master gave no token".to_owned()),
                    Err(error) => held.ok_or(error),
                },
            };
            self.issued.lock().tokens.insert(ask, token);
        }
        for (place, source) in sources(pod) {
            if let Some(source) = &source.pod_certificate {
                self.bring_certificate(pod, place, source, &volumes::place(dir, place.0), now).await;
            }
        }
        self.issued()
    }

    async fn bring_certificate(
        &self,
        pod: &Pod,
        place: (&str, u32),
        source: &PodCertificateProjection,
        volume: &Path,
        now: Timestamp,
    ) {
        // One at a time: two would ask with a key each.
        let mut keys = self.keys.lock().await;
        let paths = Paths::of(source);
        let file = paths.first(volume);
        let known = self.issued.lock().certificates.get(&file).cloned().and_then(Result::ok);
        let ask = async {
            let kind = source.key_type.clone();
            let key = match keys.remove(&file) {
                Some(key) => key,
                None => {
                    let made = blocking(move || Key::generate(&kind)).await.map_err(|panic| panic.to_string())?;
                    made.map_err(|error| error.to_string())?
                }
            };
            keys.insert(file.clone(), key.clone());
            let issued = self.client.certificate(pod, place, key.stub).await?;
            keys.remove(&file);
            let due = Timestamp::from_second(issued.refresh_at).map_err(|error| error.to_string())?;
            Ok::<_, String>(Credential { key: key.pem, chain: issued.chain, due })
        };
        let credential = match known.or_else(|| paths.read(volume)) {
            Some(held) if !until(held.due, now).is_zero() => Ok(held),
            held => ask.await.or_else(|error| held.ok_or(error)),
        };
        self.issued.lock().certificates.insert(file.clone(), credential);
    }

    /// How long until one is due; `None`: there is none.
    pub fn wait(&self, now: Timestamp) -> Option<Duration> {
        let issued = self.issued.lock();
        let certificates = issued.certificates.values().flatten().map(|credential| credential.due);
        let first = issued.tokens.values().flatten().map(Token::due).chain(certificates).min()?;
        Some(until(first, now).saturating_add(self.spread))
    }
}
