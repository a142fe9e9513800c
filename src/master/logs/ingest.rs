//! Receives copies of logs, and checks what their senders claim.

use crate::current_namespace;
use raftsman_config::Role;
use raftsman_logs::host::HostLogs;
use raftsman_logs::model::{ContainerSource, LogReader, Source, StreamId};
use raftsman_logs::replicate::Ingest;
use raftsman_logs::store::Store as LogStore;
use raftsman_master_base::Identity;
use raftsman_proto::v1::log_copies_server::LogCopies;
use raftsman_proto::v1::{AppendLogsRequest, AppendLogsResponse};
use raftsman_state::store::Store;
use raftsman_state::{Key, Object, Resource, View};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// How long a new stream waits for a view that is sure to have its pod.
const READ_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) struct CopyService {
    ingest: Arc<Ingest>,
    logs: Arc<LogStore>,
    store: Arc<dyn Store>,
    /// Keeps the work off the threads that serve the peer port.
    runtime: tokio::runtime::Handle,
}

impl CopyService {
    pub fn new(logs: &HostLogs, store: Arc<dyn Store>) -> Self {
        let ingest = Arc::new(Ingest::new(logs.store.clone(), logs.config.copy_rate()));
        Self { ingest, logs: logs.store.clone(), store, runtime: tokio::runtime::Handle::current() }
    }
}

#[async_trait::async_trait]
impl LogCopies for CopyService {
    async fn append(&self, request: Request<AppendLogsRequest>) -> Result<Response<AppendLogsResponse>, Status> {
        let sender = Sender::authorize(&Identity::from_request(&request)?, &self.store.view())?;
        let request = request.into_inner();

        let mut current = None;
        if self.ingest.throttle(&sender.host, &request).await? {
            current = tokio::time::timeout(READ_TIMEOUT, self.store.read()).await.ok().and_then(Result::ok);
        }

        let ingest = self.ingest.clone();
        let logs = self.logs.clone();
        let view = current.unwrap_or_else(|| self.store.view());
        let stored = self.runtime.spawn_blocking(move || {
            request.copies.iter().for_each(|copy| sender.complete(&view, &logs, &copy.key));
            let admit = |source| sender.admit(&view, source).map_err(|error| error.to_string());
            ingest.append(&sender.host, &request, &admit)
        });

        stored.await.map_err(|error| Status::unavailable(error.to_string()))?.map(Response::new)
    }
}

/// Why a stream is not the sender's to copy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("only masters collect Events")]
    EventsFromNode,
    #[error("pod {uid} is not {name:?} on node {node}")]
    OtherPod { uid: String, name: String, node: String },
}

pub(crate) struct Sender {
    host: String,
    is_master: bool,
}

impl Sender {
    /// Accepts the certificates of the cluster's current hosts.
    pub fn authorize(identity: &Identity, view: &View) -> Result<Self, Status> {
        let has_role =
            |role| identity.certificate.roles.contains(&role) && identity.require_current(view, role).is_ok();
        let is_master = has_role(Role::Master);
        if !is_master && !has_role(Role::Node) {
            return Err(Status::permission_denied(format!("{} is not a host of this cluster", identity.name)));
        }
        Ok(Self { host: identity.certificate.name.clone(), is_master })
    }

    /// Returns the source to store for a new stream.
    pub fn admit(&self, view: &View, source: Source) -> Result<Source, ClaimError> {
        match source {
            Source::Container(container) => self.admit_container(view, container).map(Source::Container),
            Source::Events(_) if !self.is_master => Err(ClaimError::EventsFromNode),
            Source::Events(_) | Source::Host => Ok(source),
        }
    }

    /// Adds the namespace's UID to a stream that was admitted while this master's view lacked its pod. Blocks.
    pub fn complete(&self, view: &View, logs: &LogStore, key: &str) {
        let id = StreamId { host: self.host.as_str().into(), key: key.into() };
        if let Some(stream) = logs.stream(&id).filter(|stream| !stream.is_origin)
            && let Source::Container(stored) = &stream.info.source
            && stored.namespace.uid.is_none()
            && view.by_uid(&stored.pod_uid).is_some()
            && let Ok(completed) = self.admit_container(view, stored.clone())
            && completed != *stored
        {
            // The next copy tries again.
            let _ = logs.set_source(&id, &Source::Container(completed));
        }
    }

    /// A stream whose pod cannot be traced to the sender loses its namespace's UID, which hides it from that namespace's
    /// users. It is kept, because the pod may only have left the history.
    fn admit_container(
        &self,
        view: &View,
        mut claimed: Box<ContainerSource>,
    ) -> Result<Box<ContainerSource>, ClaimError> {
        let pods = Resource::from("pods");
        let key = Key::new(&pods, &claimed.namespace.name, &claimed.pod);
        let is_own = |pod: &Object| pod.key == key && pod.meta.field("spec.nodeName") == Some(self.host.as_str());
        let current = current_namespace(view, &claimed.namespace.name);

        if let Some(pod) = view.by_uid(&claimed.pod_uid) {
            if !is_own(pod) {
                return Err(ClaimError::OtherPod { uid: claimed.pod_uid, name: claimed.pod, node: self.host.clone() });
            }
            claimed.namespace = current;
            return Ok(claimed);
        }

        // A static pod has another UID than its mirror pod, and a deleted pod is only in the history.
        let was_own = || {
            let floor = view.table(&pods).map_or(0, |table| table.floor());
            view.changes_after(&pods, floor).is_ok_and(|mut changes| changes.any(|change| is_own(&change.object)))
        };

        // Any other UID would take a share of the budget that is not the sender's.
        if claimed.namespace != current || (!view.get(&key).is_some_and(|pod| is_own(pod)) && !was_own()) {
            claimed.namespace.uid = None;
        }

        Ok(claimed)
    }
}
