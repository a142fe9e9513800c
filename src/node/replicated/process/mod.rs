//! The volume process, the keepers and the agent's children: re-executions of this binary.

mod actions;
mod copies;
mod mounts;
mod operations;
mod peers;
mod snapshots;

pub(crate) use actions::Action;
pub use actions::{ACTION_COMMAND, action_main};

use crate::config::NodeConfig;
use crate::disk::Disk;
use crate::protocol::{self, Inventory, Request, Settings};
use mounts::Mounts;
use parking_lot::Mutex;
use peers::Peers;
use raftsman_blocks::{Host, Node, Options, RealTree, StreamTransport};
use raftsman_node_block_device::{KeeperCommand, prepare_engine_process};
use raftsman_pki::PkiDirectory;
use raftsman_util::keyed_locks::KeyedLocks;
use raftsman_util::task;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

/// The subcommand of the volume process. Its argument is the node's configuration.
pub const COMMAND: &str = "volume-process";
/// The subcommand of a keeper.
pub const KEEPER_COMMAND: &str = "volume-keeper";

/// It works even after the file has been replaced.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

const MAX_WORKER_THREADS: usize = 4;
/// Pods wait for this process, and are frozen if it is late, so it goes before them.
const NICE: i32 = -10;
/// After a failed accept, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A keeper enters `cgroup`, if it is given, and otherwise stays in that of its parent.
pub(crate) fn keeper_command(cgroup: Option<&str>) -> KeeperCommand {
    KeeperCommand {
        program: OWN_PROGRAM.into(),
        args: [KEEPER_COMMAND].into_iter().chain(cgroup).map(Into::into).collect(),
    }
}

/// The main function of a keeper. Call it before any thread starts.
pub fn keeper_main(arguments: &[String]) -> io::Result<()> {
    let Some((socket, cgroup)) = arguments.split_last() else { return Err(io::Error::other("no socket was given")) };
    if let [cgroup] = cgroup {
        raftsman_runtime::enter_new_cgroup(cgroup)?;
    }

    raftsman_node_block_device::run_keeper(Path::new(socket))
}

/// The main function of the volume process. Call it before any thread starts. It returns only if the start fails.
pub fn main(arguments: &[String]) -> io::Result<()> {
    let [config] = arguments else { return Err(io::Error::other("no configuration was given")) };
    let config: NodeConfig = serde_json::from_str(config)?;

    // A predecessor that was killed holds it until its port and its copies are free.
    let _lock = raftsman_sys::lock_exclusive(&config.process_dir().join("lock"))?;
    raftsman_runtime::enter_new_cgroup(&config.cgroup)?;
    raftsman_sys::set_nice(NICE);

    // The key may be a link to another file system.
    let credentials = ["ca.crt", "host.crt", "host.key"].map(|name| config.pki.dir.join(name));
    let directories = [config.copies_dir(), config.mounts_dir(), config.process_dir(), config.lease_dir.clone()];
    let needed: Vec<&Path> = credentials.iter().chain(&directories).map(PathBuf::as_path).collect();

    let warnings: Vec<String> = prepare_engine_process(&needed)?.iter().map(ToString::to_string).collect();
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));

    let threads = std::thread::available_parallelism()?.get().clamp(2, MAX_WORKER_THREADS);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    runtime.block_on(run(config, warnings))
}

/// What the tasks of the process share. Each of the other modules adds its methods.
struct Process {
    config: NodeConfig,
    host: Host,
    peers: Arc<Peers>,
    inventory: watch::Sender<Inventory>,
    /// For each copy, the task that keeps it open.
    copies: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
    /// Held while a copy is created, deleted or recovered.
    life_cycles: KeyedLocks<String>,
    mounts: Mutex<Mounts>,
    /// Asks for a renewal of the leases before the next interval.
    renew_now: Notify,
}

