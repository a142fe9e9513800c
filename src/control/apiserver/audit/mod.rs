//! Audit logging: records who requested what, and with which result, as selected by an audit policy.
//!
//! An audited request has a task-local [`Record`], which the functions of this module add to, so it is not passed
//! around. A dedicated thread writes events from a bounded queue, so no request waits for the log. Without a policy
//! there are no records and no thread.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/filters/audit.go`.

mod event;
mod kubeconfig;
mod log_file;
mod metrics;
mod objects;
mod policy;
mod queue;
mod record;
mod request_info;
#[cfg(test)]
mod tests;
mod webhook;

pub(crate) use record::{
    annotate, current_record, is_enabled, record_authorization, record_impersonation, record_request_body, with_record,
};

use crate::auth::{AuthnError, UserInfo};
use event::Entry;
use http::request::Parts;
use kubeconfig::{Kubeconfig, KubeconfigError};
use log_file::LogFile;
use metrics::AuditMetrics;
use queue::{Message, Queue, QueueReceiver, queue};
use raftsman_config::AuditConfig;
use raftsman_config::audit_policy::{Policy, PolicyError};
use raftsman_util::task::SpawnBoxed;
use record::Record;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::task::JoinSet;

/// How long a master that shuts down waits for remaining events to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A panic message, stored in the extensions of the request's response.
#[derive(Clone)]
pub(crate) struct Panicked(pub(crate) String);

/// Why auditing cannot start. The message names the configuration field.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("audit.policyFile {}: {source}", path.display())]
    ReadPolicy { path: PathBuf, source: io::Error },
    #[error("audit.policyFile {}: {source}", path.display())]
    InvalidPolicy { path: PathBuf, source: PolicyError },
    #[error("audit.log.path {}: {source}", path.display())]
    OpenLog { path: PathBuf, source: io::Error },
    #[error("audit.webhook.configFile {}: {source}", path.display())]
    WebhookConfig { path: PathBuf, source: KubeconfigError },
    #[error("failed to start the audit log thread: {0}")]
    SpawnThread(#[source] io::Error),
}

/// The audit log of a master.
pub struct Auditor {
    policy: Policy,
    entries: Queue<Entry>,
    webhook: Option<Arc<Queue<String>>>,
    metrics: Arc<AuditMetrics>,
    /// Aborts the webhook task on drop.
    _webhook_task: JoinSet<()>,
}

impl fmt::Debug for Auditor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auditor").field("counts", &self.metrics).finish_non_exhaustive()
    }
}

impl Auditor {
    /// Reads the policy and opens the log and webhook backends.
    ///
    /// # Errors
    /// A file cannot be read or written, or is invalid.
    pub fn open(config: &AuditConfig) -> Result<Arc<Self>, AuditError> {
        let path = &config.policy_file;
        let text =
            std::fs::read_to_string(path).map_err(|source| AuditError::ReadPolicy { path: path.clone(), source })?;
        let policy = Policy::parse(&text).map_err(|source| AuditError::InvalidPolicy { path: path.clone(), source })?;

        let log = config
            .log
            .as_ref()
            .map(|log| LogFile::open(log).map_err(|source| AuditError::OpenLog { path: log.path.clone(), source }));

        let metrics = Arc::<AuditMetrics>::default();
        let mut webhook_task = JoinSet::new();
        let webhook = match &config.webhook {
            None => None,
            Some(webhook) => {
                let path = &webhook.config_file;
                let server = Kubeconfig::read(path)
                    .map_err(|source| AuditError::WebhookConfig { path: path.clone(), source })?;
                let (queue, receiver) = queue();
                webhook_task.spawn_boxed(webhook::send(webhook.clone(), server, receiver, metrics.clone()));
                Some(Arc::new(queue))
            }
        };

        let (entries, receiver) = queue();
        let log = log.transpose()?;
        let webhook_queue = webhook.clone();
        let thread_metrics = metrics.clone();
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || write_events(receiver, log, webhook_queue.as_deref(), &thread_metrics))
            .map_err(AuditError::SpawnThread)?;

        Ok(Arc::new(Self { policy, entries, webhook, metrics, _webhook_task: webhook_task }))
    }

    /// Starts a record, if the policy audits this request.
    pub(crate) fn begin(self: &Arc<Self>, head: &Parts, user: &Result<UserInfo, AuthnError>) -> Option<Arc<Record>> {
        Record::begin(self, head, user)
    }

    fn emit(&self, entry: Entry) {
        self.metrics.record_event();
        let size = entry.size();
        if !self.entries.push(entry, size) {
            self.metrics.record_dropped("buffered", 1);
        }
    }

    /// Waits until all events are written, up to a timeout.
    pub async fn flush(&self) {
        self.entries.flush(FLUSH_TIMEOUT).await;
        if let Some(webhook) = &self.webhook {
            webhook.flush(FLUSH_TIMEOUT).await;
        }
    }

    /// Metrics in the Prometheus text format.
    pub(crate) fn metrics(&self) -> String {
        self.metrics.render()
    }
}

/// Writes events until the queue is closed.
fn write_events(
    mut entries: QueueReceiver<Entry>,
    mut log: Option<LogFile>,
    webhook: Option<&Queue<String>>,
    metrics: &AuditMetrics,
) {
    let mut failing = false;
    while let Some(first) = entries.blocking_recv() {
        let mut next = Some(first);
        let mut lines = 0;
        let mut flush_waiters = Vec::new();
        let mut failure = None;

        while let Some(message) = next {
            match message {
                Message::Flush(done) => flush_waiters.push(done),
                Message::Item(entry) => {
                    let line = entry.to_json_line();
                    lines += 1;
                    failure = log.as_mut().and_then(|log| log.write(&line).err()).or(failure);
                    let size = line.len();
                    if webhook.is_some_and(|webhook| !webhook.push(line, size)) {
                        metrics.record_dropped("webhook", 1);
                    }
                }
            }
            // Flush at least every 1000 lines.
            next = if lines < 1000 { entries.try_recv() } else { None };
        }

        let failure = log.as_mut().and_then(|log| log.flush().err()).or(failure);
        if let Some(error) = &failure {
            metrics.record_dropped("log", lines);
            if !failing {
                tracing::error!(%error, "failed to write the audit log; events are being dropped");
            }
        }
        failing = failure.is_some();

        for done in flush_waiters {
            let _ = done.send(());
        }
    }
}
