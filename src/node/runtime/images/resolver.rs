//! Resolves a reference to a manifest at one registry host.
//!
//! Manifests and configurations are fetched even if they are already stored, unless the same repository has served them
//! before: digests are not secret, and knowing one must not give access to someone else's image. Peers serve only
//! public content.

use crate::images::ImageStore;
use crate::images::layout::{digest_hex, parse};
use crate::images::model::{Config, Descriptor, Index, Manifest};
use crate::images::registry::{ProtocolError, RegistryError, Session};
use crate::interface::RuntimeError;
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use oci_spec::distribution::Reference;
use parking_lot::Mutex;
use std::collections::HashSet;

/// Maximum number of index entries to try.
const MAX_INDEX_ENTRIES: usize = 32;
/// Size limit for manifests and configurations from peers.
const MAX_PEER_BLOB_BYTES: usize = 4 << 20;

/// Selects the registry endpoint for a digest.
#[derive(Clone, Copy)]
enum ContentKind {
    /// A manifest or index.
    Manifest,
    Config,
}

/// Why a host failed to provide the image.
pub(super) enum ResolveError {
    /// Another host may succeed.
    Registry(RegistryError),
    /// A local error; trying another host would not help.
    Disk(RuntimeError),
}

impl From<RegistryError> for ResolveError {
    fn from(failure: RegistryError) -> Self {
        Self::Registry(failure)
    }
}

impl From<RuntimeError> for ResolveError {
    fn from(error: RuntimeError) -> Self {
        match error {
            RuntimeError::ImagePull(_) => Self::Registry(RegistryError::Content(error)),
            other => Self::Disk(other),
        }
    }
}

pub(super) struct ResolvedManifest {
    pub manifest: Manifest,
    /// The manifest's digest.
    pub digest: String,
    /// The digest that the reference resolved to: the manifest or an index that lists it.
    pub target: String,
}

/// Resolves references of one repository at one host.
pub(super) struct Resolver<'a> {
    pub store: &'a ImageStore,
    /// `None` to use only peers.
    pub session: Option<&'a Session>,
    /// The normalized image reference.
    pub image: &'a str,
    /// Digests that this repository has served before.
    pub known_digests: Mutex<HashSet<String>>,
}

impl Resolver<'_> {
    /// Finds the manifest for this host's platform.
    pub(super) async fn resolve(&self, reference: &Reference) -> Result<ResolvedManifest, ResolveError> {
        let pinned = reference.digest();
        let (mut target, content) = match self.session {
            Some(session) => session.resolve(pinned.or(reference.tag()).unwrap_or("latest")).await?,
            None => Default::default(),
        };
        if let Some(pinned) = pinned {
            pinned.clone_into(&mut target);
        }

        let bytes = match content {
            Some(content) => self.verify_and_store(&target, &content).map(|()| content)?,
            None => self.fetch(&target, ContentKind::Manifest).await?,
        };

        let index: Index = parse(&bytes, &target)?;
        if index.manifests.is_empty() {
            return Ok(ResolvedManifest { manifest: parse(&bytes, &target)?, digest: target.clone(), target });
        }

        // A stack: the preferred entry is last.
        let mut pending: Vec<Descriptor> = index.candidates().into_iter().rev().collect();
        for _ in 0..MAX_INDEX_ENTRIES {
            let Some(entry) = pending.pop() else { break };
            let bytes = self.fetch(&entry.digest, ContentKind::Manifest).await?;
            let inner: Index = parse(&bytes, &entry.digest)?;
            if !inner.manifests.is_empty() {
                pending.extend(inner.candidates().into_iter().rev());
                continue;
            }

            let manifest: Manifest = parse(&bytes, &entry.digest)?;
            if entry.platform.is_some() || self.matches_platform(&manifest).await? {
                return Ok(ResolvedManifest { manifest, digest: entry.digest, target });
            }
        }

        Err(self.failure(ProtocolError::NoImageForPlatform))
    }

    /// Checks the platform in the image configuration. An index may also list artifacts that are not images.
    async fn matches_platform(&self, manifest: &Manifest) -> Result<bool, ResolveError> {
        let bytes = self.config(&manifest.config.digest).await?;
        Ok(raftsman_util::go_json::from_slice::<Config>(&bytes).is_ok_and(|config| config.matches_host()))
    }

    pub(super) async fn config(&self, digest: &str) -> Result<Bytes, ResolveError> {
        self.fetch(digest, ContentKind::Config).await
    }

    async fn fetch(&self, digest: &str, kind: ContentKind) -> Result<Bytes, ResolveError> {
        if let Some(bytes) = self.is_cached(digest)? {
            return Ok(bytes);
        }

        // Makes peers that request this blob wait for the download.
        let _arrival = self.store.downloads().begin(digest_hex(digest)?, 0);
        let content = match (self.fetch_from_peers(digest).await, self.session) {
            (Some(content), _) => content,
            (None, None) => return Err(self.failure(ProtocolError::NotOnPeers { digest: digest.to_owned() })),
            (None, Some(session)) => match kind {
                ContentKind::Manifest => session.manifest(digest).await?,
                ContentKind::Config => session.config(digest).await?,
            },
        };

        self.verify_and_store(digest, &content)?;
        if self.session.is_none_or(|session| session.credential.is_none()) {
            self.store.downloads().mark_public(digest_hex(digest)?);
        }

        Ok(content)
    }

    /// Fetches the content from a peer. Returns `None` unless it is complete and matches the digest.
    async fn fetch_from_peers(&self, digest: &str) -> Option<Bytes> {
        let mut content = self.store.peers()?.fetch_blob(self.image, digest, 0).await?;
        let mut buffer = BytesMut::new();
        while let Some(chunk) = content.next().await {
            buffer.extend_from_slice(&chunk.ok()?);
            if buffer.len() > MAX_PEER_BLOB_BYTES {
                return None;
            }
        }
        (Some(crate::hex::sha256(&buffer).as_str()) == digest_hex(digest).ok()).then(|| buffer.freeze())
    }

    fn failure(&self, error: ProtocolError) -> ResolveError {
        let host = self.session.map_or(RegistryError::PEERS, |session| session.endpoint.host.as_str());

        RegistryError::protocol(host, error).into()
    }

    fn is_cached(&self, digest: &str) -> Result<Option<Bytes>, RuntimeError> {
        let is_cached =
            self.store.layout().blob(digest_hex(digest)?).exists() && self.known_digests.lock().contains(digest);
        // A corrupt blob is fetched again.
        Ok(is_cached.then(|| self.store.layout().read_blob(digest).ok()).flatten().map(Bytes::from))
    }

    fn verify_and_store(&self, digest: &str, content: &[u8]) -> Result<(), ResolveError> {
        let hex = digest_hex(digest)?;
        let actual_hex = crate::hex::sha256(content);
        if actual_hex != hex {
            return Err(self.failure(ProtocolError::WrongDigest { digest: digest.to_owned(), actual_hex }));
        }

        self.store.charge_blob(hex, content.len() as u64)?;
        self.store.layout().put_blob(content)?;
        self.known_digests.lock().insert(digest.to_owned());
        Ok(())
    }
}
