//! Image pull: resolves the reference at the first mirror or registry that serves it, then downloads the missing
//! layers.

use crate::images::disk_share::DiskShare;
use crate::images::download::{BlobSource, download};
use crate::images::layout::{RefRecord, digest_hex};
use crate::images::model::{Descriptor, Manifest};
use crate::images::registry::{AddressFilter, Credential, CredentialSources, Session, build_client, endpoints};
use crate::images::resolver::{ResolveError, Resolver};
use crate::images::store::blocking;
use crate::images::{ImageStore, io_error, reference, tenant_layers};
use crate::interface::{PullSecret, ResolvedImage, RuntimeError};
use futures::{StreamExt as _, TryStreamExt as _};
use oci_spec::distribution::Reference;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const MAX_PARALLEL_LAYERS: usize = 3;
/// A pull holds locks for which other pulls and garbage collection wait. The next attempt resumes it.
const TENANT_PULL_TIMEOUT: Duration = Duration::from_secs(600);

/// Why no endpoint served an image.
#[derive(Debug, thiserror::Error)]
enum PullFailure {
    /// The store failed, so further endpoints were not tried.
    #[error(transparent)]
    Local(#[from] RuntimeError),
    /// The distinct messages of all attempts, then any advice on credentials.
    #[error("{}", .0.join("; "))]
    AllEndpoints(Vec<String>),
}

/// Like [`pull`], within a tenant's share of the disk. Its pulls run one at a time.
pub(crate) async fn pull_for_tenant(
    store: &ImageStore,
    namespace: String,
    text: &str,
    secrets: &[PullSecret],
) -> Result<ResolvedImage, RuntimeError> {
    let normalized = reference::normalise(text)?;
    let _turn = store.lock_tenant(&namespace).await;
    let is_new = store.layout().reference(&normalized)?.is_none();

    let layout = store.layout().clone();
    let share = Arc::new(blocking(move || DiskShare::open(layout, &namespace).map_err(io_error("image share"))).await?);
    let mut store = store.clone();
    store.disk_share = Some(Arc::clone(&share));

    let result = tokio::time::timeout(TENANT_PULL_TIMEOUT, pull(&store, text, secrets)).await;
    let new_reference = (is_new && matches!(result, Ok(Ok(_)))).then_some(normalized);
    blocking(move || share.finish(new_reference)).await?;

    result
        .map_err(|_| RuntimeError::ImagePull(format!("pull image {text:?}: timed out; the next attempt resumes it")))?
}

/// Pulls an image, or waits for a concurrent pull of the same reference and reuses its result.
pub(crate) async fn pull(
    store: &ImageStore,
    text: &str,
    secrets: &[PullSecret],
) -> Result<ResolvedImage, RuntimeError> {
    let parsed = reference::parse(text)?;
    let normalized = reference::normalise(text)?;
    let start = SystemTime::now();

    let layout = store.layout().clone();
    let locked_reference = normalized.clone();
    let _reference_lock = blocking(move || layout.lock_reference(&locked_reference)).await?;

    if let Some(record) = pulled_since(store, &normalized, start)?
        && store.layout().admits(&record, secrets)
    {
        return store.resolved(&record);
    }

    let _permit = store.acquire_pull_permit().await;
    let layout = store.layout().clone();
    let _store_lock = blocking(move || layout.lock_shared()).await?;

    let (record, candidate) = match try_endpoints(store, &parsed, &normalized, secrets).await {
        Ok(pulled) => pulled,
        Err(reason) => {
            let hint = loaded_image_hint(store, &normalized).await.unwrap_or_default();
            return Err(RuntimeError::ImagePull(format!("pull image \"{text}\": {reason}{hint}")));
        }
    };

    store.layout().put_access(&record, candidate.as_ref())?;
    store.layout().put_reference(&record)?;
    store.resolved(&record)
}

/// The end of a pull error, which explains why a loaded image of the same name was not used.
async fn loaded_image_hint(store: &ImageStore, normalized: &str) -> Option<String> {
    let record = store.layout().reference(normalized).ok()?.filter(|record| !record.pulled)?;
    let manifest = store.layout().manifest(&record.manifest).ok()?;

    let problem = match unpack(store, &manifest).await {
        Ok(_) => {
            "the pull policy is Always, the default for the tag latest: set `imagePullPolicy: IfNotPresent`".to_owned()
        }
        Err(error) => format!("it cannot be unpacked ({error}): load it again"),
    };
    Some(format!("; the node has a loaded image of this name, but {problem}"))
}

/// Returns the record if a concurrent pull has completed since `start`.
fn pulled_since(store: &ImageStore, normalized: &str, start: SystemTime) -> Result<Option<RefRecord>, RuntimeError> {
    let name = format!("{}.json", crate::hex::sha256(normalized.as_bytes()));
    let changed =
        std::fs::metadata(store.layout().directory("refs").join(name)).and_then(|metadata| metadata.modified());
    if changed.is_ok_and(|changed| changed >= start) { store.layout().reference(normalized) } else { Ok(None) }
}

/// Digests of the manifests, indexes and configurations that this repository has served before.
fn known_digests(store: &ImageStore, normalized: &str) -> Result<HashSet<String>, RuntimeError> {
    let records = store.layout().references()?.into_iter();
    let same_repository =
        records.filter(|record| reference::repository(&record.reference) == reference::repository(normalized));
    Ok(same_repository
        .flat_map(|record| [Some(record.manifest), Some(record.image), record.target])
        .flatten()
        .collect())
}

/// Tries each endpoint with each matching credential until one serves the image.
async fn try_endpoints(
    store: &ImageStore,
    parsed: &Reference,
    normalized: &str,
    secrets: &[PullSecret],
) -> Result<(RefRecord, Option<Credential>), PullFailure> {
    let registries = store.registries();
    let known = known_digests(store, normalized)?;
    let mut credentials = CredentialSources::new(registries, store.credential_cache(), secrets);

    let mut failures: Vec<String> = Vec::new();
    let mut denied = false;
    let mut had_credentials = false;

    for endpoint in endpoints(registries, parsed.registry(), parsed.repository()) {
        let settings = endpoint.settings(registries);
        let plain = endpoint.is_plain_http();
        let filter = store.tenant.clone().filter(|_| !endpoint.is_configured(registries)).map(AddressFilter::new);
        let resolver = filter.clone();
        let http = match blocking(move || Ok(build_client(&settings, plain, resolver))).await? {
            Ok(http) => http,
            Err(error) => {
                failures.push(error.to_string());
                continue;
            }
        };

        let candidates = credentials.for_endpoint(&endpoint).await;
        had_credentials |= !candidates.is_empty();
        let anonymous = candidates.is_empty().then_some(None);
        for candidate in candidates.into_iter().map(Some).chain(anonymous) {
            let session = Session::new(http.clone(), endpoint.clone(), candidate, filter.clone());
            match pull_from(store, Some(&session), &known, parsed, normalized, secrets).await {
                Ok(record) => return Ok((record, session.credential)),
                Err(ResolveError::Disk(error)) => return Err(error.into()),
                Err(ResolveError::Registry(failure)) => {
                    denied |= failure.is_denied();
                    let suffix =
                        session.credential.map(|candidate| format!(" (with the credentials of {})", candidate.source));
                    let text = format!("{failure}{}", suffix.unwrap_or_default());
                    if !failures.contains(&text) {
                        failures.push(text);
                    }
                }
            }
        }
    }

    // Content pinned by digest is the same everywhere, so peers can serve it. Local blobs are not trusted, as they may
    // be private.
    if parsed.digest().is_some()
        && !denied
        && store.peers().is_some()
        && let Ok(record) = pull_from(store, None, &HashSet::new(), parsed, normalized, secrets).await
    {
        return Ok((record, None));
    }

    if denied && !had_credentials {
        let repository = reference::repository(normalized);
        failures.push(format!(
            "no secret in imagePullSecrets of the pod or of its ServiceAccount is for {repository}, and the node has no credentials for it: if the image is private, add one"
        ));
    }

    failures.extend(credentials.problems.iter().map(ToString::to_string));
    Err(PullFailure::AllEndpoints(failures))
}

async fn pull_from(
    store: &ImageStore,
    session: Option<&Session>,
    known: &HashSet<String>,
    parsed: &Reference,
    normalized: &str,
    secrets: &[PullSecret],
) -> Result<RefRecord, ResolveError> {
    let resolver = Resolver { store, session, image: normalized, known_digests: Mutex::new(known.clone()) };
    let source = BlobSource { store, session, image: normalized };

    let resolved = resolver.resolve(parsed).await?;
    let manifest = &resolved.manifest;
    resolver.config(&manifest.config.digest).await?;

    if let Some(share) = &store.disk_share {
        tenant_layers::download_unproven(&source, share, manifest, secrets).await?;
    }
    download_layers(&source, manifest).await?;

    let mut image = unpack(store, manifest).await;
    if image.is_err() && remove_corrupt_blobs(store, manifest).await? {
        resolver.config(&manifest.config.digest).await?;
        download_layers(&source, manifest).await?;
        image = unpack(store, manifest).await;
    }

    let reference = normalized.to_owned();
    let manifest = resolved.digest;
    Ok(RefRecord { reference, manifest, image: image?, target: Some(resolved.target), pulled: true })
}

async fn unpack(store: &ImageStore, manifest: &Manifest) -> Result<String, RuntimeError> {
    let store = store.clone();
    let manifest = manifest.clone();
    blocking(move || store.unpack(&manifest)).await
}

/// Removes the image's corrupt blobs. Returns true if any blob is now missing.
async fn remove_corrupt_blobs(store: &ImageStore, manifest: &Manifest) -> Result<bool, RuntimeError> {
    let layout = store.layout().clone();
    let manifest = manifest.clone();
    blocking(move || {
        let mut missing = false;
        for descriptor in manifest.layers.iter().chain([&manifest.config]) {
            // The blob may already be missing.
            missing |= layout.remove_if_corrupt(&descriptor.digest).unwrap_or(true);
        }
        Ok(missing)
    })
    .await
}

/// Downloads the missing layers.
async fn download_layers(source: &BlobSource<'_>, manifest: &Manifest) -> Result<(), RuntimeError> {
    let mut missing: Vec<&Descriptor> = Vec::new();
    for layer in &manifest.layers {
        let present = source.store.layout().blob(digest_hex(&layer.digest)?).exists();
        if !present && !missing.iter().any(|other| other.digest == layer.digest) {
            missing.push(layer);
        }
    }

    let mut downloads = Vec::new();
    for layer in missing {
        source.store.charge_blob(digest_hex(&layer.digest)?, layer.size)?;
        downloads.push(download(source, layer));
    }

    futures::stream::iter(downloads).buffer_unordered(MAX_PARALLEL_LAYERS).try_collect::<Vec<_>>().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageStoreConfig;

    #[tokio::test]
    async fn pull_error_includes_cause() {
        let directory = tempfile::tempdir().unwrap();
        let store = ImageStore::open(ImageStoreConfig::at(directory.path())).unwrap();
        // Bind and drop a listener to get a closed port.
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let refused = pull(&store, &format!("{closed}/a:1"), &[]).await.unwrap_err().to_string();
        assert!(refused.to_lowercase().contains("connection refused"), "{refused}");
        let unknown = pull(&store, "registry.invalid/a:1", &[]).await.unwrap_err().to_string();
        assert!(unknown.contains("dns") || unknown.contains("lookup"), "{unknown}");
    }

    #[tokio::test]
    async fn limits_parallel_pulls() {
        use futures::FutureExt as _;
        let directory = tempfile::tempdir().unwrap();
        let config = ImageStoreConfig { parallel_pulls: Some(1), ..ImageStoreConfig::at(directory.path()) };
        let store = ImageStore::open(config).unwrap();
        let first = store.acquire_pull_permit().await;
        assert!(first.is_some() && store.clone().acquire_pull_permit().now_or_never().is_none());
        drop(first);
        assert!(store.acquire_pull_permit().now_or_never().is_some());
    }
}
