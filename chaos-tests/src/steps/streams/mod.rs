//! Every kind of stream to a pod, over each of its protocols, delivers every byte and the exit code.
//!
//! All transfers run at once to one node, next to streams that nobody reads. A seed chooses the data, the sizes of reads and
//! writes, the pauses and the exit codes. `RAFTSMAN_SEED` repeats them, although not the timing.

mod transfer;
mod websocket;

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::concurrent::concurrently;
use crate::steps::output_watcher::OutputWatcher;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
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
const NODE: &str = "n1";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Serves `/tmp` over HTTP on port 8080, and echoes on port 9000.
const SERVER: &str = "streams";
const SERVER_SCRIPT: &str = "httpd -p 8080 -h /tmp; nc -ll -p 9000 -e cat";

#[derive(Debug, Clone, Copy)]
enum Client {
    KubectlWebSocket,
    KubectlSpdy,
    Raftsman,
}

#[derive(Debug, Clone, Copy)]
enum Case {
    Exec(Client),
    AttachAndLogs(Client),
    /// A stalled client is killed.
    CutAttach(Client),
    PortForward(Client),
    Proxy,
    /// All input is one message, as the Python client sends it.
    ExecInOneMessage,
    PortForwardInOneMessage,
}

pub fn deliver_every_byte(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let seed = match std::env::var("RAFTSMAN_SEED") {
        Ok(seed) => seed.parse().context("RAFTSMAN_SEED must be a number")?,
        Err(_) => rand::random(),
    };

    let result = run_cases(c, seed).with_context(|| format!("with RAFTSMAN_SEED={seed}"));
    c.k("delete pod -l step=streams --timeout=60s")?;
    result
}

fn run_cases(c: &Cluster, seed: u64) -> Result<()> {
    let mut random = SplitMix64::new(seed);
    let payload = transfer::payload(&mut random);

    start_pod(c, SERVER, SERVER_SCRIPT)?;
    c.kubectl_with(&["exec", "-i", SERVER, "--", "sh", "-c", "cat >/tmp/payload"], &payload)?.ok()?;
    let _stalled = stall_streams(c)?;

    let kubectl_cases = [Client::KubectlWebSocket, Client::KubectlSpdy].into_iter().flat_map(|client| {
        [Case::Exec(client), Case::AttachAndLogs(client), Case::CutAttach(client), Case::PortForward(client)]
    });
    let other_cases =
        [Case::Exec(Client::Raftsman), Case::Proxy, Case::ExecInOneMessage, Case::PortForwardInOneMessage];
    let cases =
        kubectl_cases.chain(other_cases).map(|case| (case, Transfer::new(payload.as_bytes(), random.next_u64())));

    concurrently(cases, |(case, transfer)| case.run(c, &transfer).with_context(|| format!("{case:?}")))
}

