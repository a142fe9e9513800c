//! Reads manifests again whenever they change.

use super::manifest::{Origin, read};
use crate::contain::{Again, blocking, caught};
use crate::probe::download;
use crate::stream::Told;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use raftsman_runtime::DirectoryWatch;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// KubeletConfiguration's `fileCheckFrequency` and `httpCheckFrequency`.
const EVERY: Duration = Duration::from_secs(20);
/// A manifest is written in a few steps.
const GATHER: Duration = Duration::from_millis(100);

/// Pods by the file that declares them.
type Manifests = BTreeMap<PathBuf, Vec<Pod>>;

/// What each source said last.
#[derive(Default)]
pub struct Kept {
    files: Manifests,
    url: Vec<Pod>,
}

impl Kept {
    /// All static pods.
    pub fn pods(&self) -> Vec<Pod> {
        self.files.values().flatten().chain(&self.url).cloned().collect()
    }
}

/// Where static pods come from.
#[derive(Clone)]
pub struct Sources {
    /// A directory of manifests.
    pub directory: Option<PathBuf>,
    /// Where a manifest, or a list of them, is served.
    pub url: Option<String>,
    /// The last good answer of the URL: an agent that starts without it goes on with that.
    pub cache: PathBuf,
    /// The node's name.
    pub node: String,
}

impl Sources {
    /// What is known without waiting for anybody.
    pub fn load(&self) -> Kept {
        let files = self.directory.as_ref().and_then(|directory| self.files(directory, &Manifests::new()));
        let url = self.url.as_ref().and_then(|url| {
            let text = std::fs::read_to_string(&self.cache).ok()?;
            read(&text, &Origin::Url(url.clone()), &self.node).ok()
        });
        Kept { files: files.unwrap_or_default(), url: url.unwrap_or_default() }
    }

    /// Tells of every change until nobody listens any more.
    pub async fn follow(self, kept: Kept, told: mpsc::UnboundedSender<Told>) {
        let kept = Arc::new(Mutex::new(kept));
        let tell = |change: &dyn Fn(&mut Kept)| {
            let mut kept = kept.lock();
            change(&mut kept);
            // The loop ends before its sources only when the agent does.
            let _ = told.send(Told::Statics(kept.pods()));
        };
        let files = async {
            let Some(directory) = &self.directory else { return };
            let mut again = Again::new();
            loop {
                let (sources, place, before) = (self.clone(), directory.clone(), kept.lock().files.clone());
                // Before the first look, so that nothing is missed between.
                let watch = DirectoryWatch::new(directory);
                let found = blocking(move || sources.files(&place, &before)).await;
                match found {
                    Ok(Some(found)) => tell(&|kept| kept.files.clone_from(&found)),
                    Ok(None) => {}
                    Err(panic) => {
                        panic.log("", "reading the manifests of static pods");
                        again.pause().await;
                    }
                }
                match watch {
                    Ok(watch) => drop(tokio::time::timeout(EVERY, watch.changed()).await),
                    Err(_) => tokio::time::sleep(EVERY).await,
                }
                tokio::time::sleep(GATHER).await;
            }
        };
        let url = async {
            let Some(url) = &self.url else { return };
            loop {
                match caught(self.fetch(url)).await {
                    Ok(Ok(found)) => tell(&|kept| kept.url.clone_from(&found)),
                    Ok(Err(error)) => tracing::warn!(url, error, "static pods stay as they are: their source failed"),
                    Err(panic) => drop(panic.log("", "asking for the manifests of static pods")),
                }
                tokio::time::sleep(EVERY).await;
            }
        };
        tokio::join!(files, url);
    }

    async fn fetch(&self, url: &str) -> Result<Vec<Pod>, String> {
        let text = tokio::time::timeout(EVERY, download(url)).await.map_err(|_| "no answer in time".to_owned())??;
        let pods = read(&text, &Origin::Url(url.to_owned()), &self.node)?;
        if let Err(error) = store(&self.cache, &text) {
            tracing::warn!(path = %self.cache.display(), %error, "the manifests of static pods are not kept");
        }
        Ok(pods)
    }

    /// The pods of a directory; `None`: it cannot be read now. A manifest that cannot be read keeps the pod that it had
    /// `before`: a typo stops nothing. It is named in the log, as is the second pod of a name, which is left out.
    pub(super) fn files(&self, directory: &Path, before: &Manifests) -> Option<Manifests> {
        let mut paths = match paths(directory) {
            Ok(paths) => paths,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                let path = directory.display();
                tracing::warn!(%path, %error, "static pods stay as they are: their directory cannot be read");
                return None;
            }
        };
        paths.sort();
        let mut pods = Manifests::new();
        for path in paths {
            let place = path.display().to_string();
            let bytes = std::fs::read(&path).map_err(|error| error.to_string());
            let text = bytes.and_then(|bytes| raftsman_api::yaml::text(&bytes));
            let found = text.and_then(|text| read(&text, &Origin::File(place.clone()), &self.node));
            let same = |a: &Pod, b: &Pod| {
                (&a.metadata.namespace, &a.metadata.name) == (&b.metadata.namespace, &b.metadata.name)
            };
            let found = found.unwrap_or_else(|error| {
                tracing::error!(path = place, error, "invalid static pod manifest; a pod that it had before is kept");
                before.get(&path).cloned().unwrap_or_default()
            });
            if found.iter().any(|new| pods.values().flatten().any(|old| same(old, new))) {
                tracing::error!(
                    path = place,
                    "no static pod is made of this manifest: another file has one of that name"
                );
            } else {
                pods.insert(path, found);
            }
        }
        Some(pods)
    }
}

/// Replaces the cache atomically: half of it would stop the pods at the next start.
fn store(cache: &Path, text: &str) -> io::Result<()> {
    if std::fs::read(cache).is_ok_and(|held| held == text.as_bytes()) {
        return Ok(());
    }
    let temporary = cache.with_extension("new");
    let mut file = std::fs::File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    std::fs::rename(temporary, cache)
}

/// Its files but hidden ones, which editors leave.
fn paths(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !hidden && entry.path().is_file() {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}
