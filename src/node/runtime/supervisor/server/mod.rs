//! The supervisor's event loop: one poll over the agent's connections, the containers' streams and child exits.

mod adoption;
mod attached;
mod poll;
mod requests;
mod shutdown;

use crate::cgroup::Hierarchies;
use crate::supervisor::abandoned::AbandonedOutputs;
use crate::supervisor::connection::{Connection, Role};
use crate::supervisor::container::{self, Container};
use crate::supervisor::fence::Fence;
use crate::supervisor::namespaces::Sandbox;
use crate::supervisor::protocol::{BootConfig, CONTAINERS, PROCESS_FILE, ProcessId, REVISION, Reply, Request, SOCKET};
use crate::supervisor::record::Placement;
use crate::supervisor::userns::UserNamespace;
use crate::supervisor::{log, log_error, record};
use adoption::PendingAdoptions;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use raftsman_sys as sys;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Poll timeout while any deadline is pending.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// How long to wait for killed children before exiting.
const FINAL_REAP_TIMEOUT: Duration = Duration::from_secs(2);

/// The helper processes of a pod (`supervisor.json`).
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SupervisorProcesses {
    pub supervisor: ProcessId,
    pub pause: Option<ProcessId>,
    /// The fence guard of a fenced pod.
    #[serde(default)]
    pub guard: Option<ProcessId>,
    /// The supervisor supports `Localhost` seccomp profiles. An agent starts no such container without this, because a
    /// supervisor of release 0.1 that was left running might start it unconfined.
    #[serde(default)]
    pub own_seccomp: bool,
    /// The supervisor's [`REVISION`].
    #[serde(default)]
    pub revision: u32,
}

/// Identifies an event source of the poll loop.
enum Token {
    /// SIGCHLD or SIGTERM has arrived.
    Signals,
    /// The agent is connecting.
    Listener,
    /// The connection with this number has a request, or was closed.
    Connection(u64),
    /// The client attached through this connection has input.
    ClientInput(u64),
    /// That client can take more output.
    Sink(u64),
    /// The container with this ID has data on the output with this index.
    Output(String, usize),
    /// The container can take more input.
    Input(String),
    /// The init process of an adopted container has exited.
    Adopted(String),
    /// An exec command whose agent is gone has output.
    Abandoned(RawFd),
    /// The fencing lease may have expired.
    LeaseTimer,
}

/// One pod's supervisor: the parent of its containers and exec commands, and the only reader of their output.
///
/// # What it owns
///
/// The server holds the socket on which the agent sends requests, each container's pipes or terminal and its log writer,
/// and the [`Fence`] of a fenced pod. A container stays in `containers` until its exit is on disk. Everything runs on one
/// thread, because creating a container forks. So there are no locks, and a slow start delays all other events of the pod.
///
/// The server executes requests and reports facts. It never restarts a container. On its own, it stops a pod only when
/// the fencing lease ends or the host shuts down. Whatever must outlast it is in the pod's directory, which the agent
/// reads directly: [`Reply::Changed`] only says that it is time to read again.
///
/// # When a container exits
///
/// The exit status is written to the container's state file before the process is reaped, so that a crash in between
/// cannot lose it. The server then drains the remaining output, records the final status, and tells attached clients and
/// subscribers. On a full disk that record is [spilled](super::spill), which counts as recorded. Until it is on disk, the
/// container stays and the write is retried on every tick.
///
/// # When the agent fails
///
/// Its connections close, and containers, logs and the fence carry on. Attached clients are dropped. An exec command is
/// killed, unless it was started to outlive the agent; its output is then discarded. The next agent connects again, and
/// may be a newer release, so a request that cannot be parsed ends only its own connection.
///
/// # When the supervisor fails
///
/// Containers keep running. Their output waits in named pipes that the agent also holds open, and the fence guard
/// enforces the lease. Terminals, standard input and all connections are lost. The agent starts a new supervisor, which
/// adopts the containers from their state files and resumes their logs where they ended.
///
/// An adopted container is not a child of the new supervisor, which sees its exit through a pidfd but not its status. The
/// agent is a subreaper, and reports the status with [`Request::Reaped`]. Without that report, the container counts as
/// killed.
pub(crate) struct Server {
    directory: PathBuf,
    hierarchies: Hierarchies,
    /// The host's mount namespace.
    host: File,
    users: Option<UserNamespace>,
    listener: UnixListener,
    signals: SignalFd,
    connections: BTreeMap<u64, Connection>,
    next_connection: u64,
    abandoned: AbandonedOutputs,
    containers: BTreeMap<String, Container>,
    /// The IDs of those whose exit is spilled and has been announced.
    spilled: BTreeSet<String>,
    adoptions: PendingAdoptions,
    fence: Option<Fence>,
    /// See [`crate::PodsConfig::held_socket`].
    held_socket: Option<std::os::fd::OwnedFd>,
    processes: SupervisorProcesses,
    /// When host shutdown began.
    shutdown_since: Option<Instant>,
    /// Seconds that containers have to exit after that.
    termination_grace: Option<u64>,
    exiting: bool,
}

