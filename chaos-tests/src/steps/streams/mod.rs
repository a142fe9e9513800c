//! Every kind of stream to a pod or through the gateway, over each of its protocols, delivers every byte and the exit code,
//! or fails.
//!
//! All transfers run at once, next to streams that nobody reads. A seed chooses the data, the sizes of reads and writes, the
//! pauses and the exit codes. `RAFTSMAN_SEED` repeats them, although not the timing. `chaos-tests/bugs/streams.patch` puts
//! back the faults that this step must find.

mod gateway;
mod transfer;
mod websocket;

use crate::cluster::Cluster;
use crate::environment::{self, SEED_VARIABLE};
use crate::lab::run;
use crate::measurements::Measurements;
use crate::steps::concurrent::concurrently;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::Mutex;
use raftsman_util::splitmix::SplitMix64;
use serde_json::{Value, json};
use std::io::Read as _;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use transfer::Transfer;
use websocket::WebSocket;

const TIMEOUT: Duration = Duration::from_secs(120);
const PODS: &str = "/api/v1/namespaces/default/pods";

/// A pod that serves `/tmp` over HTTP on port 8080, and echoes on port 9000.
#[derive(Debug, Clone, Copy)]
struct Server {
    name: &'static str,
    node: &'static str,
}

const DIRECT: Server = Server { name: "streams", node: "n1" };
/// Masters reach its node only through reverse tunnels.
const TUNNELED: Server = Server { name: "streams-tunneled", node: "n2" };
const SERVER_SCRIPT: &str = "httpd -p 8080 -h /tmp; nc -ll -p 9000 -e cat";

