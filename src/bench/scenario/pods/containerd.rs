//! Pods of containerd, by the calls that a kubelet makes, without kubelet and control plane.

use super::Runner;
use crate::cluster::{PAUSE, Process};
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
/// Pods that are made at once: more would only wait for each other, and run into containerd's own time limits.
const AT_ONCE: usize = 16;
const PATIENCE: Duration = Duration::from_secs(30);
/// With a network, processes and a /run of its own, all that it starts ends with it.
const APART: [&str; 6] = ["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "sh"];
const BEGIN: &str = r#"mount -t tmpfs run /run && exec "$0" --config "$1""#;

/// It ends when this is dropped.
pub(super) struct Containerd {
    client: RuntimeServiceClient<Channel>,
    dir: PathBuf,
    /// Each sandbox with its container.
    pods: Vec<(Id, Id)>,
    _process: Process,
    _cgroups: Cgroups,
}

/// What runc makes above its containers' groups, and leaves.
struct Cgroups;

impl Drop for Cgroups {
    fn drop(&mut self) {
        let root = Path::new("/sys/fs/cgroup");
        let hierarchies = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
        for hierarchy in hierarchies.chain([root.to_owned()]) {
            // Most have none.
            drop(std::fs::remove_dir(hierarchy.join(CGROUP)));
        }
    }
}

fn configure(dir: &Path, cni: &Path) -> anyhow::Result<PathBuf> {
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
sandbox_image = "{PAUSE}"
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
    pub(super) async fn start(program: &Path, cni: &Path, dir: &Path, image: &Path) -> anyhow::Result<Self> {
        let own = [program, &configure(dir, cni)?].map(|path| path.display().to_string());
        let arguments: Vec<String> = APART.into_iter().chain(["-c", BEGIN]).map(str::to_owned).chain(own).collect();
        let mut process = Process::spawn(Path::new("unshare"), &arguments, &dir.join("log"))?;
        let socket = dir.join("socket");
        let mut client =
            RuntimeServiceClient::new(Endpoint::try_from(format!("unix://{}", socket.display()))?.connect_lazy());
        let begun = Instant::now();
        while let Err(error) = client.version(Nothing {}).await {
            process.check()?;
            ensure!(begun.elapsed() < PATIENCE, "containerd does not answer: {}", error.message());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut import = tokio::process::Command::new(program.with_file_name("ctr"));
        import.arg("--address").arg(&socket).args(["--namespace", "k8s.io", "images", "import"]).arg(image);
        let imported = import.output().await.context("cannot run ctr, which belongs beside containerd")?;
        ensure!(imported.status.success(), "ctr images import: {}", String::from_utf8_lossy(&imported.stderr).trim());
        Ok(Self { client, dir: dir.to_owned(), pods: Vec::new(), _process: process, _cgroups: Cgroups })
    }

    async fn run(&self, number: u16) -> Result<(Id, Id), tonic::Status> {
        let (mut client, name) = (self.client.clone(), format!("bench-{number}"));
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
                image: Some(ImageSpec { image: PAUSE.to_owned() }),
                log_path: "c.log".to_owned(),
            }),
            sandbox_config: config,
        };
        let container = client.create_container(container).await?.into_inner();
        client.start_container(container.clone()).await?;
        Ok((sandbox, container))
    }

    async fn end(&self, (sandbox, container): (Id, Id)) -> Result<(), tonic::Status> {
        let mut client = self.client.clone();
        client.stop_container(StopContainerRequest { container_id: container.id, timeout: 30 }).await?;
        client.stop_pod_sandbox(sandbox.clone()).await?;
        client.remove_pod_sandbox(sandbox).await.map(drop)
    }
}

#[async_trait(?Send)]
impl Runner for Containerd {
    async fn start(&mut self, count: u16) -> anyhow::Result<()> {
        let made = stream::iter(0..count).map(|number| self.run(number)).buffer_unordered(AT_ONCE);
        self.pods = made.try_collect().await.context("containerd starts a pod")?;
        Ok(())
    }

    async fn remove(&mut self) -> anyhow::Result<()> {
        let ended = stream::iter(std::mem::take(&mut self.pods)).map(|pod| self.end(pod)).buffer_unordered(AT_ONCE);
        ended.try_collect().await.context("containerd removes a pod")
    }
}
