//! Integration test of the agent with the real runtime and network. Runs as root in its own network namespace: a pod
//! starts, is reachable, survives a killed agent, and is deleted. This binary also acts as the agent and the pod
//! supervisor.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    missing_docs,
    dead_code,
    unused_imports,
    reason = "a test fails by panicking, and uses a part of what it includes"
)]

mod image;

use futures::TryStreamExt;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_config::{HostConfig, KubeletConfig, MasterAddress, NetworkConfig, Pki, Ports, Role, Timing};
use raftsman_node::testing;
use raftsman_proto::v1::agent_client::AgentClient;
use raftsman_proto::v1::stream_input::Input;
use raftsman_proto::v1::stream_output::Output;
use raftsman_proto::v1::{ForwardInput, LogsRequest, PodRef, StreamInput, StreamStart};
use raftsman_runtime::interface::Images as _;
use raftsman_runtime::{ImageStore, ImageStoreConfig, PodsConfig};
use rtnetlink::{LinkBridge, LinkUnspec};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};
use testing::{Cluster, FakeMaster, Received, TestPki};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

const NODE_IP: &str = "10.89.77.11";
const NODE_PORT: u16 = 6445;
const TIMEOUT: Duration = Duration::from_secs(60);
const TEST_NAME: &str = "a_pod_lives_on_a_real_machine";

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let argv: Vec<&str> = args.iter().map(String::as_str).collect();

    match argv.as_slice() {
        [command, rest @ ..] if *command == raftsman_runtime::supervisor::COMMAND => {
            let rest: Vec<String> = rest.iter().map(|arg| (*arg).to_owned()).collect();
            std::process::exit(raftsman_runtime::supervisor::main(&rest));
        }
        [command, _, directory] if *command == raftsman_network::resolver::COMMAND => {
            std::process::exit(i32::from(raftsman_network::resolver::main(Path::new(directory), || {}).is_err()));
        }
        ["agent", config] => agent(Path::new(config)),
        // Test runners call a custom harness with `--list`.
        argv if argv.contains(&"--list") => {
            if !argv.contains(&"--ignored") {
                println!("{TEST_NAME}: test");
            }
        }
        _ => test(),
    }
}

#[tokio::main]
async fn agent(config: &Path) {
    let config: HostConfig = serde_json::from_slice(&std::fs::read(config).unwrap()).unwrap();
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let logs = raftsman_logs::host::HostLogs::open(&config).unwrap();
    raftsman_node::Agent::run(config, logs, CancellationToken::new(), std::sync::Arc::new(drop)).await.unwrap();
}

/// The test's directory, cgroup and agent process, all cleaned up on drop.
struct Fixture {
    dir: PathBuf,
    cgroup: String,
    agent: Option<Child>,
}

impl Fixture {
    fn start_agent(&mut self) {
        let binary = std::env::current_exe().unwrap();
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.dir.join("log")).unwrap();
        let child = Command::new(binary).arg("agent").arg(self.dir.join("config.json")).stderr(log).spawn();
        self.agent = Some(child.unwrap());
    }

    fn kill_agent(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            agent.kill().unwrap();
            agent.wait().unwrap();
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.kill_agent();
        let _ = raftsman_network::end_resolver(&self.dir.join("node/names"));
        let _ = raftsman_sys::detach(&self.dir.join("kubelet"));
        let problems = raftsman_runtime::purge(&PodsConfig::new(self.dir.join("node"), &self.cgroup));
        if std::thread::panicking() {
            eprintln!("{}", std::fs::read_to_string(self.dir.join("log")).unwrap_or_default());
        }
        let _ = std::fs::remove_dir_all(&self.dir);
        if !std::thread::panicking() {
            assert!(problems.is_empty(), "{problems:?}");
        }
    }
}

fn test() {
    unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(run_scenario());
    println!("test {TEST_NAME} ... ok");
}

