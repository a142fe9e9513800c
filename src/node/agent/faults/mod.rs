//! Serves `pods/fault`: applies faults to this node's pods, and ends each at its deadline.
//!
//! A fault consists of guards that end it when they are dropped or the agent dies. No fault resumes after a restart.

mod connections;
mod inject;
mod lease;
mod probe;
mod rules;
#[cfg(test)]
mod tests;

use inject::{Guards, Target};
use lease::Lease;
use raftsman_api::faults::{FaultRequest, FaultResponse, LOCAL_HOST_VARIABLE, PodFault};
use raftsman_config::HostConfig;
use raftsman_network::interface::NetworkError;
use raftsman_node_host::state_dir;
use raftsman_runtime::interface::{Pods, RuntimeError};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Status};

const MAX_FAULTS_PER_POD: usize = 32;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FaultError {
    #[error("this node allows no faults: set `kubelet.allowFaults: true` in the cluster file")]
    Disabled,
    #[error("{0}")]
    Refused(String),
    #[error("the pod already has an active {0} fault")]
    Conflict(&'static str),
    #[error("{0} is not running")]
    NotRunning(String),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl From<FaultError> for Status {
    fn from(error: FaultError) -> Self {
        let code = match &error {
            FaultError::Disabled => Code::PermissionDenied,
            FaultError::Conflict(_) => Code::AlreadyExists,
            FaultError::NotRunning(_) | FaultError::Runtime(RuntimeError::NotFound(_)) => Code::NotFound,
            FaultError::Refused(_) | FaultError::Network(_) | FaultError::Io(_) => Code::FailedPrecondition,
            FaultError::Runtime(_) | FaultError::Task(_) => Code::Internal,
        };
        Self::new(code, error.to_string())
    }
}

pub(crate) fn are_allowed(config: &HostConfig) -> bool {
    config
        .kubelet
        .allow_faults
        .unwrap_or_else(|| std::env::var_os(LOCAL_HOST_VARIABLE).is_some_and(|value| value == "1"))
}

struct ActiveFault {
    exclusive_kind: Option<&'static str>,
    lease: Lease,
    _guards: Guards,
    _timer: DropGuard,
}

/// One pod's faults by ID. The lock is held while one starts or ends.
type PodFaults = Mutex<BTreeMap<String, ActiveFault>>;

/// The faults of a node. The default allows none.
#[derive(Default)]
pub(crate) struct Faults {
    allowed: bool,
    cgroup_parent: String,
    /// Records the effects that would outlast both the agent and their helper.
    journal_dir: PathBuf,
    state_dir: PathBuf,
    /// By pod UID. The timers of a pod's faults keep its entry alive.
    by_pod: parking_lot::Mutex<BTreeMap<String, Weak<PodFaults>>>,
}

impl Faults {
    /// Ends the faults that an earlier agent left behind, even if faults are no longer allowed.
    pub(crate) fn new(config: &HostConfig) -> Self {
        let journal_dir = state_dir(config).join("faults");
        raftsman_runtime::faults::end_stranded(&journal_dir);
        raftsman_node_volumes::fault_mount::end_stranded(&state_dir(config));

        Self {
            allowed: are_allowed(config),
            cgroup_parent: config.pods_cgroup().to_owned(),
            journal_dir,
            state_dir: state_dir(config),
            ..Self::default()
        }
    }

    pub(crate) async fn handle(
        &self,
        pods: &dyn Pods,
        uid: &str,
        request: FaultRequest,
    ) -> Result<FaultResponse, FaultError> {
        if !self.allowed {
            return Err(FaultError::Disabled);
        }

        rules::validate(&request)?;

        match request {
            FaultRequest::Start { id, duration_ms, lease_ms, required_disks, fault } => {
                let target = Target {
                    pods,
                    pod: pods.pod(uid).await?,
                    cgroup_parent: &self.cgroup_parent,
                    journal_dir: &self.journal_dir,
                    state_dir: &self.state_dir,
                    duration: Duration::from_millis(duration_ms),
                };

                target.require_disks(&required_disks)?;
                self.start(target, id, fault, lease_ms.map(Duration::from_millis)).await?;
            }
            FaultRequest::Renew { id } => {
                let faults = self.of_pod(uid);
                let mut active = faults.lock().await;
                let fault = active.get_mut(&id).ok_or_else(|| FaultError::NotRunning(format!("fault {id:?}")))?;
                fault.lease.renew(Instant::now());
            }
            FaultRequest::Stop { id } => {
                let faults = self.of_pod(uid);
                let mut active = faults.lock().await;
                end(active.remove(&id)).await;
            }
            FaultRequest::Probe { address, port, http_path, timeout_ms } => {
                let netns = inject::netns(&pods.pod(uid).await?)?;
                let timeout = Duration::from_millis(timeout_ms);
                return probe::run(netns, SocketAddr::new(address, port), http_path, timeout).await;
            }
            FaultRequest::Connections => {
                let connections = connections::list(inject::netns(&pods.pod(uid).await?)?).await?;
                return Ok(FaultResponse { connections: Some(connections), ..FaultResponse::default() });
            }
        }

        Ok(FaultResponse::default())
    }

    fn of_pod(&self, uid: &str) -> Arc<PodFaults> {
        let mut by_pod = self.by_pod.lock();
        by_pod.retain(|_, faults| faults.strong_count() > 0);

        let faults = by_pod.get(uid).and_then(Weak::upgrade).unwrap_or_default();
        by_pod.insert(uid.to_owned(), Arc::downgrade(&faults));
        faults
    }

    async fn start(
        &self,
        target: Target<'_>,
        id: String,
        fault: PodFault,
        lease_term: Option<Duration>,
    ) -> Result<(), FaultError> {
        let faults = self.of_pod(&target.pod.spec.uid);
        let mut active = faults.lock().await;
        if active.contains_key(&id) {
            return Ok(());
        }
        if active.len() >= MAX_FAULTS_PER_POD {
            return Err(FaultError::Refused(format!("the pod already has {MAX_FAULTS_PER_POD} active faults")));
        }

        let exclusive_kind = rules::exclusive_kind(&fault);
        if let Some(kind) = exclusive_kind
            && active.values().any(|other| other.exclusive_kind == exclusive_kind)
        {
            return Err(FaultError::Conflict(kind));
        }

        let duration = target.duration;
        tracing::info!(?id, ?fault, ?duration, "injecting a fault");
        let guards = target.inject(fault).await?;

        let ended = CancellationToken::new();
        let lease = Lease::new(Instant::now(), duration, lease_term);
        active.insert(
            id.clone(),
            ActiveFault { exclusive_kind, lease, _guards: guards, _timer: ended.clone().drop_guard() },
        );
        tokio::spawn(expire(Arc::clone(&faults), id, ended));
        Ok(())
    }
}

async fn expire(faults: Arc<PodFaults>, id: String, ended: CancellationToken) {
    loop {
        let mut active = faults.lock().await;
        // After an early end, the ID may belong to a new fault.
        if ended.is_cancelled() {
            return;
        }

        let Some(deadline) = active.get(&id).map(|fault| fault.lease.deadline()) else { return };
        if deadline <= Instant::now() {
            end(active.remove(&id)).await;
            return;
        }

        drop(active);
        let _ = tokio::time::timeout_at(deadline, ended.cancelled()).await;
    }
}

async fn end(fault: Option<ActiveFault>) {
    if let Err(error) = tokio::task::spawn_blocking(move || drop(fault)).await {
        tracing::warn!(%error, "failed to end a fault");
    }
}