#[derive(Debug, Clone, Copy)]
enum Client {
    KubectlWebSocket,
    KubectlSpdy,
    Raftsman,
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Exec(Client, Server),
    AttachAndLogs(Client),
    /// A stalled client is killed.
    CutAttach(Client),
    PortForward(Client, Server),
    Proxy(Server),
    /// All input is one message of this subprotocol, as the Python client sends it.
    ExecInOneMessage(&'static str),
    PortForwardInOneMessage(&'static str),
    Gateway(gateway::Case),
}

/// The cases with the whole payload, which exceeds every buffer and default limit on their paths.
const MAIN_CASES: [Case; 14] = [
    Case::Exec(Client::KubectlWebSocket, DIRECT),
    Case::Exec(Client::KubectlSpdy, DIRECT),
    Case::Exec(Client::Raftsman, DIRECT),
    Case::AttachAndLogs(Client::KubectlWebSocket),
    Case::AttachAndLogs(Client::KubectlSpdy),
    Case::CutAttach(Client::KubectlWebSocket),
    Case::CutAttach(Client::KubectlSpdy),
    Case::PortForward(Client::KubectlWebSocket, DIRECT),
    Case::PortForward(Client::KubectlSpdy, DIRECT),
    Case::Proxy(DIRECT),
    Case::ExecInOneMessage("v4.channel.k8s.io"),
    Case::PortForwardInOneMessage("v4.channel.k8s.io"),
    Case::Gateway(gateway::Case::Tunnel),
    Case::Gateway(gateway::Case::Http1(gateway::Backend::Http1)),
];

/// Variants of those, which get a part of the payload.
const SHORT_CASES: [Case; 14] = [
    Case::Exec(Client::KubectlWebSocket, TUNNELED),
    Case::PortForward(Client::KubectlSpdy, TUNNELED),
    Case::Proxy(TUNNELED),
    Case::ExecInOneMessage("v4.base64.channel.k8s.io"),
    Case::ExecInOneMessage("channel.k8s.io"),
    Case::ExecInOneMessage("base64.channel.k8s.io"),
    Case::ExecInOneMessage(""),
    Case::PortForwardInOneMessage("v4.base64.channel.k8s.io"),
    Case::Gateway(gateway::Case::Http1(gateway::Backend::Http2)),
    Case::Gateway(gateway::Case::Http2(gateway::Backend::Http1)),
    Case::Gateway(gateway::Case::Http2(gateway::Backend::Http2)),
    Case::Gateway(gateway::Case::StreamLimit),
    Case::Gateway(gateway::Case::CutResponse),
    Case::Gateway(gateway::Case::CutTunnel),
];
/// More than the windows of a tunnel and of the connection inside it.
const SHORT_PAYLOAD_BYTES: usize = 3 << 20;

pub fn deliver_every_byte(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let seed = environment::number(SEED_VARIABLE)?.unwrap_or_else(rand::random);

    let result = run_cases(c, seed).with_context(|| format!("with {SEED_VARIABLE}={seed}"));
    c.k("delete pod -l step=streams --timeout=60s")?;
    result
}

fn run_cases(c: &Cluster, seed: u64) -> Result<()> {
    let mut random = SplitMix64::new(seed);
    let payload = transfer::payload(&mut random);

    let short_payload = &payload[..SHORT_PAYLOAD_BYTES];

    let _blocked = BlockedNodePort::new(c, TUNNELED.node)?;
    concurrently([(DIRECT, payload.as_str()), (TUNNELED, short_payload)], |(server, payload)| {
        start_pod(c, server.name, server.node, SERVER_SCRIPT)?;
        c.kubectl_with(&["exec", "-i", server.name, "--", "sh", "-c", "cat >/tmp/payload"], payload)?.ok().map(drop)
    })?;
    let gateway = gateway::Gateway::start(c)?;
    let _stalled = stall_streams(c)?;

    let main_cases = MAIN_CASES.map(|case| (case, payload.as_str()));
    let cases = main_cases.into_iter().chain(SHORT_CASES.map(|case| (case, short_payload)));
    let cases = cases.map(|(case, payload)| (case, Transfer::new(payload.as_bytes(), random.next_u64())));
    concurrently(cases, |(case, transfer)| case.run(c, &gateway, &transfer).with_context(|| format!("{case:?}")))?;

    cut_at_node(c)
}

impl Case {
    fn run(self, c: &Cluster, gateway: &gateway::Gateway, transfer: &Transfer<'_>) -> Result<()> {
        match self {
            Self::Exec(client, server) => {
                let code = transfer.exit_code();
                let script = format!("cat; exit {code}");
                transfer.echo_through(client.command(c, &["exec", "-i", server.name, "--", "sh", "-c", &script]), code)
            }
            Self::AttachAndLogs(client) => attach_and_logs(c, client, transfer),
            Self::CutAttach(client) => cut_attach(c, client),
            Self::PortForward(client, server) => port_forward(c, client, server, transfer),
            Self::Proxy(server) => transfer.download(server.download(c, "payload")),
            Self::ExecInOneMessage(protocol) => exec_in_one_message(c, protocol, transfer),
            Self::PortForwardInOneMessage(protocol) => port_forward_in_one_message(c, protocol, transfer),
            Self::Gateway(case) => gateway.run(case, transfer),
        }
    }
}

impl Server {
    fn download(self, c: &Cluster, file: &str) -> Command {
        c.kubectl_command(&["get", "--raw", &format!("{PODS}/{}:8080/proxy/{file}", self.name)])
    }
}

/// Keeps masters from dialing a node, until it is dropped.
struct BlockedNodePort {
    namespace: String,
}

impl BlockedNodePort {
    fn new(c: &Cluster, node: &str) -> Result<Self> {
        let namespace = format!("--net=/run/netns/{}-{node}", c.name);
        let table =
            "table ip test-streams { chain inbound { type filter hook input priority 0; tcp dport 6445 drop; }; }";

        run("nsenter", &[&namespace, "nft", table])?;
        Ok(Self { namespace })
    }
}

impl Drop for BlockedNodePort {
    fn drop(&mut self) {
        let _ = run("nsenter", &[&self.namespace, "nft", "delete table ip test-streams"]);
    }
}

impl Client {
    fn command(self, c: &Cluster, args: &[&str]) -> Command {
        let uses_websockets = match self {
            Self::KubectlWebSocket => "true",
            Self::KubectlSpdy => "false",
            Self::Raftsman => {
                let mut command = c.raftsman_command("");
                command.args(args);
                return command;
            }
        };

        let mut command = c.kubectl_command(args);
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", uses_websockets);
        command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", uses_websockets);
        command
    }

    fn pod_name(self, purpose: &str) -> String {
        format!("streams-{purpose}-{self:?}").to_lowercase()
    }
}

/// A client that is killed when dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a client with endless input, and reads the first byte of its output and no more.
fn stall(mut command: Command) -> Result<Background> {
    let endless = std::fs::File::open("/dev/zero")?;
    let mut client = Background(command.stdin(endless).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);

    let stdout = client.0.stdout.as_mut().context("no output")?;
    let ready = poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::POLLIN)], PollTimeout::try_from(TIMEOUT)?)?;
    ensure!(ready > 0, "{command:?} printed nothing next to the stalled streams");
    stdout.read_exact(&mut [0]).with_context(|| format!("{command:?}"))?;

    Ok(client)
}

