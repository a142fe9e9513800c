//! [`LocalPods`], the implementation of [`Pods`].

use crate::cgroup::{self, Hierarchies};
use crate::images::{ImageStore, io_error};
use crate::interface::{
    AttachIo, ContainerSpec, CounterScope, CounterSource, DeletedFiles, ExecRequest, FencedVolume, FencingLease,
    LogOptions, MachineUsage, NodeLimit, NodeUsage, PodSpec, PodStatus, Pods, Resize, RuntimeError, RuntimeEvent,
};
use crate::pods::client::{self, RequestError};
use crate::pods::config::{PodsConfig, is_overlay_safe, is_safe_name};
use crate::pods::deleted_files::Scan;
use crate::pods::exec::StdinSlots;
use crate::pods::freeze::{Freezes, FrozenPod};
use crate::pods::nursery::Nursery;
use crate::pods::pipes::Pipes;
use crate::pods::status::StoredContainer;
use crate::pods::{LeasePage, container, exec, logs, resize, sandbox, spec_files, status, stop};
use crate::stats::{Meter, Sample, Sampler};
use crate::supervisor::protocol::Request;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use raftsman_sys as sys;
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, broadcast};
use tokio::task::AbortHandle;

/// Events that a receiver may lag by before it has to resync.
const EVENT_BUFFER: usize = 1024;

/// How long to cache the mounts of other agents on this host.
const OTHER_MOUNTS_TTL: Duration = Duration::from_secs(10);

/// The pods of one agent. Clones share state. Dropping the last clone only stops monitoring: supervisors and containers
/// keep running, and the next [`LocalPods::new`] on the same directory adopts them.
#[derive(Clone)]
pub struct LocalPods {
    pub(crate) inner: Arc<Inner>,
    _monitor_guard: Arc<MonitorGuard>,
}

/// State shared by all clones of [`LocalPods`].
pub(crate) struct Inner {
    pub config: PodsConfig,
    pub hierarchies: Hierarchies,
    pub images: ImageStore,
    pub events: broadcast::Sender<RuntimeEvent>,
    locks: Mutex<HashMap<String, Arc<RwLock<()>>>>,
    pub lease: LeasePage,
    pub freezes: Freezes,
    pub monitors: Mutex<HashMap<String, AbortHandle>>,
    pub pipes: Pipes,
    pub stdin_slots: StdinSlots,
    pub nursery: Nursery,
    /// Held from choosing a pod's ID range until it is recorded.
    pub id_allocation: Mutex<()>,
    /// See [`Pods::keep_specs_in_memory`].
    pub has_specs_in_memory: AtomicBool,
    sampler: Sampler,
    /// Cached mounts of other agents on this host, with the time of the scan.
    other_agent_mounts: Mutex<Option<(Instant, Vec<PathBuf>)>>,
}

/// Held while a container is started or removed.
pub(crate) struct ContainerLock {
    _pod: OwnedRwLockReadGuard<()>,
    _container: OwnedRwLockWriteGuard<()>,
}

impl Inner {
    fn named_lock(&self, key: String) -> Arc<RwLock<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(key).or_default().clone()
    }

    /// Locks a pod exclusively.
    pub(crate) async fn lock_pod(&self, uid: &str) -> OwnedRwLockWriteGuard<()> {
        self.named_lock(uid.to_owned()).write_owned().await
    }

    /// Locks the restart of a pod's supervisor. Take it after the pod's lock, if both are needed.
    pub(crate) async fn lock_supervisor(&self, uid: &str) -> OwnedRwLockWriteGuard<()> {
        self.named_lock(format!("{uid}:supervisor")).write_owned().await
    }

    /// Locks a container exclusively and its pod shared.
    pub(crate) async fn lock_container(&self, uid: &str, name: &str) -> ContainerLock {
        let pod = self.named_lock(uid.to_owned()).read_owned().await;
        let container = self.named_lock(format!("{uid}/{name}")).write_owned().await;
        ContainerLock { _pod: pod, _container: container }
    }

    /// The mounts of other agents on this host. The result may be stale: a supervisor that inherits such mounts is only
    /// slower.
    pub(crate) fn other_agent_mounts(&self) -> Vec<PathBuf> {
        let mut cached = self.other_agent_mounts.lock();
        match &*cached {
            Some((scanned_at, mounts)) if scanned_at.elapsed() < OTHER_MOUNTS_TTL => mounts.clone(),
            _ => {
                let mounts = sys::other_agent_mounts(&self.config.pods(), &self.config.pins()).unwrap_or_default();
                *cached = Some((Instant::now(), mounts.clone()));
                mounts
            }
        }
    }

    pub(crate) fn notify(&self, uid: &str) {
        // Fails only if there are no subscribers.
        let _ = self.events.send(RuntimeEvent::Pod { uid: uid.to_owned() });
    }
}