async fn set_up_interface() {
    let (connection, handle, _) = rtnetlink::new_connection().unwrap();
    tokio::spawn(connection);
    handle.link().set(LinkUnspec::new_with_ifindex(1).up().build()).execute().await.unwrap();
    handle.link().add(LinkBridge::new("up0").up().build()).execute().await.unwrap();
    let mut links = handle.link().dump().match_name("up0").execute();
    let index = links.try_next().await.unwrap().unwrap().header.index;
    handle.address().add_ip(index, NODE_IP.parse().unwrap(), 24).execute().await.unwrap();
}

struct ReportReceiver(mpsc::UnboundedReceiver<Received>);

impl ReportReceiver {
    async fn wait_for<T>(&mut self, mut matcher: impl FnMut(&Received) -> Option<T>) -> T {
        let first_match = async {
            loop {
                let received = self.0.recv().await.unwrap();
                if let Received::Event(reason, message) = &received {
                    println!("event {reason}: {message}");
                }
                if let Some(matched) = matcher(&received) {
                    return matched;
                }
            }
        };

        tokio::time::timeout(TIMEOUT, first_match).await.expect("timed out waiting for a report from the node")
    }

    async fn wait_for_pod(&mut self, matcher: impl Fn(&Value) -> bool) -> Value {
        self.wait_for(|received| match received {
            Received::Pod(_, status) if matcher(status) => Some(status.clone()),
            _ => None,
        })
        .await
    }
}

fn config(dir: &Path, cgroup: &str, master: &FakeMaster) -> HostConfig {
    HostConfig {
        cluster: "test".to_owned(),
        cluster_id: "id".to_owned(),
        name: "n1".to_owned(),
        roles: vec![Role::Node],
        tiebreaker: false,
        address: NODE_IP.parse().unwrap(),
        second_address: None,
        data_dir: dir.to_owned(),
        pki: Pki { dir: dir.to_owned() },
        masters: vec![MasterAddress { name: "m1".to_owned(), id: 1, address: "127.0.0.1".parse().unwrap() }],
        joined: false,
        ports: Ports { peer: master.address.port(), node: NODE_PORT, ..Ports::default() },
        network: NetworkConfig::default(),
        timing: Timing::default(),
        authentication: None,
        audit: None,
        scheduler: None,
        backup: None,
        image_dir: None,
        log_dir: Some(dir.join("logs")),
        kubelet_dir: Some(dir.join("kubelet")),
        insecure_registries: Vec::new(),
        registries: Default::default(),
        cgroup_parent: Some(cgroup.to_owned()),
        pod_pids_limit: None,
        // Disable eviction, however little disk or memory this machine has.
        kubelet: KubeletConfig { eviction_hard: Some(Default::default()), ..KubeletConfig::default() },
        static_pod_path: None,
        static_pod_url: None,
        level_at_most: None,
        tenants_by_default: false,
        store_quota: None,
        alerts: Vec::new(),
        logs: None,
        encryption: Default::default(),
        vip: None,
        node_labels: Default::default(),
        taints: Vec::new(),
        provider_id: None,
    }
}

async fn client(pki: &TestPki) -> AgentClient<Channel> {
    let (ca, certificate, key) = pki.host("raftsman:masters");
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(ca))
        .identity(Identity::from_pem(certificate, key))
        .domain_name("localhost");
    let endpoint = Endpoint::new(format!("https://{NODE_IP}:{NODE_PORT}")).unwrap().tls_config(tls).unwrap();
    AgentClient::new(endpoint.connect().await.unwrap())
}

fn pod_ref() -> Option<PodRef> {
    Some(PodRef { namespace: "default".to_owned(), name: "web".to_owned(), uid: "uid-web".to_owned() })
}

