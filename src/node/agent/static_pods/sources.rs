//! Watches the static pod sources and reloads manifests when they change.

use super::manifest::{ExistingPods, Origin, parse_manifest};
use crate::probe::{DownloadError, download};
use crate::stream::SyncEvent;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use raftsman_apimachinery::yaml::decode_text;
use raftsman_runtime::DirectoryWatch;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use raftsman_util::panic_guard::{Backoff, try_catch_async, try_catch_blocking};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// KubeletConfiguration's `fileCheckFrequency` and `httpCheckFrequency`.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// A manifest may be written in several steps.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);

/// Pods by the file that declares them.
type Manifests = BTreeMap<PathBuf, Vec<Pod>>;

/// The manifest URL yields no pods.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("request timed out")]
    Timeout,
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error("{message}")]
    InvalidManifest { message: String },
}

/// The pods last read from each source.
#[derive(Default)]
pub struct StaticPods {
    files: Manifests,
    url: Vec<Pod>,
}

impl StaticPods {
    pub fn pods(&self) -> Vec<Pod> {
        self.files.values().flatten().chain(&self.url).cloned().collect()
    }
}

/// Where static pods come from.
#[derive(Clone)]
pub struct Sources {
    /// A directory of manifests.
    pub directory: Option<PathBuf>,
    /// A URL that serves a manifest or a list.
    pub url: Option<String>,
    /// Holds the URL's last valid response, for an agent that starts while the URL is unreachable.
    pub cache: PathBuf,
    /// Holds the directory's pods, for an agent that starts while the directory or a manifest is unreadable or invalid.
    pub directory_cache: PathBuf,
    pub node: String,
    pub existing: ExistingPods,
}

impl Sources {
    /// Loads the directory and the cached URL response, without using the network.
    pub fn load(&self) -> StaticPods {
        let files = self.directory.as_ref().map(|directory| {
            let before = self.cached_manifests(directory);
            self.scan(directory, &before).unwrap_or(before)
        });
        let url = self.url.as_ref().and_then(|url| {
            let text = std::fs::read_to_string(&self.cache).ok()?;
            self.parse(&text, &Origin::Url(url.clone())).ok()
        });
        StaticPods { files: files.unwrap_or_default(), url: url.unwrap_or_default() }
    }