/// Aborts the monitors when the last [`LocalPods`] is dropped. [`Inner`] cannot do that, because a busy monitor keeps
/// it alive and would go on to recreate cgroups and supervisors.
struct MonitorGuard(Arc<Inner>);

impl Drop for MonitorGuard {
    fn drop(&mut self) {
        for (_, monitor) in self.0.monitors.lock().drain() {
            monitor.abort();
        }
    }
}

impl LocalPods {
    /// Opens a state directory, adopts its running pods and restarts missing supervisors.
    ///
    /// Makes this process a child subreaper. Call within a Tokio runtime, once per directory.
    ///
    /// # Errors
    /// The directory is unusable, or creating a cgroup or mount fails.
    pub async fn new(config: PodsConfig, images: ImageStore) -> Result<Self, RuntimeError> {
        if !is_overlay_safe(&config.state_dir) {
            return Err(RuntimeError::Invalid(format!(
                "state directory {}: must be an absolute path without comma, colon or backslash",
                config.state_dir.display()
            )));
        }

        // The directory holds Secret volumes and container files.
        sys::ensure_private_dir(&config.state_dir).map_err(io_error(config.state_dir.display()))?;
        for directory in [config.pods(), config.pins(), config.trash()] {
            fs::create_dir_all(&directory).map_err(io_error(directory.display()))?;
        }

        // Pins stay in this mount namespace; volumes must propagate to the supervisors' namespaces.
        if sys::self_bind(&config.pins()).map_err(io_error("namespaces"))? {
            sys::make_private(&config.pins()).map_err(io_error("namespaces"))?;
            sys::remount_noexec(&config.pins()).map_err(io_error("namespaces"))?;
        }
        if sys::self_bind(&config.pods()).map_err(io_error("pods"))? {
            sys::make_private(&config.pods()).map_err(io_error("pods"))?;
            sys::make_shared(&config.pods()).map_err(io_error("pods"))?;
        }

        sys::become_subreaper().map_err(io_error("subreaper"))?;
        let hierarchies = Hierarchies::detect().map_err(io_error("cgroups"))?;
        hierarchies.create_leaf(&config.supervisors_cgroup()).map_err(io_error("cgroups"))?;

        let lease = config.lease_page.parent().map_or(Ok(()), fs::create_dir_all);
        let lease = lease.and_then(|()| LeasePage::open(&config.lease_page)).map_err(io_error("fencing"))?;

        for entry in fs::read_dir(config.trash()).into_iter().flatten().flatten() {
            let _ = sandbox::remove_pod_dir(&entry.path());
        }

        let inner = Arc::new(Inner {
            freezes: Freezes::open(&config),
            config,
            hierarchies,
            images,
            events: broadcast::channel(EVENT_BUFFER).0,
            locks: Mutex::default(),
            lease,
            monitors: Mutex::default(),
            pipes: Pipes::default(),
            stdin_slots: StdinSlots::default(),
            nursery: Nursery::default(),
            id_allocation: Mutex::default(),
            has_specs_in_memory: AtomicBool::new(false),
            sampler: Sampler::default(),
            other_agent_mounts: Mutex::default(),
        });
        let monitor_guard = Arc::new(MonitorGuard(Arc::clone(&inner)));

        let mut unreleased: Vec<String> = status::uids(&inner.config)?;
        unreleased.retain(|uid| !inner.config.pod(uid).is_released());
        let starts = unreleased.iter().map(|uid| crate::pods::monitor::watch(inner.clone(), uid.clone()));
        futures::future::join_all(starts).await;

        // In the background, because a stopped supervisor would delay the agent's start.
        for uid in unreleased {
            raftsman_util::task::spawn(crate::pods::outdated::report(inner.config.pod(&uid), uid));
        }

        Ok(Self { inner, _monitor_guard: monitor_guard })
    }

    /// Sends a request to a fenced pod's supervisor. Returns false if it replies that the pod is frozen.
    async fn call_unless_frozen(&self, uid: &str, request: &Request) -> Result<bool, RuntimeError> {
        let directory = self.inner.config.pod(validate_uid(uid)?).directory;
        match client::call(&directory, request).await {
            Ok(_) => Ok(true),
            Err(RequestError::Frozen) => Ok(false),
            Err(error) => Err(error.into_runtime_error(&format!("pod {uid}"))),
        }
    }
}