impl Server {
    /// Binds the socket, records the supervisor's processes and adopts the containers of an earlier supervisor.
    pub(crate) fn open(directory: PathBuf, boot: BootConfig, sandbox: Sandbox) -> io::Result<Self> {
        let hierarchies = sandbox.hierarchies;

        let mut mask = SigSet::empty();
        mask.add(Signal::SIGCHLD);
        mask.add(Signal::SIGTERM);
        mask.thread_block()?;

        // Do this first: it forks, and a pod that may not run must be frozen without delay. The guard inherits the
        // blocked SIGTERM, so it outlives the pod during host shutdown.
        let fence = boot.fencing.map(|fencing| Fence::open(&directory, &hierarchies, &fencing)).transpose()?;
        let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;

        fs::create_dir_all(directory.join(CONTAINERS))?;
        fs::create_dir_all(directory.join(container::RUNTIME_STATE))?;

        let mut containers = BTreeMap::new();
        let mut adoptions = PendingAdoptions::list(&directory, Instant::now())?;
        adoptions.attempt(&directory, &mut containers, Instant::now());

        let pid = std::process::id() as i32;
        let start_time = sys::start_time(pid).ok_or_else(|| io::Error::other("/proc is not mounted"))?;
        let earlier: Option<SupervisorProcesses> = record::read(&directory.join(PROCESS_FILE)).unwrap_or_default();
        let pause = sandbox.pause.or(earlier.and_then(|earlier| earlier.pause));

        let listener = sys::bind_listener(&directory.join(SOCKET))?;
        listener.set_nonblocking(true)?;

        let guard = fence.as_ref().map(Fence::guard);
        let processes = SupervisorProcesses {
            supervisor: ProcessId { pid, start_time },
            pause,
            guard,
            own_seccomp: true,
            revision: REVISION,
        };
        record::write_volatile(&directory.join(PROCESS_FILE), &processes)?;

        if let Some(guard) = earlier.and_then(|earlier| earlier.guard) {
            kill_process(guard);
        }

        Ok(Self {
            directory,
            hierarchies,
            host: sandbox.host,
            users: sandbox.users,
            listener,
            signals,
            connections: BTreeMap::new(),
            next_connection: 0,
            abandoned: AbandonedOutputs::default(),
            containers,
            spilled: BTreeSet::new(),
            adoptions,
            fence,
            held_socket: None,
            processes,
            shutdown_since: None,
            termination_grace: boot.termination_grace,
            exiting: false,
        })
    }

    /// Runs until the agent requests shutdown or the host shuts down.
    pub(crate) fn run(&mut self) -> io::Result<()> {
        let mut buffer = vec![0u8; log::BUFFER_SIZE];

        // A child may have ended before the signal was blocked.
        self.reap();
        while !self.exiting {
            for token in self.wait()? {
                self.handle_event(token, &mut buffer);
            }
            if self.adoptions.attempt(&self.directory, &mut self.containers, Instant::now()) {
                self.notify_subscribers();
            }
            self.clean_up(&mut buffer);
            self.fence.iter_mut().for_each(Fence::write_back);
            self.advance_shutdown();
        }

        if let Some(fence) = &mut self.fence {
            fence.shut_down_volumes();
            kill_process(fence.guard());
        }

        self.final_reap();
        let _ = fs::remove_file(self.directory.join(SOCKET));
        Ok(())
    }

