//! Watches one collection on the hub and in this cluster, and executes the mirror's plans.

use crate::client::{Endpoint, HubError};
use crate::objects::{Objects, key_of};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::Method;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At as _, remove};
use raftsman_federation::membership::json_of;
use raftsman_federation::membership::mirror::{Collection, Step};
use raftsman_federation::model::NAMESPACE;
use raftsman_master_base::LeaderStatus;
use raftsman_state::{Key, View};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const MAX_CONCURRENT_WRITES: usize = 32;
const PAGE_SIZE: &str = "100";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The hub sends a bookmark every minute. A proxy may keep the connection of a lost master open.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(150);
const MAX_WARNINGS: usize = 10;

pub(crate) fn task(collection: Collection) -> &'static str {
    match collection {
        Collection::Works => "mirroring Works",
        Collection::ClusterReports => "mirroring ClusterReports",
        Collection::PeerReports => "mirroring PeerReports",
    }
}

pub(crate) struct Mirror<'a> {
    pub objects: &'a Objects,
    pub status: &'a LeaderStatus,
    pub cluster: &'a str,
    pub collection: Collection,
}

/// Why a step of a plan failed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Hub(#[from] HubError),
    #[error(transparent)]
    Local(#[from] Status),
    #[error("the hub sent an object of another kind")]
    OtherKind,
    /// The plan's own [`Step::Warn`].
    #[error("{warning}")]
    Warned { warning: String },
}

impl StepError {
    fn is_conflict(&self) -> bool {
        match self {
            Self::Hub(error) => error.code() == Some(409),
            Self::Local(status) => status.code == 409,
            Self::OtherKind | Self::Warned { .. } => false,
        }
    }
}

/// The state of one list and watch. No resource version outlives it, so a restored hub needs no special handling.
#[derive(Default)]
struct Progress {
    hub: BTreeMap<String, Value>,
    /// Names to plan.
    dirty: BTreeSet<String>,
    in_flight: BTreeSet<String>,
    /// Names to plan again after [`RETRY_DELAY`].
    failed: BTreeSet<String>,
    warnings: BTreeMap<String, String>,
}

impl Progress {
    /// Records an object that the hub has listed, added or modified.
    fn observe(&mut self, mut object: Value) {
        let Some(name) = valid_name(&object) else { return };

        remove(&mut object, "metadata.managedFields");
        self.hub.insert(name.clone(), object);
        self.dirty.insert(name);
    }

    fn observe_deletion(&mut self, object: &Value) {
        let Some(name) = valid_name(object) else { return };

        self.hub.remove(&name);
        self.dirty.insert(name);
    }

    fn next_name(&mut self) -> Option<String> {
        let name = self.dirty.iter().find(|name| !self.in_flight.contains(*name))?.clone();
        self.dirty.take(&name)
    }
}

/// The name becomes part of URLs, so an object with an invalid one is ignored.
fn valid_name(object: &Value) -> Option<String> {
    let name = object.text("metadata.name");
    format::dns_subdomain(name).is_empty().then(|| name.to_owned())
}