/// Enough unread input and output to fill a window that all streams to the node share.
fn stall_streams(c: &Cluster) -> Result<Vec<Background>> {
    let exec = ["exec", "-i", DIRECT.name, "--", "cat", "/tmp/payload"];

    let execs = [Client::KubectlWebSocket, Client::KubectlSpdy].map(|client| client.command(c, &exec));
    let downloads = (0..6).map(|_| DIRECT.download(c, "payload"));

    execs.into_iter().chain(downloads).map(stall).collect()
}

/// No client reports success if the node's agent dies in the middle of its stream.
fn cut_at_node(c: &Cluster) -> Result<()> {
    let Server { name, node } = TUNNELED;
    c.kubectl(&["exec", name, "--", "sh", "-c", "truncate -s 1G /tmp/endless; echo started >/proc/1/fd/1"])?.ok()?;

    let exec = ["exec", name, "--", "sh", "-c", "echo started; sleep 600"];
    let execs =
        [Client::KubectlWebSocket, Client::KubectlSpdy, Client::Raftsman].map(|client| client.command(c, &exec));
    let others = [c.kubectl_command(&["logs", "-f", name]), TUNNELED.download(c, "endless")];

    let commands: Vec<Command> = execs.into_iter().chain(others).collect();
    let clients = Mutex::new(Vec::new());
    concurrently(commands, |command| {
        let client = stall(transfer::with_timeout(&command))?;
        clients.lock().push((command, client));
        Ok(())
    })?;

    c.kill_process(node)?;
    let failed = concurrently(clients.into_inner(), |(command, mut client)| {
        std::io::copy(client.0.stdout.as_mut().context("no output")?, &mut std::io::sink())?;
        let status = client.0.wait()?;

        ensure!(status.code() == Some(1), "{command:?} ended with {status} after its node's agent was killed");
        Ok(())
    });

    c.host("start", node)?;
    failed
}

fn start_pod(c: &Cluster, name: &str, node: &str, script: &str) -> Result<()> {
    let mut manifest: Value = serde_json::from_str(&pod(name, script))?;
    manifest["metadata"]["labels"]["step"] = json!("streams");
    manifest["spec"]["nodeName"] = json!(node);
    manifest["spec"]["restartPolicy"] = json!("Never");
    manifest["spec"]["containers"][0]["stdin"] = json!(true);
    manifest["spec"]["containers"][0]["stdinOnce"] = json!(true);

    c.apply(&manifest.to_string())?;
    c.k(&format!("wait --for=condition=Ready pod/{name} --timeout=60s")).map(drop)
}

fn attach_and_logs(c: &Cluster, client: Client, transfer: &Transfer<'_>) -> Result<()> {
    let name = client.pod_name("attach");
    start_pod(c, &name, DIRECT.node, "cat")?;

    let attach = client.command(c, &["attach", "--quiet", "-i", &name]);
    transfer.pausing_early().echo_through(attach, 0).context("attach")?;

    // Each variant of this case reads the log in other ways.
    let (follower, protocol) = match client {
        Client::KubectlSpdy => (Client::Raftsman, "base64.binary.k8s.io"),
        _ => (client, "binary.k8s.io"),
    };
    let over_websocket = || {
        let (_kubectl, socket) = open_websocket(c, &format!("{name}/log"), protocol)?;
        transfer.expect(&socket.receive_plain()?).context(protocol)
    };
    transfer::both_ways(over_websocket, || transfer.download(follower.command(c, &["logs", "-f", &name])))
        .context("logs")
}

