//! Runs pods on containerd with the CRI calls of a kubelet, but without a kubelet or control plane.

use super::PodRunner;
use crate::cluster::{PAUSE_IMAGE, Process};
use crate::proto::cri::runtime_service_client::RuntimeServiceClient;
use crate::proto::cri::{
    ContainerConfig, ContainerMetadata, CreateContainerRequest, Id, ImageSpec, LinuxPodSandboxConfig, Nothing,
    PodSandboxConfig, PodSandboxMetadata, RunPodSandboxRequest, StopContainerRequest,
};
use anyhow::{Context, ensure};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};

const CGROUP: &str = "raftsman-bench-containerd";
/// More pods at once would only wait for each other and hit containerd's own timeouts.
const MAX_CONCURRENT_PODS: usize = 16;
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// containerd gets its own network and PID namespaces and its own /run, so everything it starts ends with it.
const UNSHARE_ARGS: [&str; 6] = ["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "sh"];
const START_SCRIPT: &str = r#"mount -t tmpfs run /run && exec "$0" --config "$1""#;

/// A containerd process, killed on drop.
pub(super) struct Containerd {
    client: RuntimeServiceClient<Channel>,
    dir: PathBuf,
    pods: Vec<Pod>,
    _process: Process,
    _cgroups: CgroupCleanup,
}

struct Pod {
    sandbox: Id,
    container: Id,
}

/// Removes the parent cgroup that runc creates for its containers and leaves behind.
struct CgroupCleanup;

impl Drop for CgroupCleanup {
    fn drop(&mut self) {
        let root = Path::new("/sys/fs/cgroup");
        let hierarchies = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
        for hierarchy in hierarchies.chain([root.to_owned()]) {
            // The cgroup does not exist in most hierarchies.
            drop(std::fs::remove_dir(hierarchy.join(CGROUP)));
        }
    }
}

fn write_config(dir: &Path, cni: &Path) -> anyhow::Result<PathBuf> {
    let quoted = |path: &Path| json!(path).to_string();
    let [root, state, socket, networks] = ["root", "state", "socket", "networks"].map(|name| quoted(&dir.join(name)));
    let cni = quoted(cni);
    let config = format!(
        r#"version = 2
root = {root}
state = {state}
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = {socket}
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
cni = {{ bin_dir = {cni}, conf_dir = {networks} }}
"#
    );

    let addresses = json!({ "type": "host-local", "subnet": "10.88.0.0/16", "dataDir": dir.join("addresses") });
    let network = json!({ "cniVersion": "1.0.0", "name": "bench", "plugins": [{ "type": "ptp", "ipam": addresses }] });

    std::fs::create_dir(dir.join("networks"))?;
    std::fs::write(dir.join("networks/bench.conflist"), network.to_string())?;
    std::fs::write(dir.join("config.toml"), config)?;
    Ok(dir.join("config.toml"))
}

impl Containerd {
    pub(super) async fn start(binary: &Path, cni: &Path, dir: &Path, image: &Path) -> anyhow::Result<Self> {
        let script_args = [binary, &write_config(dir, cni)?].map(|path| path.display().to_string());
        let arguments: Vec<String> =
            UNSHARE_ARGS.into_iter().chain(["-c", START_SCRIPT]).map(str::to_owned).chain(script_args).collect();
        let mut process = Process::spawn(Path::new("unshare"), &arguments, &dir.join("log"))?;

        let socket = dir.join("socket");
        let mut client =
            RuntimeServiceClient::new(Endpoint::try_from(format!("unix://{}", socket.display()))?.connect_lazy());
        let start = Instant::now();
        while let Err(error) = client.version(Nothing {}).await {
            process.check_running()?;
            ensure!(start.elapsed() < STARTUP_TIMEOUT, "containerd is not responding: {}", error.message());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        let mut import = tokio::process::Command::new(binary.with_file_name("ctr"));
        import.arg("--address").arg(&socket).args(["--namespace", "k8s.io", "images", "import"]).arg(image);
        let imported =
            import.output().await.context("failed to run ctr, which must be in the same directory as containerd")?;
        ensure!(imported.status.success(), "ctr images import: {}", String::from_utf8_lossy(&imported.stderr).trim());

        Ok(Self { client, dir: dir.to_owned(), pods: Vec::new(), _process: process, _cgroups: CgroupCleanup })
    }

    async fn run_pod(&self, number: u16) -> Result<Pod, tonic::Status> {
        let mut client = self.client.clone();
        let name = format!("bench-{number}");
        let config = Some(PodSandboxConfig {
            metadata: Some(PodSandboxMetadata {
                name: name.clone(),
                uid: name.clone(),
                namespace: "default".to_owned(),
            }),
            log_directory: self.dir.join("logs").join(&name).display().to_string(),
            hostname: name,
            linux: Some(LinuxPodSandboxConfig { cgroup_parent: format!("/{CGROUP}") }),
        });
        let sandbox = client.run_pod_sandbox(RunPodSandboxRequest { config: config.clone() }).await?.into_inner();

        let container = CreateContainerRequest {
            pod_sandbox_id: sandbox.id.clone(),
            config: Some(ContainerConfig {
                metadata: Some(ContainerMetadata { name: "c".to_owned() }),
                image: Some(ImageSpec { image: PAUSE_IMAGE.to_owned() }),
                log_path: "c.log".to_owned(),
            }),
            sandbox_config: config,
        };
        let container = client.create_container(container).await?.into_inner();
        client.start_container(container.clone()).await?;

        Ok(Pod { sandbox, container })
    }

    async fn remove_pod(&self, Pod { sandbox, container }: Pod) -> Result<(), tonic::Status> {
        let mut client = self.client.clone();
        client.stop_container(StopContainerRequest { container_id: container.id, timeout: 30 }).await?;
        client.stop_pod_sandbox(sandbox.clone()).await?;
        client.remove_pod_sandbox(sandbox).await.map(drop)
    }
}

#[async_trait(?Send)]
impl PodRunner for Containerd {
    async fn start(&mut self, count: u16) -> anyhow::Result<()> {
        let starts = stream::iter(0..count).map(|number| self.run_pod(number)).buffer_unordered(MAX_CONCURRENT_PODS);
        self.pods = starts.try_collect().await.context("failed to start a pod with containerd")?;
        Ok(())
    }

    async fn remove(&mut self) -> anyhow::Result<()> {
        let removals = stream::iter(std::mem::take(&mut self.pods))
            .map(|pod| self.remove_pod(pod))
            .buffer_unordered(MAX_CONCURRENT_PODS);
        removals.try_collect().await.context("failed to remove a pod with containerd")
    }
}