async fn run(config: NodeConfig, warnings: Vec<String>) -> io::Result<()> {
    let pki = PkiDirectory::open(&config.pki).map_err(io::Error::other)?;
    let peers = Arc::new(Peers::new(pki.credentials().clone(), config.address.port()));

    let address = config.address;
    let listener = TcpListener::bind(address).await.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("cannot listen on {address} ({error}); free it, or change ports.volumes on all nodes"),
        )
    })?;

    let node = Node { name: config.name.clone(), address: address.to_string() };
    let tree = Arc::new(RealTree::open(&config.copies_dir())?);
    let transport = Arc::new(StreamTransport::new(peers::Dialer(peers.clone())));
    let headroom = {
        let config = config.clone();
        Box::new(move || Disk::measure(&config).map(Disk::headroom))
    };
    let host = Host::new(node, tree, transport, headroom, Options::default()).map_err(io::Error::other)?;

    let process = Arc::new(Process {
        config,
        host,
        peers,
        inventory: watch::Sender::new(Inventory { warnings, ..Inventory::default() }),
        copies: Mutex::default(),
        life_cycles: KeyedLocks::default(),
        mounts: Mutex::default(),
        renew_now: Notify::new(),
    });

    // Before the agent can ask, or it would report that the copies are gone.
    for name in process.config.list_copies()? {
        process.keep_open(&name);
    }

    let control = raftsman_sys::bind_listener(&process.config.socket())?;
    control.set_nonblocking(true)?;
    tracing::info!(%address, "volume process started");

    tokio::select! {
        never = pki.follow() => match never {},
        () = process.peers.accept(listener, &process.host) => {}
        () = process.renew_leases() => {}
        () = process.accept_requests(UnixListener::from_std(control)?) => {}
    }
    Ok(())
}

impl Process {
    async fn accept_requests(self: &Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    task::spawn(self.clone().respond(stream));
                }
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    }

    /// An I/O error means that the agent has given up, or was only looking for this process.
    async fn respond(self: Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        let request: Request = protocol::receive(&mut stream).await?;
        if let Request::Snapshot { volume, device, max_bytes } = request {
            return self.serve_snapshot(stream, &volume, device, max_bytes).await;
        }

        tokio::select! {
            response = self.handle(request) => protocol::send(&mut stream, &response).await,
            _ = stream.read_u8() => Ok(()),
        }
    }

    async fn handle(self: &Arc<Self>, request: Request) -> Result<Value, String> {
        match request {
            Request::Configure(settings) => {
                self.configure(settings).map(|()| Value::Null).map_err(|error| error.to_string())
            }
            Request::Observe { known_version } => {
                let mut inventory = self.inventory.subscribe();
                let changed = inventory.wait_for(|inventory| Some(inventory.version) != known_version).await;

                changed.map(|inventory| json!(*inventory)).map_err(|error| error.to_string())
            }
            Request::Run { volume, operation } => {
                self.run_operation(&volume, operation).await.map(Value::String).map_err(|error| error.to_string())
            }
            Request::Detach { volume, attachment } => {
                self.detach(&volume, attachment).await.map(|()| Value::Null).map_err(|error| error.to_string())
            }
            Request::Snapshot { .. } => Err("a snapshot has more than one response".to_owned()),
        }
    }

    fn configure(self: &Arc<Self>, settings: Settings) -> io::Result<()> {
        let mut mounts = self.mounts.lock();
        if settings.serial < mounts.serial {
            return Ok(());
        }
        mounts.serial = settings.serial;

        self.peers.configure(settings.peers, settings.placements);
        self.set_mounts(&mut mounts, settings.mounts);
        mounts.set_pods(&self.config.lease_dir, settings.pods)
    }

    /// `change` returns whether it has changed anything.
    fn publish(&self, change: impl FnOnce(&mut Inventory) -> bool) {
        self.inventory.send_if_modified(|inventory| {
            let is_changed = change(inventory);
            inventory.version += u64::from(is_changed);
            is_changed
        });
    }
}