async fn exec(client: &mut AgentClient<Channel>, command: &[&str]) -> (i32, String) {
    let start = StreamStart {
        pod: pod_ref(),
        container: "main".to_owned(),
        command: command.iter().map(|arg| (*arg).to_owned()).collect(),
        stdout: true,
        stderr: true,
        ..StreamStart::default()
    };

    let (sender, receiver) = mpsc::channel(4);
    sender.send(StreamInput { input: Some(Input::Start(start)) }).await.unwrap();
    let input = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut stream = client.exec(input).await.unwrap().into_inner();

    let mut text = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        match message.output.unwrap() {
            Output::Stdout(data) | Output::Stderr(data) => text.extend_from_slice(&data),
            Output::ExitCode(code) => return (code, String::from_utf8(text).unwrap()),
        }
    }

    panic!("exec ended without a code")
}

async fn logs(client: &mut AgentClient<Channel>) -> String {
    let request = LogsRequest { pod: pod_ref(), container: "main".to_owned(), ..LogsRequest::default() };
    let mut stream = client.logs(request).await.unwrap().into_inner();
    let mut text = Vec::new();
    while let Some(chunk) = stream.message().await.unwrap() {
        text.extend_from_slice(&chunk.data);
    }
    String::from_utf8(text).unwrap()
}

async fn forward(client: &mut AgentClient<Channel>, port: u32) -> String {
    let (sender, receiver) = mpsc::channel(4);
    sender.send(ForwardInput { pod: pod_ref(), port, ..ForwardInput::default() }).await.unwrap();
    let input = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut stream = client.port_forward(input).await.unwrap().into_inner();
    let chunk = stream.message().await.unwrap().unwrap();
    String::from_utf8(chunk.data.to_vec()).unwrap()
}

