//! Publishes the changes to this master's manifest directory to the catalog.

use crate::catalog::{CONTENT_PREFIX, Catalog, content_key};
use crate::directory::{Directory, Scan};
use crate::merge::merge;
use crate::records::{self, RecordError};
use raftsman_config::HostConfig;
use raftsman_master_base::LeaderStatus;
use raftsman_state::Op;
use raftsman_state::store::{Members, Store};
use raftsman_sys::Inotify;
use raftsman_util::panic_guard::{Backoff, try_catch_blocking};
use serde_json::json;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const TASK: &str = "publishing add-on manifests";
/// Editors and copies change a directory in several steps.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);
/// For changes that inotify does not report, such as a mount.
const RESCAN_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct AddonPublisher {
    pub(crate) directory: Directory,
    pub(crate) member: u64,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) status: Arc<LeaderStatus>,
    /// The last scan that this process has published.
    pub(crate) published: Arc<Scan>,
}

impl AddonPublisher {
    pub fn new(
        config: &HostConfig,
        store: Arc<dyn Store>,
        members: watch::Receiver<Arc<Members>>,
        status: Arc<LeaderStatus>,
    ) -> Self {
        let directory = Directory { root: config.data_dir.join("manifests"), excluded: config.static_pod_path.clone() };
        Self { directory, member: store.status().member, store, members, status, published: Arc::default() }
    }

    pub async fn run(mut self) -> Infallible {
        if let Err(error) = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory.root) {
            tracing::warn!(%error, path = %self.directory.root.display(), "failed to create the add-on directory");
        }

        let mut backoff = Backoff::default();
        loop {
            let directory = self.directory.clone();
            let previous = self.published.clone();
            let scanned = try_catch_blocking(move || {
                let inotify = Inotify::new().inspect_err(|error| {
                    tracing::warn!(%error, "failed to watch add-on manifests; changes are noticed late");
                });
                (directory.scan(&previous, inotify.as_ref().ok()), inotify.ok())
            });

            let (scan, inotify) = match scanned.await {
                Ok(scanned) => scanned,
                Err(panic) => {
                    self.status
                        .report_member_task(TASK, Some(panic.record("addon-files", "reading manifests").to_string()));
                    backoff.wait().await;
                    continue;
                }
            };

            let has_files = !scan.files.is_empty();
            match self.publish(scan).await {
                Ok(()) => {
                    self.status.report_member_task(TASK, None);
                    let _ = timeout(RESCAN_INTERVAL, changed(inotify)).await;
                    sleep(DEBOUNCE_DELAY).await;
                }
                Err(RecordError::Conflict) => sleep(DEBOUNCE_DELAY).await,
                Err(error) => {
                    self.status.report_member_task(TASK, has_files.then(|| error.to_string()));
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    pub(crate) async fn publish(&mut self, scan: Scan) -> Result<(), RecordError> {
        let view = self.store.read().await?;
        let members = self.members.borrow().clone();
        let before = Catalog::read(&view, &members)?;

        let watched = scan.continues(&self.published);
        let after = merge(before.clone(), self.member, &scan, watched);

        if after != before {
            // Contents are deleted only together with a change of the catalog, so this compare also protects them.
            let unchanged = Catalog::unchanged_since(&view);
            for (path, file) in &scan.files {
                let key = content_key(&file.version.hash);
                if after.is_accepted(path, &file.version) && view.get(&key).is_none() {
                    let put = records::put(key, &json!(file.text));
                    records::commit(&*self.store, unchanged.clone(), vec![put]).await?;
                }
            }

            let used: BTreeSet<_> = after.accepted().map(|(_, hash)| content_key(hash)).collect();
            let unused = records::with_prefix(&view, CONTENT_PREFIX).filter(|content| !used.contains(&content.key));
            let mut ops: Vec<Op> = unused.map(|content| Op::Delete { key: content.key.clone() }).collect();
            ops.push(records::put(Catalog::key(), &json!(after)));
            records::commit(&*self.store, unchanged, ops).await?;

            for (path, hash) in after.files.iter().filter(|(path, hash)| before.files.get(*path) != Some(*hash)) {
                tracing::info!(path, deleted = hash.is_none(), "published a change of an add-on manifest");
            }
        }

        self.published = Arc::new(scan);
        Ok(())
    }
}

/// Returns when a watched directory has changed; never without inotify.
async fn changed(inotify: Option<Inotify>) {
    match inotify.map(|inotify| raftsman_sys::register(inotify, Interest::READABLE)) {
        Some(Ok(events)) => {
            let _ = events.readable().await;
        }
        _ => std::future::pending().await,
    }
}