fn validate_uid(uid: &str) -> Result<&str, RuntimeError> {
    if is_safe_name(uid) {
        return Ok(uid);
    }
    Err(RuntimeError::Invalid(format!("pod uid \"{uid}\" is not a valid directory name")))
}

#[async_trait::async_trait]
impl Pods for LocalPods {
    async fn pods(&self) -> Result<Vec<PodStatus>, RuntimeError> {
        let config = self.inner.config.clone();
        crate::images::blocking(move || status::pods(&config)).await
    }

    async fn pods_named(&self, namespace: &str, name: &str) -> Result<Vec<PodStatus>, RuntimeError> {
        let inner = Arc::clone(&self.inner);
        let namespace = namespace.to_owned();
        let name = name.to_owned();

        crate::images::blocking(move || status::pods_named(&inner.config, &inner.hierarchies, &namespace, &name)).await
    }

    async fn damaged_pods(&self) -> Result<Vec<String>, RuntimeError> {
        let config = self.inner.config.clone();
        crate::images::blocking(move || status::damaged_pods(&config)).await
    }

    fn keep_specs_in_memory(&self) -> Result<(), RuntimeError> {
        spec_files::keep_in_memory(&self.inner)
    }

    async fn pod(&self, uid: &str) -> Result<PodStatus, RuntimeError> {
        let config = self.inner.config.clone();
        let uid = validate_uid(uid)?.to_owned();
        crate::images::blocking(move || status::pod(&config, &uid)).await
    }

    async fn freeze_pod(&self, uid: &str, limit: Duration) -> Result<FrozenPod, RuntimeError> {
        let inner = Arc::clone(&self.inner);
        let uid = validate_uid(uid)?.to_owned();
        crate::images::blocking(move || FrozenPod::freeze(inner, &uid, limit)).await
    }

    fn was_frozen_since(&self, uid: &str, since: Instant) -> bool {
        self.inner.freezes.was_frozen_since(uid, since)
    }

    async fn create_pod(&self, spec: &PodSpec) -> Result<PodStatus, RuntimeError> {
        validate_uid(&spec.uid)?;
        sandbox::create(&self.inner, spec).await
    }

    async fn set_addresses(&self, uid: &str, addresses: &[IpAddr]) -> Result<(), RuntimeError> {
        sandbox::set_addresses(&self.inner, validate_uid(uid)?, addresses.to_vec()).await
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        // An unsafe uid maps to a directory that no pod uses.
        let directory = self.inner.config.pods().join(if is_safe_name(uid) { uid } else { ".invalid" });
        let _ = fs::create_dir_all(&directory);
        directory
    }

    fn pods_dir(&self) -> PathBuf {
        self.inner.config.pods()
    }

    async fn start_container(&self, uid: &str, spec: &ContainerSpec) -> Result<String, RuntimeError> {
        container::start(&self.inner, validate_uid(uid)?, spec).await
    }

    async fn stop_container(&self, uid: &str, name: &str, grace: Duration) -> Result<(), RuntimeError> {
        stop::stop(&self.inner, validate_uid(uid)?, name, grace).await
    }

    async fn resize_pod(&self, uid: &str, resize: &Resize) -> Result<(), RuntimeError> {
        resize::resize(&self.inner, validate_uid(uid)?, resize).await
    }

    async fn remove_container(&self, uid: &str, name: &str, attempt: u32) -> Result<(), RuntimeError> {
        container::remove(&self.inner, validate_uid(uid)?, name, attempt).await
    }

    async fn stop_supervisor(&self, uid: &str) -> Result<(), RuntimeError> {
        sandbox::stop_supervisor(&self.inner, validate_uid(uid)?).await
    }