async fn run_scenario() {
    let dir = tempfile::Builder::new().prefix("raftsman-node-").tempdir().unwrap().keep();
    let cgroup = format!("/raftsman-test/node-{}", std::process::id());
    let mut fixture = Fixture { dir: dir.clone(), cgroup: cgroup.clone(), agent: None };
    set_up_interface().await;

    let store = ImageStore::open(ImageStoreConfig::at(dir.join("images"))).unwrap();
    image::write(&dir.join("busybox.tar"));
    store.load(&dir.join("busybox.tar")).await.unwrap();

    let pki = TestPki::new();
    pki.write(&dir);
    let (sender, received) = mpsc::unbounded_channel();
    let mut reports = ReportReceiver(received);
    let master = FakeMaster::start(&pki, Default::default(), sender).await;
    let host = config(&dir, &cgroup, &master);
    std::fs::write(dir.join("config.json"), serde_json::to_vec(&host).unwrap()).unwrap();

    let own_node = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": "10.244.1.0/24"}});
    master.put("nodes", "", "n1", own_node);
    master.put(
        "configmaps",
        "default",
        "settings",
        json!({"metadata": {"name": "settings"}, "data": {"file": "blue"}}),
    );
    master.put("secrets", "default", "safe", json!({"metadata": {"name": "safe"}, "data": {"pass": "aHVzaA=="}}));
    let service = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"clusterIP": "10.96.0.77", "clusterIPs": ["10.96.0.77"],
        "ports": [{"port": 80, "protocol": "TCP"}]}});
    master.put("services", "default", "web", service);

    fixture.start_agent();
    let start = Instant::now();

    let script = "echo hello $COLOR $WEB_SERVICE_HOST; cat /config/file; echo; cat /safe/pass; echo; trap 'exit 0' TERM; \
        while true; do nc -l -p 8080 -e echo pong; done & while true; do sleep 1 & wait $!; done";
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default", "uid": "uid-web"},
        "spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 5,
            "volumes": [{"name": "config", "configMap": {"name": "settings"}}, {"name": "safe", "secret": {"secretName": "safe"}},
                {"name": "scratch", "emptyDir": {"medium": "Memory"}}],
            "initContainers": [{"name": "init", "image": "busybox:test", "imagePullPolicy": "IfNotPresent",
                "command": ["/bin/sh", "-c", "echo made > /scratch/by-init"],
                "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]}],
            "containers": [{"name": "main", "image": "busybox:test", "imagePullPolicy": "IfNotPresent",
                "command": ["/bin/sh", "-c", script], "env": [{"name": "COLOR", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "file"}}}],
                "resources": {"limits": {"memory": "64Mi", "cpu": "500m"}},
                "readinessProbe": {"exec": {"command": ["cat", "/scratch/by-init"]}, "periodSeconds": 1},
                "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "safe", "mountPath": "/safe"}, {"name": "scratch", "mountPath": "/scratch"}]}]}});
    master.put("pods", "default", "web", pod.clone());

    let status = reports.wait_for_pod(|status| status["containerStatuses"][0]["ready"] == true).await;
    println!("ready after {:?}: {status}", start.elapsed());
    assert_eq!(status["phase"], "Running");
    let id = status["containerStatuses"][0]["containerID"].clone();
    let ip = status["podIP"].as_str().unwrap().to_owned();

    let slice = json!({"metadata": {"name": "web-1", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": [ip], "nodeName": "n1", "conditions": {"ready": true}}], "ports": [{"name": "", "port": 8080, "protocol": "TCP"}]});
    master.put("discovery.k8s.io/endpointslices", "default", "web-1", slice);

    let mut agent = client(&pki).await;
    // Readiness depends on the init container's file, so the log may still be incomplete.
    let logged = async { while logs(&mut agent).await != "hello blue 10.96.0.77\nblue\nhush\n" {} };
    tokio::time::timeout(TIMEOUT, logged).await.expect("timed out waiting for the expected log output");

    assert_eq!(exec(&mut agent, &["/bin/sh", "-c", "cat /scratch/by-init; exit 3"]).await, (3, "made\n".to_owned()));
    assert_eq!(forward(&mut agent, 8080).await, "pong\n");
    wait_for_service().await;

    // Mounted files follow their ConfigMap.
    master.put("configmaps", "default", "settings", json!({"metadata": {"name": "settings"}, "data": {"file": "red"}}));
    let updated = async { while exec(&mut agent, &["cat", "/config/file"]).await.1 != "red" {} };
    tokio::time::timeout(TIMEOUT, updated).await.expect("the mounted file was not updated");

    // Kill the agent; the pod and the Service must keep working.
    fixture.kill_agent();
    wait_for_service().await;

    let mut stored = pod.clone();
    stored["status"] = status.clone();
    master.put("pods", "default", "web", stored);
    fixture.start_agent();
    reports.wait_for(|received| matches!(received, Received::Hello(_)).then_some(())).await;
    let mut agent = reconnect(&pki).await;
    assert_eq!(exec(&mut agent, &["cat", "/config/file"]).await.1, "red");

    // Deleting the pod makes the new agent report its status.
    let mut deleted = pod.clone();
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    deleted["metadata"]["deletionGracePeriodSeconds"] = json!(5);
    master.put("pods", "default", "web", deleted);
    let last = reports.wait_for_pod(|status| status["containerStatuses"][0]["state"]["terminated"].is_object()).await;
    assert_eq!(last["containerStatuses"][0]["containerID"], id);
    assert_eq!(last["containerStatuses"][0]["restartCount"], 0);

    reports.wait_for(|received| matches!(received, Received::Gone(uid) if uid == "uid-web").then_some(())).await;
    assert!(!dir.join("node/pods/uid-web").exists());
}

async fn reconnect(pki: &TestPki) -> AgentClient<Channel> {
    let start = Instant::now();
    while tokio::net::TcpStream::connect((NODE_IP, NODE_PORT)).await.is_err() {
        assert!(start.elapsed() < TIMEOUT, "the agent does not listen");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    client(pki).await
}

async fn wait_for_service() {
    use tokio::io::AsyncReadExt;

    let start = Instant::now();
    loop {
        let mut text = String::new();
        let connect = tokio::net::TcpStream::connect("10.96.0.77:80");
        let connected = tokio::time::timeout(Duration::from_secs(2), connect).await;
        if let Ok(Ok(mut stream)) = connected
            && stream.read_to_string(&mut text).await.is_ok()
            && text == "pong\n"
        {
            return;
        }

        assert!(start.elapsed() < TIMEOUT, "the Service does not respond");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