    fn handle_event(&mut self, token: Token, buffer: &mut [u8]) {
        match token {
            Token::Signals => {
                while let Ok(Some(signal)) = self.signals.read_signal() {
                    if signal.ssi_signo == Signal::SIGTERM as u32 {
                        self.on_sigterm(signal.ssi_pid);
                    }
                }
                self.reap();
                // The guard also sends SIGCHLD after freezing the pod.
                self.enforce();
            }
            Token::Abandoned(fd) => self.abandoned.discard(fd, buffer),
            Token::LeaseTimer => self.enforce(),
            Token::Listener => {
                if let Ok((stream, _)) = self.listener.accept() {
                    self.connections.insert(self.next_connection, Connection::new(stream));
                    self.next_connection += 1;
                }
            }
            Token::Connection(id) => self.receive(id),
            Token::ClientInput(id) => self.forward_client_input(id, buffer),
            Token::Sink(id) => {
                if let Some(Connection { role: Role::Attached(attachment), .. }) = self.connections.get_mut(&id) {
                    attachment.flush();
                }
            }
            Token::Output(id, index) => {
                self.pump(&id, index, buffer);
            }
            Token::Input(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.flush_input();
                }
            }
            Token::Adopted(id) => {
                if let Some(container) = self.containers.get_mut(&id) {
                    container.kill_remaining(&self.hierarchies);
                    container.mark_lost();
                }
            }
        }
    }

    /// Freezes the pod, if it is fenced and may not run.
    fn enforce(&mut self) {
        if self.fence.as_mut().is_some_and(Fence::enforce) {
            self.notify_subscribers();
        }
        self.respawn_guard();
    }

    fn reap(&mut self) {
        // Reap every child: a zombie would keep the init process of its PID namespace from exiting. Peek and record the
        // status before reaping, so that if this process dies, either the record or the agent has it.
        while let Some(exit) = sys::peek_exited_child() {
            let container = self.containers.values_mut().find(|container| {
                container.exit.is_none() && container.process().is_some_and(|process| process.pid == exit.pid)
            });

            if let Some(container) = container {
                match self.shutdown_since {
                    None => container.record_exit(exit.code, exit.signal),
                    // Stopped by host shutdown: it counts as killed, whatever its exit code.
                    Some(_) => container.mark_lost(),
                }
                container.kill_remaining(&self.hierarchies);
                sys::wait_child(exit.pid);
                continue;
            }

            sys::wait_child(exit.pid);
            let guard = self.fence.as_mut().filter(|fence| !self.exiting && fence.guard().pid == exit.pid);
            guard.into_iter().for_each(Fence::on_guard_exit);

            for connection in self.connections.values_mut() {
                if matches!(connection.role, Role::Exec { pid, .. } if pid == exit.pid) {
                    connection.role = Role::Requests;
                    connection.reply(&Reply::Exited { code: exit.code }, &[]);
                }
            }
        }
    }

    /// Replaces a guard that was killed, and records the current one.
    fn respawn_guard(&mut self) {
        let Some(fence) = self.fence.as_mut() else { return };
        fence.respawn_guard();
        if self.processes.guard != Some(fence.guard()) {
            self.processes.guard = Some(fence.guard());
            if let Err(error) = record::write_volatile(&self.directory.join(PROCESS_FILE), &self.processes) {
                log_error(&format!("{error}\n"));
            }
        }
    }

    /// Reaps recently killed children, so that they are not left to other processes as zombies.
    fn final_reap(&mut self) {
        let recorded = record::read::<SupervisorProcesses>(&self.directory.join(PROCESS_FILE)).ok().flatten();
        let pause = recorded.and_then(|processes| processes.pause).map(|pause| pause.pid);
        let deadline = Instant::now() + FINAL_REAP_TIMEOUT;
        loop {
            self.reap();
            if sys::children().iter().all(|child| Some(*child) == pause) || Instant::now() > deadline {
                return;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Removes finished outputs, containers and connections.
    fn clean_up(&mut self, buffer: &mut [u8]) {
        for container in self.containers.values_mut() {
            container.outputs.retain(|output| !output.eof);
        }

        let finished: Vec<String> =
            self.containers.iter().filter(|(_, container)| container.is_finished()).map(|(id, _)| id.clone()).collect();
        for id in finished {
            self.drain_to_attached(&id, buffer);

            let Some(container) = self.containers.get_mut(&id) else { continue };
            let placement = container.finish(&self.hierarchies).ok();
            let code = container.exit_code();

            // Retry until the exit is on disk, unless the host is shutting down.
            let is_news = if placement == Some(Placement::Disk) || self.shutdown_since.is_some() {
                self.containers.remove(&id);
                !self.spilled.remove(&id)
            } else {
                placement.is_some() && self.spilled.insert(id.clone())
            };

            if is_news {
                self.detach_all(&id, &Reply::Exited { code });
                self.notify_subscribers();
            }
        }

        for connection in self.connections.values_mut() {
            if let Role::Attached(attachment) = &mut connection.role {
                attachment.flush();
            }
            if let (true, Role::Exec { pid, outputs }) = (connection.closed, &mut connection.role) {
                match outputs.take() {
                    Some(outputs) => self.abandoned.extend(outputs),
                    // No client waits for the command. It is an unreaped child, so its PID cannot have been reused.
                    None => sys::kill_pid(*pid, libc::SIGKILL),
                }
            }
        }

        self.connections.retain(|_, connection| !connection.closed);
    }

    fn notify_subscribers(&mut self) {
        for connection in self.connections.values_mut() {
            if matches!(connection.role, Role::Subscriber) {
                connection.reply(&Reply::Changed, &[]);
            }
        }
    }

    fn receive(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        match connection.inbox.fill(&connection.stream) {
            Ok(true) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            _ => {
                connection.closed = true;
                return;
            }
        }

        loop {
            let Some(connection) = self.connections.get_mut(&id) else {
                return;
            };
            match connection.inbox.next::<Request>() {
                Ok(Some(request)) => self.handle_request(id, request),
                Ok(None) => return,
                Err(error) => {
                    log_error(&format!("failed to parse a request: {error}\n"));
                    // The request may come from a newer agent.
                    let message = format!("the pod's supervisor does not know this request: {error}");
                    connection.reply(&Reply::Failed { message, code: 128 }, &[]);
                    connection.closed = true;
                    return;
                }
            }
        }
    }
}

/// Kills a process, unless its PID has been reused.
fn kill_process(process: ProcessId) {
    if let Ok(Some(handle)) = sys::PidFd::open(process.pid, process.start_time) {
        handle.kill(libc::SIGKILL);
    }
}