    /// Watches both sources and sends the full set of pods after every read.
    pub async fn run(self, current: StaticPods, events: mpsc::UnboundedSender<SyncEvent>) {
        let current = Arc::new(Mutex::new(current));
        let update = |change: &dyn Fn(&mut StaticPods)| {
            let mut current = current.lock();
            change(&mut current);
            // The receiver is gone only when the agent shuts down.
            let _ = events.send(SyncEvent::StaticPods(current.pods()));
        };

        let files = async {
            let Some(directory) = &self.directory else { return };
            let mut backoff = Backoff::default();
            loop {
                let sources = self.clone();
                let location = directory.clone();
                let before = current.lock().files.clone();

                // Start watching before reading, so that no change is missed.
                let watch = DirectoryWatch::new(directory);
                let scanned = try_catch_blocking(move || sources.scan(&location, &before)).await;
                match scanned {
                    Ok(Some(manifests)) => update(&|current| current.files.clone_from(&manifests)),
                    Ok(None) => {}
                    Err(panic) => {
                        panic.record("node", "reading the manifests of static pods");
                        backoff.wait().await;
                    }
                }

                match watch {
                    Ok(watch) => {
                        let _ = tokio::time::timeout(CHECK_INTERVAL, watch.changed()).await;
                    }
                    Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
                }
                tokio::time::sleep(DEBOUNCE_DELAY).await;
            }
        };

        let url = async {
            let Some(url) = &self.url else { return };
            loop {
                match try_catch_async(self.fetch(url)).await {
                    Ok(Ok(fetched)) => update(&|current| current.url.clone_from(&fetched)),
                    Ok(Err(error)) => {
                        let error = error.to_string();
                        tracing::warn!(url, error, "failed to fetch static pod manifests; keeping the current pods")
                    }
                    Err(panic) => {
                        panic.record("node", "fetching the manifests of static pods");
                    }
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };

        tokio::join!(files, url);
    }

    fn parse(&self, text: &str, origin: &Origin) -> Result<Vec<Pod>, String> {
        parse_manifest(text, origin, &self.node, &self.existing)
    }

    async fn fetch(&self, url: &str) -> Result<Vec<Pod>, FetchError> {
        let text = tokio::time::timeout(CHECK_INTERVAL, download(url)).await.map_err(|_| FetchError::Timeout)??;
        let pods = self
            .parse(&text, &Origin::Url(url.to_owned()))
            .map_err(|message| FetchError::InvalidManifest { message })?;

        if let Err(error) = write_cache(&self.cache, &text) {
            tracing::warn!(path = %self.cache.display(), %error, "failed to cache static pod manifests");
        }
        Ok(pods)
    }

    /// The pods that the previous agent had from this directory. Only those that exist count, so the cache starts none.
    fn cached_manifests(&self, directory: &Path) -> Manifests {
        let mut manifests = read_directory_cache(&self.directory_cache).unwrap_or_else(|error| {
            let path = self.directory_cache.display();
            tracing::warn!(%path, %error, "failed to read the cached static pods; an invalid manifest will stop its pod");
            Manifests::new()
        });

        manifests.retain(|path, _| path.starts_with(directory));
        for pods in manifests.values_mut() {
            pods.retain(|pod| pod.metadata.uid.as_ref().is_some_and(|uid| self.existing.contains(uid)));
        }

        manifests
    }

    /// Like [`Self::read_directory`], and caches the result.
    fn scan(&self, directory: &Path, before: &Manifests) -> Option<Manifests> {
        let manifests = self.read_directory(directory, before)?;

        if let Err(error) = write_directory_cache(&self.directory_cache, &manifests) {
            tracing::warn!(path = %self.directory_cache.display(), %error, "failed to cache static pod manifests");
        }
        Some(manifests)
    }

    /// Reads the pods of a directory, or returns `None` if it is unreadable. An invalid manifest keeps its pod from
    /// `before`, so that a typo stops nothing. A pod with a duplicate name is skipped. Both cases are logged.
    pub(super) fn read_directory(&self, directory: &Path, before: &Manifests) -> Option<Manifests> {
        let mut paths = match manifest_paths(directory) {
            Ok(paths) => paths,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                let path = directory.display();
                tracing::warn!(%path, %error, "failed to read the static pod directory; keeping the current pods");
                return None;
            }
        };
        paths.sort();

        let mut pods = Manifests::new();
        for path in paths {
            let location = path.display().to_string();
            let bytes = std::fs::read(&path).map_err(|error| error.to_string());
            let text = bytes.and_then(|bytes| decode_text(&bytes).map_err(|error| error.to_string()));
            let declared = text.and_then(|text| self.parse(&text, &Origin::File(location.clone())));

            let same = |a: &Pod, b: &Pod| {
                (&a.metadata.namespace, &a.metadata.name) == (&b.metadata.namespace, &b.metadata.name)
            };
            let declared = declared.unwrap_or_else(|error| {
                tracing::error!(
                    path = location,
                    error,
                    "invalid static pod manifest; keeping its previous pod, if any"
                );
                before.get(&path).cloned().unwrap_or_default()
            });

            if declared.iter().any(|new| pods.values().flatten().any(|old| same(old, new))) {
                tracing::error!(
                    path = location,
                    "skipping static pod manifest: another file defines a pod with the same name"
                );
            } else {
                pods.insert(path, declared);
            }
        }

        Some(pods)
    }
}

fn read_directory_cache(cache: &Path) -> io::Result<Manifests> {
    match std::fs::read(cache) {
        Ok(json) => Ok(serde_json::from_slice(&json)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Manifests::new()),
        Err(error) => Err(error),
    }
}

fn write_directory_cache(cache: &Path, manifests: &Manifests) -> io::Result<()> {
    // JSON has no form for a file name that is not UTF-8.
    let by_name: BTreeMap<String, &Vec<Pod>> =
        manifests.iter().map(|(path, pods)| (path.display().to_string(), pods)).collect();

    write_cache(cache, &serde_json::to_string(&by_name)?)
}

/// Replaces the cache atomically: a partial file would stop the pods at the next start.
fn write_cache(cache: &Path, text: &str) -> io::Result<()> {
    if std::fs::read(cache).is_ok_and(|cached| cached == text.as_bytes()) {
        return Ok(());
    }
    atomic_file::write_via(cache, &cache.with_extension("new"), text.as_bytes(), PRIVATE_MODE, Durability::ContentOnly)
}

/// Lists the directory's files, skipping hidden ones such as editor leftovers.
fn manifest_paths(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        // An entry that cannot be examined is listed, so that it keeps its pod like any unreadable manifest.
        let may_be_file = match entry.path().metadata() {
            Ok(metadata) => metadata.is_file(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };

        if !hidden && may_be_file {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}
