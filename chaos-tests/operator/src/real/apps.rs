//! Watches the generated apps from outside their cluster, so that orphans and the pods of a lost node are seen too.
//!
//! Each container appends a line to a file in its `/dev/shm` twice a second; `../app/manifest.rs` has the script.

use super::ticks::{self, Period, SILENCE};
use crate::hosts::{AppObservation, AppRun, Connection, Host};
use crate::sequence::name;
use anyhow::{Context, Result, bail};
use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use raftsman_chaos_tests::lab::Lab;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// For the connection, and then for each read and write.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PORT: u16 = 8080;
/// More than a container writes between two polls, even if one is late.
const TAIL_BYTES: u64 = 4096;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Container {
    app: usize,
    /// The pod's UID.
    pod: String,
    host: Host,
    address: IpAddr,
    token: u64,
}

/// A network namespace, held open so that it cannot be confused with a later process's.
struct Client {
    namespace: File,
    /// `None` for a node's own namespace.
    app: Option<usize>,
    host: Host,
}

/// Polls in the background until it is dropped, because a pod or an open connection may not last until an observation.
pub struct AppWatcher {
    poller: Arc<Mutex<Poller>>,
    stop: Sender<()>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl AppWatcher {
    pub fn start(lab: Arc<Lab>, nodes: &'static [Host]) -> Self {
        let poller = Poller { lab, nodes, ticks: BTreeMap::new(), connections: BTreeSet::new(), observed_at: 0 };
        let poller = Arc::new(Mutex::new(poller));
        let (stop, stopped) = mpsc::channel::<()>();

        let shared = Arc::clone(&poller);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                shared.lock().poll()?;
            }
            anyhow::Ok(())
        });

        Self { poller, stop, thread: Some(thread) }
    }

    /// Leaves out the pods of the API.
    pub fn observe(&mut self) -> Result<AppObservation> {
        if let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) {
            thread.join().unwrap_or_else(|_| bail!("a poll panicked")).context("the apps are no longer watched")?;
        }

        self.poller.lock().observe()
    }
}

impl Drop for AppWatcher {
    fn drop(&mut self) {
        // The thread may have failed. After the last observation, that no longer matters.
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Poller {
    lab: Arc<Lab>,
    nodes: &'static [Host],
    ticks: BTreeMap<Container, BTreeSet<u64>>,
    /// Those that succeeded since the previous observation.
    connections: BTreeSet<Connection>,
    observed_at: u64,
}

impl Poller {
    fn observe(&mut self) -> Result<AppObservation> {
        self.poll()?;
        let now = ticks::now()?;

        let mut runs = Vec::new();
        for (Container { app, pod, host, token, .. }, times) in &self.ticks {
            for Period { from, to, is_live } in ticks::periods(times.iter().copied(), self.observed_at, now) {
                runs.push(AppRun { app: *app, pod: pod.clone(), host: *host, token: *token, from, to, is_live });
            }
        }

        self.observed_at = now.saturating_sub(SILENCE);
        Ok(AppObservation { runs, connections: std::mem::take(&mut self.connections), pods: None })
    }

    fn poll(&mut self) -> Result<()> {
        let live_after = ticks::now()?.saturating_sub(SILENCE);
        let pids: Vec<i32> = self.nodes.iter().flat_map(|node| self.lab.containers(&name(node))).collect();

        let mut servers: Vec<Container> = Vec::new();
        let mut clients = Vec::new();
        for pid in pids {
            // The process may have exited.
            let namespace = File::open(format!("/proc/{pid}/ns/net"));
            let Some(container) = self.read_ticks(pid)? else { continue };
            let is_live = self.ticks.get(&container).and_then(|times| times.last()) >= Some(&live_after);

            if let Ok(namespace) = namespace
                && is_live
                && !servers.contains(&container)
            {
                clients.push(Client { namespace, app: Some(container.app), host: container.host });
                servers.push(container);
            }
        }

        for node in self.nodes {
            // A node that is off has none.
            if let Ok(namespace) = File::open(format!("/run/netns/{}-{}", self.lab.cluster.name, name(node))) {
                clients.push(Client { namespace, app: None, host: *node });
            }
        }

        self.connections.extend(try_connections(&clients, &servers)?);
        Ok(())
    }

    /// Returns the latest container that has reported in the process's pod.
    fn read_ticks(&mut self, pid: i32) -> Result<Option<Container>> {
        // The process may have exited, or may not belong to an app.
        let Ok(tail) = read_tail(&format!("/proc/{pid}/root/dev/shm/app-ticks")) else { return Ok(None) };

        let mut latest = None;
        for line in whole_lines(str::from_utf8(&tail)?) {
            let (container, tick) = parse_line(line).with_context(|| format!("an app's report {line:?}"))?;

            self.ticks.entry(container.clone()).or_default().insert(tick);
            latest = Some(container);
        }
        Ok(latest)
    }
}

fn read_tail(path: &str) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;

    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    Ok(tail)
}

/// The first and the last line of a tail may be partial.
fn whole_lines(tail: &str) -> impl Iterator<Item = &str> {
    tail.split_inclusive('\n').skip(1).filter_map(|line| line.strip_suffix('\n'))
}

/// Returns the container and its tick.
fn parse_line(line: &str) -> Result<(Container, u64)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [app, pod, host, address, token, tick] = fields[..] else { bail!("expected six fields") };

    let container = Container {
        app: app.parse()?,
        pod: pod.to_owned(),
        host: ticks::parse_host(host),
        address: address.parse()?,
        token: token.parse()?,
    };
    Ok((container, ticks::parse_tick(tick)?))
}

/// Connects from every client to every other app at once, and returns the connections that succeed.
fn try_connections(clients: &[Client], servers: &[Container]) -> Result<Vec<Connection>> {
    thread::scope(|scope| {
        let mut attempts = Vec::new();
        for client in clients {
            for server in servers.iter().filter(|server| client.should_try(server)) {
                let connection = Connection { from: client.app, to: server.app };
                attempts.push(scope.spawn(move || client.reaches(server).then_some(connection)));
            }
        }

        let mut connections = Vec::new();
        for attempt in attempts {
            let Ok(connection) = attempt.join() else { bail!("a connection attempt panicked") };
            connections.extend(connection);
        }
        Ok(connections)
    })
}

impl Client {
    fn should_try(&self, server: &Container) -> bool {
        match self.app {
            Some(app) => app != server.app,
            // A node always reaches its own pods.
            None => self.host != server.host,
        }
    }

    /// Whether that very pod responds; another may have its address by now. Leaves the thread in the client's namespace.
    fn reaches(&self, server: &Container) -> bool {
        // While a node is powered on or off, the path of its namespace is briefly an ordinary file.
        setns(&self.namespace, CloneFlags::CLONE_NEWNET).is_ok()
            && get(server.address).is_ok_and(|response| String::from_utf8_lossy(&response).contains(&server.pod))
    }
}

fn get(address: IpAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(address, PORT), CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;

    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_the_whole_lines_of_a_tail() -> Result<()> {
        let lines: Vec<&str> = whole_lines("7 8.00\n2 uid n1 10.244.0.5 17 8.51\n2 uid n1 10.2").collect();
        let [line] = lines[..] else { bail!("{lines:?}") };

        let address = IpAddr::from([10, 244, 0, 5]);
        let container = Container { app: 2, pod: "uid".to_owned(), host: Host::N1, address, token: 17 };
        assert_eq!(parse_line(line)?, (container, 8510));

        assert!(parse_line("2 uid n1 17 8.51").is_err());
        Ok(())
    }
}
