use super::counters::FakeCounters;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use raftsman_runtime::interface::{
    AttachIo, ContainerPhase, ContainerSpec, ContainerStatus, CounterScope, CounterSource, DeletedFiles, ExecRequest,
    Exit, FenceStatus, FencedVolume, FencingLease, LogOptions, MachineUsage, NodeLimit, NodeUsage, PodSpec, PodStatus,
    Pods, Resize, RuntimeError, RuntimeEvent, Usage,
};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::sync::broadcast;

/// An in-memory container runtime. It outlives the agents of a test.
pub struct FakePods {
    dir: tempfile::TempDir,
    pub pods: Mutex<BTreeMap<String, PodStatus>>,
    pub started: Mutex<Vec<(String, String, u32)>>,
    pub specs: Mutex<Vec<ContainerSpec>>,
    /// Hold this lock to block container stops.
    pub stop_gate: tokio::sync::Mutex<()>,
    /// Containers survive SIGKILL, as they do while they wait for unreachable storage.
    pub fail_stops: Mutex<bool>,
    /// The exit code of `exec`; negative simulates an unresponsive supervisor.
    pub exec_code: Mutex<i32>,
    /// Hold this lock to block `exec`.
    pub exec_gate: tokio::sync::Mutex<()>,
    /// Starting a container of the pod with this UID panics.
    pub panic_on_start: Mutex<Option<String>>,
    /// `pods_named` fails, as it does for an unreadable record.
    pub fail_name_lookups: Mutex<bool>,
    /// `usage` and `writable_paths` fail.
    pub fail_measurements: Mutex<bool>,
    /// The UIDs of the pods whose record is damaged.
    pub damaged: Mutex<Vec<String>>,
    /// The UIDs passed to `pod`.
    pub polled: Mutex<Vec<String>>,
    pub lease: Mutex<FencingLease>,
    pub node_usage: Mutex<NodeUsage>,
    /// The mount points of the fenced volumes.
    pub fenced_volumes: Mutex<Vec<PathBuf>>,
    /// The next start fails because the image was removed.
    pub image_gone: std::sync::atomic::AtomicBool,
    events: broadcast::Sender<RuntimeEvent>,
}

impl FakePods {
    pub fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            pods: Mutex::default(),
            started: Mutex::default(),
            specs: Mutex::default(),
            stop_gate: Default::default(),
            fail_stops: Mutex::default(),
            exec_code: Mutex::new(0),
            exec_gate: Default::default(),
            panic_on_start: Mutex::default(),
            fail_name_lookups: Mutex::default(),
            fail_measurements: Mutex::default(),
            damaged: Mutex::default(),
            polled: Mutex::default(),
            lease: Mutex::default(),
            node_usage: Mutex::default(),
            fenced_volumes: Mutex::default(),
            image_gone: Default::default(),
            events: broadcast::Sender::new(64),
        }
    }

    fn event(&self, uid: &str) {
        let _ = self.events.send(RuntimeEvent::Pod { uid: uid.to_owned() });
    }

    fn check_measurement(&self) -> Result<(), RuntimeError> {
        if *self.fail_measurements.lock() { Err(RuntimeError::Transient("cannot measure".to_owned())) } else { Ok(()) }
    }

    /// Makes the running attempt of a container exit.
    pub fn exit(&self, uid: &str, name: &str, code: i32) {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            let running = pod.containers.iter_mut().filter(|container| container.name == name);
            for container in running {
                if let ContainerPhase::Running { started_at } = container.phase {
                    let exit = Exit {
                        code,
                        signal: None,
                        oom_killed: false,
                        finished_at: SystemTime::now(),
                        message: String::new(),
                    };
                    container.phase = ContainerPhase::Exited { started_at: Some(started_at), exit };
                    container.pid = None;
                }
            }
        }

        self.event(uid);
    }

    pub fn start_count(&self) -> usize {
        self.started.lock().len()
    }
}

#[async_trait]
impl Pods for FakePods {
    fn keep_specs_in_memory(&self) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn pods(&self) -> Result<Vec<PodStatus>, RuntimeError> {
        Ok(self.pods.lock().values().cloned().collect())
    }

    async fn damaged_pods(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(self.damaged.lock().clone())
    }

    async fn pods_named(&self, namespace: &str, name: &str) -> Result<Vec<PodStatus>, RuntimeError> {
        if *self.fail_name_lookups.lock() {
            return Err(RuntimeError::Transient("unreadable record".to_owned()));
        }

        let pods = self.pods.lock();
        Ok(pods.values().filter(|pod| pod.spec.namespace == namespace && pod.spec.name == name).cloned().collect())
    }