    async fn release_pod(&self, uid: &str) -> Result<(), RuntimeError> {
        sandbox::release(&self.inner, validate_uid(uid)?).await
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RuntimeError> {
        sandbox::remove(&self.inner, validate_uid(uid)?).await
    }

    async fn exec(&self, uid: &str, request: ExecRequest, io: AttachIo) -> Result<i32, RuntimeError> {
        exec::exec(&self.inner, validate_uid(uid)?, request, io).await
    }

    async fn attach(&self, uid: &str, name: &str, io: AttachIo) -> Result<(), RuntimeError> {
        exec::attach(&self.inner, validate_uid(uid)?, name, io).await
    }

    async fn logs(
        &self,
        uid: &str,
        name: &str,
        options: LogOptions,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
        logs::logs(&self.inner, validate_uid(uid)?, name, options).await
    }

    async fn writable_paths(&self, uid: &str) -> Result<BTreeMap<String, Vec<PathBuf>>, RuntimeError> {
        let paths = self.inner.config.pod(validate_uid(uid)?);

        crate::images::blocking(move || {
            let running = status::containers(&paths)?.into_iter().filter(StoredContainer::is_running);
            let writable = running.map(|container| {
                let log = container.log(&paths).parent().map(Path::to_owned);
                let volumes = Some(container.directory.join(super::rootfs::EMPTY_VOLUMES)).filter(|path| path.exists());
                let upper = container.directory.join("upper");
                let message = Some(container.directory.join(crate::supervisor::protocol::MESSAGE_FILE))
                    .filter(|path| path.exists());
                (
                    container.record.spec.name.clone(),
                    std::iter::once(upper).chain(volumes).chain(message).chain(log).collect(),
                )
            });

            Ok(writable.collect())
        })
        .await
    }

    async fn deleted_files(&self, uid: &str, max_entries: usize) -> Result<DeletedFiles, RuntimeError> {
        let paths = self.inner.config.pod(validate_uid(uid)?);
        let directory = self.pod_dir(uid);
        let inner = self.inner.clone();

        crate::images::blocking(move || {
            let Ok(directory) = fs::metadata(directory) else { return Ok(DeletedFiles::default()) };
            let mut scan = Scan::new(directory.dev(), max_entries);

            for container in status::containers(&paths)?.into_iter().filter(StoredContainer::is_running) {
                let record = container.record;
                let pids = cgroup::processes(&inner.hierarchies, &record.cgroup);
                scan.add_container(&record.spec.name, &record.spec.mounts, &pids);
            }

            Ok(scan.result)
        })
        .await
    }

    async fn usage(&self) -> Result<MachineUsage, RuntimeError> {
        let read = || async {
            let inner = self.inner.clone();
            let pods = self.pods().await?;
            crate::images::blocking(move || {
                Sample::take(&inner.hierarchies, &inner.config, &pods)
                    .ok_or_else(|| RuntimeError::Transient("failed to read cgroup counters".to_owned()))
            })
            .await
        };
        self.inner.sampler.usage(read).await
    }

    async fn node_usage(&self) -> Result<NodeUsage, RuntimeError> {
        let inner = self.inner.clone();

        crate::images::blocking(move || {
            cgroup::node_usage(&inner.hierarchies, &inner.config.cgroup_parent).map_err(io_error("usage of all pods"))
        })
        .await
    }

    async fn limit_node(&self, limit: NodeLimit) -> Result<(), RuntimeError> {
        let inner = self.inner.clone();

        crate::images::blocking(move || {
            cgroup::limit_node(&inner.hierarchies, &inner.config.cgroup_parent, limit)
                .map_err(io_error("limit all pods"))
        })
        .await
    }

    fn counter_source(&self, scope: CounterScope<'_>) -> Box<dyn CounterSource> {
        let hierarchies = &self.inner.hierarchies;
        let config = &self.inner.config;
        Box::new(match scope {
            CounterScope::Host => Meter::for_host(hierarchies),
            CounterScope::Pod { uid } => Meter::new(hierarchies, &config.pod_cgroup(uid), None),
            CounterScope::Container { uid, id, pid } => {
                Meter::new(hierarchies, &format!("{}/{id}", config.pod_cgroup(uid)), pid)
            }
        })
    }

    fn lease(&self) -> FencingLease {
        self.inner.lease.read()
    }

    fn set_lease(&self, lease: FencingLease) {
        self.inner.lease.write(lease);
    }

    async fn start_fencing(&self, uid: &str, epoch: u32) -> Result<(), RuntimeError> {
        crate::pods::late_fencing::start(&self.inner, validate_uid(uid)?, epoch).await
    }

    async fn admit_pod(&self, uid: &str, epoch: u32) -> Result<bool, RuntimeError> {
        self.call_unless_frozen(uid, &Request::Admit { epoch }).await
    }

    async fn fence_volume(&self, uid: &str, epoch: u32, volume: &FencedVolume) -> Result<bool, RuntimeError> {
        self.call_unless_frozen(uid, &Request::FenceVolume { epoch, volume: volume.clone() }).await
    }

    async fn unfence_volume(&self, uid: &str, mount_point: &Path) -> Result<bool, RuntimeError> {
        self.call_unless_frozen(uid, &Request::UnfenceVolume { mount_point: mount_point.to_owned() }).await
    }

    fn events(&self) -> broadcast::Receiver<RuntimeEvent> {
        self.inner.events.subscribe()
    }
}