impl Case {
    fn run(self, c: &Cluster, transfer: &Transfer<'_>) -> Result<()> {
        match self {
            Self::Exec(client) => {
                let code = transfer.exit_code();
                let script = format!("cat; exit {code}");
                transfer.echo_through(client.command(c, &["exec", "-i", SERVER, "--", "sh", "-c", &script]), code)
            }
            Self::AttachAndLogs(client) => attach_and_logs(c, client, transfer),
            Self::CutAttach(client) => cut_attach(c, client),
            Self::PortForward(client) => port_forward(c, client, transfer),
            Self::Proxy => {
                transfer.download(c.kubectl_command(&["get", "--raw", &format!("{PODS}/{SERVER}:8080/proxy/payload")]))
            }
            Self::ExecInOneMessage => exec_in_one_message(c, transfer),
            Self::PortForwardInOneMessage => port_forward_in_one_message(c, transfer),
        }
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
    let exec = ["exec", "-i", SERVER, "--", "cat", "/tmp/payload"];
    let download = ["get", "--raw", &format!("{PODS}/{SERVER}:8080/proxy/payload")];

    let execs = [Client::KubectlWebSocket, Client::KubectlSpdy].map(|client| client.command(c, &exec));
    let downloads = (0..6).map(|_| c.kubectl_command(&download));

    execs.into_iter().chain(downloads).map(stall).collect()
}

fn start_pod(c: &Cluster, name: &str, script: &str) -> Result<()> {
    let mut manifest: Value = serde_json::from_str(&pod(name, script))?;
    manifest["metadata"]["labels"]["step"] = json!("streams");
    manifest["spec"]["nodeName"] = json!(NODE);
    manifest["spec"]["restartPolicy"] = json!("Never");
    manifest["spec"]["containers"][0]["stdin"] = json!(true);
    manifest["spec"]["containers"][0]["stdinOnce"] = json!(true);

    c.apply(&manifest.to_string())?;
    c.k(&format!("wait --for=condition=Ready pod/{name} --timeout=60s")).map(drop)
}

fn attach_and_logs(c: &Cluster, client: Client, transfer: &Transfer<'_>) -> Result<()> {
    let name = client.pod_name("attach");
    start_pod(c, &name, "cat")?;

    transfer.echo_through(client.command(c, &["attach", "--quiet", "-i", &name]), 0).context("attach")?;
    transfer.download(c.kubectl_command(&["logs", "-f", &name])).context("logs")
}

fn cut_attach(c: &Cluster, client: Client) -> Result<()> {
    let name = client.pod_name("cut");
    start_pod(c, &name, "head -c 1; head -c 30000000 /dev/zero")?;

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

fn port_forward(c: &Cluster, client: Client, transfer: &Transfer<'_>) -> Result<()> {
    let command = client.command(c, &["port-forward", "--address=127.0.0.1", SERVER, ":9000"]);
    let (_kubectl, stream) = connect_through(c, command)?;

    let send = || {
        transfer.write_to(&stream)?;
        Ok(stream.shutdown(Shutdown::Write)?)
    };
    transfer::both_ways(send, || transfer.expect_from(&stream))
}

fn open_websocket(c: &Cluster, subresource: &str) -> Result<(OutputWatcher, WebSocket)> {
    let (kubectl, stream) = connect_through(c, c.kubectl_command(&["proxy", "--port=0", "--reject-paths=^$"]))?;

    Ok((kubectl, WebSocket::open(stream, &format!("{PODS}/{SERVER}/{subresource}"))?))
}

fn exec_in_one_message(c: &Cluster, transfer: &Transfer<'_>) -> Result<()> {
    let code = transfer.exit_code();
    let script = format!("head+-c+{}%3Bexit+{code}", transfer.payload.len());
    let (_kubectl, socket) =
        open_websocket(c, &format!("exec?stdin=1&stdout=1&command=sh&command=-c&command={script}"))?;

    let mut channels = Default::default();
    transfer::both_ways(|| socket.send(0, transfer.payload), || socket.receive(&mut channels, |_| false))?;
    let [_, stdout, _, status] = channels;

    let status: Value = serde_json::from_slice(&status).context("no status")?;
    let reported = status["details"]["causes"][0]["message"].as_str().and_then(|code| code.parse::<i32>().ok());
    ensure!(reported == Some(code), "expected exit code {code}: {status}");
    transfer.expect(&stdout)
}

fn port_forward_in_one_message(c: &Cluster, transfer: &Transfer<'_>) -> Result<()> {
    // Each channel begins with the port number.
    const PREFIX: usize = 2;

    let (_kubectl, socket) = open_websocket(c, "portforward?ports=9000")?;

    let mut channels = Default::default();
    let is_complete = |channels: &websocket::Channels| channels[0].len() >= PREFIX + transfer.payload.len();
    transfer::both_ways(|| socket.send(0, transfer.payload), || socket.receive(&mut channels, is_complete))?;

    transfer.expect(channels[0].get(PREFIX..).unwrap_or_default())
}