impl Mirror<'_> {
    pub async fn run(&self, mut endpoints: watch::Receiver<Option<Arc<Endpoint>>>) -> Infallible {
        loop {
            let endpoint = endpoints.borrow_and_update().clone();
            let follow = async {
                let Some(endpoint) = &endpoint else { return std::future::pending().await };
                if let Err(error) = self.follow(endpoint).await {
                    tracing::debug!(%error, "{} failed; retrying", task(self.collection));
                    self.status.report(task(self.collection), Some(error.to_string()));
                }
                sleep(RETRY_DELAY).await;
            };

            tokio::select! {
                () = follow => {}
                Ok(()) = endpoints.changed() => {}
            }
        }
    }

    /// Lists the hub's objects into `progress`, and returns the list's resource version.
    async fn list(&self, endpoint: &Endpoint, path: &str, progress: &mut Progress) -> Result<String, HubError> {
        let mut next = String::new();
        loop {
            let query = [("limit", PAGE_SIZE), ("continue", next.as_str())];
            let query = if next.is_empty() { &query[..1] } else { &query[..] };
            let page = endpoint.get(path, query, REQUEST_TIMEOUT).await?;

            for item in page.list("items") {
                progress.observe(item.clone());
            }

            next = page.text("metadata.continue").to_owned();
            if next.is_empty() {
                return Ok(page.text("metadata.resourceVersion").to_owned());
            }
        }
    }

    /// Runs until the watch ends or falls silent.
    async fn follow(&self, endpoint: &Endpoint) -> Result<(), HubError> {
        let path = self.collection.hub_path(self.cluster);
        let mut progress = Progress::default();
        let version = self.list(endpoint, &path, &mut progress).await?;
        let mut events = endpoint.watch(&path, &version).await?;
        self.status.report(task(self.collection), None);

        let store = self.objects.api.store();
        let mut revisions = store.revisions();
        let mut cursor = None;
        let mut retry_at = Instant::now();
        let mut last_event = Instant::now();
        let mut writes: FuturesUnordered<BoxFuture<'_, (String, Result<(), StepError>)>> = FuturesUnordered::new();

        loop {
            {
                let view = store.view();
                self.mark_local_changes(&view, cursor.replace(view.revision()), &mut progress);

                while writes.len() < MAX_CONCURRENT_WRITES
                    && let Some(name) = progress.next_name()
                {
                    let local = view.get(&Key::new(self.collection.resource(), NAMESPACE, &name));
                    let local = local.map(|local| json_of(local));
                    match &self.collection.plan(self.cluster, local.as_ref(), progress.hub.get(&name))[..] {
                        [] => self.set_warning(&mut progress, name, None),
                        [Step::Warn(warning)] => self.set_warning(&mut progress, name, Some(warning.clone())),
                        steps => {
                            progress.in_flight.insert(name.clone());
                            writes.push(self.execute(endpoint, &path, name, steps.to_vec()).boxed());
                        }
                    }
                }
            }

            tokio::select! {
                event = events.next_event() => {
                    let Some(mut event) = event? else { return Ok(()) };
                    last_event = Instant::now();
                    if event["type"] == "DELETED" {
                        progress.observe_deletion(event.at("object"));
                    } else if event["type"] != "BOOKMARK" {
                        progress.observe(remove(&mut event, "object").unwrap_or_default());
                    }
                }
                () = sleep_until(last_event + WATCH_IDLE_TIMEOUT) => return Ok(()),
                Some((name, result)) = writes.next() => {
                    progress.in_flight.remove(&name);

                    if result.is_err() {
                        if progress.failed.is_empty() {
                            retry_at = Instant::now() + RETRY_DELAY;
                        }
                        progress.failed.insert(name.clone());
                    }
                    self.set_warning(&mut progress, name, result.err().map(|error| error.to_string()));
                }
                () = sleep_until(retry_at), if !progress.failed.is_empty() => {
                    let mut failed = std::mem::take(&mut progress.failed);
                    progress.dirty.append(&mut failed);
                }
                Ok(()) = revisions.changed() => {}
            }
        }
    }

    fn mark_local_changes(&self, view: &View, after: Option<u64>, progress: &mut Progress) {
        let resource = self.collection.resource();
        match after.and_then(|after| view.changes_after(resource, after).ok()) {
            Some(changes) => {
                let keys = changes.map(|change| change.key()).filter(|key| key.namespace() == NAMESPACE);
                progress.dirty.extend(keys.map(|key| key.name().to_owned()));
            }
            None => {
                progress.dirty.extend(view.list(resource, Some(NAMESPACE)).map(|local| local.key.name().to_owned()));
                progress.dirty.extend(progress.hub.keys().cloned());
            }
        }
    }

    fn set_warning(&self, progress: &mut Progress, name: String, warning: Option<String>) {
        if progress.warnings.get(&name) == warning.as_ref() {
            return;
        }

        match warning {
            Some(warning) => {
                tracing::warn!(name = name.as_str(), error = warning.as_str(), "{} failed", task(self.collection));
                progress.warnings.insert(name, warning);
            }
            None => {
                progress.warnings.remove(&name);
            }
        }

        let lines = progress.warnings.iter().take(MAX_WARNINGS).map(|(name, warning)| format!("{name}: {warning}"));
        self.status.report_all(task(self.collection), lines.collect());
    }

    /// A conflict is no failure: the change that caused it is still to arrive, and is then planned.
    async fn execute(
        &self,
        endpoint: &Endpoint,
        path: &str,
        name: String,
        steps: Vec<Step>,
    ) -> (String, Result<(), StepError>) {
        let mut outcome = Ok(());
        for step in steps {
            if let Err(error) = self.write(endpoint, path, &name, step).await
                && !error.is_conflict()
            {
                outcome = Err(error);
            }
        }

        (name, outcome)
    }

    async fn write(&self, endpoint: &Endpoint, path: &str, name: &str, step: Step) -> Result<(), StepError> {
        let (method, url, object) = match step {
            Step::PutHub(object) if !object.has("metadata.resourceVersion") => (Method::POST, path.to_owned(), object),
            Step::PutHub(object) => (Method::PUT, format!("{path}/{name}"), object),
            Step::PutHubStatus(object) => (Method::PUT, format!("{path}/{name}/status"), object),
            // The kind decides where an object is stored, and it comes from the hub.
            Step::PutLocal(object) if key_of(&object).resource != *self.collection.resource() => {
                return Err(StepError::OtherKind);
            }
            Step::PutLocal(object) => return Ok(self.objects.put(object).await?),
            Step::DeleteLocal(object) => {
                let version = Some(object.text("metadata.resourceVersion").to_owned());
                return Ok(self.objects.delete(&key_of(&object), version).await?);
            }
            Step::Warn(warning) => return Err(StepError::Warned { warning }),
        };

        endpoint.write(method, &url, &object, REQUEST_TIMEOUT).await?;
        Ok(())
    }
}