    async fn pod(&self, uid: &str) -> Result<PodStatus, RuntimeError> {
        if self.damaged.lock().iter().any(|damaged| damaged == uid) {
            return Err(RuntimeError::Invalid(format!("pod {uid}: its record is damaged")));
        }

        self.polled.lock().push(uid.to_owned());
        self.pods.lock().get(uid).cloned().ok_or_else(|| RuntimeError::NotFound(format!("pod {uid}")))
    }

    async fn create_pod(&self, spec: &PodSpec) -> Result<PodStatus, RuntimeError> {
        let mut pods = self.pods.lock();
        let pod = pods.entry(spec.uid.clone()).or_insert_with(|| PodStatus {
            spec: spec.clone(),
            netns: Some(PathBuf::from("/proc/self/ns/net")),
            addresses: Vec::new(),
            fence: spec.fenced.then(FenceStatus::default),
            ready: true,
            sandbox_created_at: None,
            released: false,
            containers: Vec::new(),
        });
        Ok(pod.clone())
    }

    async fn set_addresses(&self, uid: &str, addresses: &[IpAddr]) -> Result<(), RuntimeError> {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            pod.addresses = addresses.to_vec();
        }
        Ok(())
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.dir.path().join(uid)
    }

    fn pods_dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    async fn start_container(&self, uid: &str, spec: &ContainerSpec) -> Result<String, RuntimeError> {
        if spec.command.first().is_some_and(|command| command == "/missing") {
            return Err(RuntimeError::Invalid("exec: \"/missing\": no such file".to_owned()));
        }
        assert_ne!(self.panic_on_start.lock().as_deref(), Some(uid), "cursed");
        if self.image_gone.swap(false, std::sync::atomic::Ordering::SeqCst) {
            return Err(RuntimeError::ImageAbsent("its image is gone".to_owned()));
        }

        let id = format!("{uid}-{}-{}", spec.name, spec.attempt);
        self.started.lock().push((uid.to_owned(), spec.name.clone(), spec.attempt));
        self.specs.lock().push(spec.clone());

        let mut pods = self.pods.lock();
        let pod = pods.get_mut(uid).ok_or_else(|| RuntimeError::NotFound(format!("pod {uid}")))?;
        pod.containers.push(ContainerStatus {
            id: id.clone(),
            name: spec.name.clone(),
            attempt: spec.attempt,
            image_id: if spec.image_digest.is_empty() { spec.image_id.clone() } else { spec.image_digest.clone() },
            image: spec.image.clone(),
            limits: spec.limits.clone(),
            user: None,
            phase: ContainerPhase::Running { started_at: SystemTime::now() },
            pid: Some(1),
        });

        Ok(id)
    }

    async fn stop_container(&self, uid: &str, name: &str, _grace: Duration) -> Result<(), RuntimeError> {
        let _guard = self.stop_gate.lock().await;
        if *self.fail_stops.lock() {
            return Err(RuntimeError::Transient(format!("container {name:?} did not exit")));
        }

        self.exit(uid, name, 143);
        Ok(())
    }

    async fn resize_pod(&self, uid: &str, resize: &Resize) -> Result<(), RuntimeError> {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            let size = resize.pod;
            pod.spec.cpu_shares = size.cpu_shares;
            pod.spec.cpu_quota = size.cpu_quota;
            pod.spec.memory = size.memory;

            for container in &mut pod.containers {
                if let Some(limits) = resize.containers.get(&container.name) {
                    container.limits = limits.clone();
                }
            }
        }

        Ok(())
    }

    async fn remove_container(&self, uid: &str, name: &str, attempt: u32) -> Result<(), RuntimeError> {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            pod.containers.retain(|container| container.name != name || container.attempt != attempt);
        }
        Ok(())
    }

    async fn stop_supervisor(&self, _uid: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn release_pod(&self, uid: &str) -> Result<(), RuntimeError> {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            pod.released = true;
            pod.ready = false;
        }
        self.event(uid);
        Ok(())
    }

    async fn remove_pod(&self, uid: &str) -> Result<(), RuntimeError> {
        self.pods.lock().remove(uid);
        self.damaged.lock().retain(|damaged| damaged != uid);
        Ok(())
    }

    async fn exec(&self, _uid: &str, request: ExecRequest, io: AttachIo) -> Result<i32, RuntimeError> {
        let _guard = self.exec_gate.lock().await;
        if let Some(stdout) = &io.stdout {
            let _ = stdout.send(Bytes::from(request.command.join(" "))).await;
        }
        if let (Some(mut stdin), Some(stdout)) = (io.stdin, &io.stdout) {
            while let Some(data) = stdin.recv().await {
                let _ = stdout.send(data).await;
            }
        }
        let code = *self.exec_code.lock();
        if code < 0 { Err(RuntimeError::Transient("its supervisor does not answer".to_owned())) } else { Ok(code) }
    }

    async fn attach(&self, _uid: &str, _name: &str, _io: AttachIo) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn logs(
        &self,
        _uid: &str,
        name: &str,
        _options: LogOptions,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
        let line = Bytes::from(format!("log of {name}\n"));
        Ok(Box::pin(futures::stream::iter([Ok(line)])))
    }

    async fn writable_paths(&self, uid: &str) -> Result<BTreeMap<String, Vec<PathBuf>>, RuntimeError> {
        self.check_measurement()?;
        let pods = self.pods.lock();
        let names = pods.get(uid).into_iter().flat_map(|pod| &pod.containers).map(|container| &container.name);
        Ok(names.map(|name| (name.clone(), vec![self.dir.path().join(uid).join("written").join(name)])).collect())
    }

    async fn deleted_files(&self, _: &str, _: usize) -> Result<DeletedFiles, RuntimeError> {
        Ok(DeletedFiles::default())
    }

    async fn usage(&self) -> Result<MachineUsage, RuntimeError> {
        self.check_measurement()?;
        let machine = Usage { cpu_total: 15_000_000, cpu_rate: 1_000_000, memory: 4096 };
        Ok(MachineUsage { time: SystemTime::now(), window: Duration::from_secs(15), machine, pods: Vec::new() })
    }

    async fn node_usage(&self) -> Result<NodeUsage, RuntimeError> {
        Ok(*self.node_usage.lock())
    }

    async fn limit_node(&self, limit: NodeLimit) -> Result<(), RuntimeError> {
        match limit {
            NodeLimit::Memory(bytes) => self.node_usage.lock().memory_limit = bytes,
            NodeLimit::Pids(count) => self.node_usage.lock().pids_limit = count,
            NodeLimit::CpuShares(_) => {}
        }
        Ok(())
    }

    fn counter_source(&self, scope: CounterScope<'_>) -> Box<dyn CounterSource> {
        Box::new(FakeCounters::new(scope))
    }

    fn lease(&self) -> FencingLease {
        *self.lease.lock()
    }

    fn set_lease(&self, lease: FencingLease) {
        *self.lease.lock() = lease;
        for pod in self.pods.lock().values_mut() {
            if let Some(fence) = pod.fence.as_mut().filter(|fence| fence.epoch != 0 && fence.epoch != lease.epoch) {
                *fence = FenceStatus { epoch: 0, frozen: true, ..*fence };
            }
        }
    }

    async fn start_fencing(&self, uid: &str, epoch: u32) -> Result<(), RuntimeError> {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            pod.spec.fenced = true;
            pod.fence.get_or_insert(FenceStatus { epoch, ..FenceStatus::default() });
        }

        Ok(())
    }

    async fn admit_pod(&self, uid: &str, epoch: u32) -> Result<bool, RuntimeError> {
        let admitted = self.lease().admits(epoch, raftsman_sys::boottime());
        if let Some(pod) = self.pods.lock().get_mut(uid).filter(|_| admitted) {
            pod.fence = Some(FenceStatus { epoch, frozen: false, ..pod.fence.unwrap_or_default() });
        }
        self.event(uid);
        Ok(admitted)
    }

    async fn fence_volume(&self, _uid: &str, epoch: u32, volume: &FencedVolume) -> Result<bool, RuntimeError> {
        let admitted = self.lease().admits(epoch, raftsman_sys::boottime());
        self.fenced_volumes.lock().extend(admitted.then(|| volume.mount_point.clone()));
        Ok(admitted)
    }

    async fn unfence_volume(&self, _uid: &str, mount_point: &Path) -> Result<bool, RuntimeError> {
        self.fenced_volumes.lock().retain(|other| other != mount_point);
        Ok(true)
    }

    fn events(&self) -> broadcast::Receiver<RuntimeEvent> {
        self.events.subscribe()
    }
}