fn cut_attach(c: &Cluster, client: Client) -> Result<()> {
    let name = client.pod_name("cut");
    start_pod(c, &name, DIRECT.node, "head -c 1; head -c 30000000 /dev/zero")?;

    let stalled = stall(client.command(c, &["attach", "--quiet", "-i", &name]))?;
    c.k(&format!("exec {name} -- true")).context("exec next to a stalled attach")?;
    drop(stalled);

    c.wait("the container goes on without its client", TIMEOUT, || {
        Ok(c.field(&format!("pod {name}"), ".status.phase")? == "Succeeded")
    })
    .map(drop)
}

/// Starts a command that listens on a port of its choice, and connects to it.
fn connect_through(c: &Cluster, command: Command) -> Result<(OutputWatcher, TcpStream)> {
    let from = Instant::now();
    let listener = OutputWatcher::start(command)?;
    listener.wait(c, "kubectl listens", TIMEOUT, from, |line| line.contains("127.0.0.1:"))?;

    let lines = listener.lines().join(" ");
    let address = lines.split(' ').find(|word| word.starts_with("127.0.0.1:")).context("no address")?;
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;

    Ok((listener, stream))
}

fn port_forward(c: &Cluster, client: Client, server: Server, transfer: &Transfer<'_>) -> Result<()> {
    let command = client.command(c, &["port-forward", "--address=127.0.0.1", server.name, ":9000"]);
    let (_kubectl, stream) = connect_through(c, command)?;

    let send = || {
        transfer.write_to(&stream)?;
        Ok(stream.shutdown(Shutdown::Write)?)
    };
    transfer::both_ways(send, || transfer.expect_from(&stream))
}

/// `path` begins with the pod's name.
fn open_websocket(c: &Cluster, path: &str, protocol: &str) -> Result<(OutputWatcher, WebSocket)> {
    let (kubectl, stream) = connect_through(c, c.kubectl_command(&["proxy", "--port=0", "--reject-paths=^$"]))?;

    Ok((kubectl, WebSocket::open(stream, &format!("{PODS}/{path}"), protocol)?))
}

fn exec_in_one_message(c: &Cluster, protocol: &str, transfer: &Transfer<'_>) -> Result<()> {
    let code = transfer.exit_code();
    let script = format!("head+-c+{}%3Bexit+{code}", transfer.payload.len());
    let path = format!("{}/exec?stdin=1&stdout=1&command=sh&command=-c&command={script}", DIRECT.name);
    let (_kubectl, socket) = open_websocket(c, &path, protocol)?;

    let mut channels = Default::default();
    transfer::both_ways(|| socket.send(0, transfer.payload), || socket.receive(&mut channels, |_| false))?;
    let [_, stdout, _, status] = channels;
    transfer.expect(&stdout)?;

    // Before v4, the status is only its message.
    let status = String::from_utf8(status)?;
    let has_code = match protocol.starts_with("v4.") {
        true => serde_json::from_str::<Value>(&status)?["details"]["causes"][0]["message"] == json!(code.to_string()),
        false => status.ends_with(&format!("exit status {code}")),
    };
    ensure!(has_code, "expected exit code {code}: {status}");

    Ok(())
}

fn port_forward_in_one_message(c: &Cluster, protocol: &str, transfer: &Transfer<'_>) -> Result<()> {
    // Each channel begins with the port number.
    const PREFIX: usize = 2;

    let (_kubectl, socket) = open_websocket(c, &format!("{}/portforward?ports=9000", DIRECT.name), protocol)?;

    let mut channels = Default::default();
    let is_complete = |channels: &websocket::Channels| channels[0].len() >= PREFIX + transfer.payload.len();
    transfer::both_ways(|| socket.send(0, transfer.payload), || socket.receive(&mut channels, is_complete))?;

    transfer.expect(channels[0].get(PREFIX..).unwrap_or_default())
}
