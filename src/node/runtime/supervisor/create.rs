//! Creates and starts a container through libcontainer.

use crate::cgroup::{Hierarchies, deny_console};
use crate::supervisor::container::{Container, Input, RUNTIME_STATE, START_FILE, container_dir};
use crate::supervisor::executor::{PodExecutor, StartFailure, StreamOwner, chown_stream};
use crate::supervisor::log::{LogWriter, Stream};
use crate::supervisor::output::Output;
use crate::supervisor::parent_death::ParentDeathSignal;
use crate::supervisor::protocol::{ContainerState, Privileges, ProcessId, SECCOMP_FILE, StartContainer};
use crate::supervisor::userns::UserNamespace;
use crate::supervisor::{capability, keyring, overlay, propagation, record, seccomp, working_dir};
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use raftsman_sys as sys;
use raftsman_util::error::error_chain;
use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::SystemTime;

impl From<io::Error> for StartFailure {
    fn from(error: io::Error) -> Self {
        Self { code: 128, message: error.to_string() }
    }
}

/// In a container's directory: the socket on which libcontainer sends the terminal.
const CONSOLE_SOCKET: &str = "console.sock";

/// The supervisor's ends of a container's standard streams.
#[derive(Default)]
struct OwnStreams {
    outputs: Vec<Output>,
    input: Option<Input>,
    terminal: Option<File>,
}

impl OwnStreams {
    /// Creates pipes, and also returns the container's stdin, stdout and stderr.
    fn pipes(directory: &Path, start: &StartContainer) -> io::Result<(Self, [OwnedFd; 3])> {
        let (own_stdout, stdout) = Output::pipe(directory, Stream::Stdout)?;
        let (own_stderr, stderr) = Output::pipe(directory, Stream::Stderr)?;

        let (input, stdin) = if start.stdin {
            let (stdin, own_stdin) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
            (Some(new_input(own_stdin)?), stdin)
        } else {
            (None, dev_null()?)
        };

        let own = Self { outputs: vec![own_stdout, own_stderr], input, terminal: None };
        Ok((own, [stdin, stdout, stderr]))
    }

    /// Receives the terminal of a container that has been created.
    fn terminal(directory: &Path, listener: UnixListener) -> io::Result<Self> {
        let master = take_terminal(&listener)?;
        let _ = fs::remove_file(directory.join(CONSOLE_SOCKET));

        let terminal = File::from(master.try_clone()?);
        let input = new_input(master.try_clone()?)?;

        Ok(Self { outputs: vec![Output::terminal(master)], input: Some(input), terminal: Some(terminal) })
    }
}

/// Creates and starts a container. With `users`, its mounts must already be staged.
pub(crate) fn create(
    pod: &Path,
    host: &File,
    users: Option<&UserNamespace>,
    start: StartContainer,
) -> Result<Container, StartFailure> {
    let directory = container_dir(pod, &start.id);
    if users.is_none() {
        for path in &start.shared {
            propagation::share(host, path)?;
        }
        overlay::mount_root(&directory, &start.layers)?;
    }
    working_dir::create_in_read_only_root(&directory, Path::new(&start.cwd), users)?;

    record::write_volatile(&directory.join(START_FILE), &start)?;
    let before = open_descriptors();
    let result = run(pod, &directory, users, start);
    if result.is_err() {
        // A failed create leaves descriptors open.
        close_leaked_fds(&before);
    }
    result
}

fn run(
    pod: &Path,
    directory: &Path,
    users: Option<&UserNamespace>,
    start: StartContainer,
) -> Result<Container, StartFailure> {
    let console = start.tty.then(|| directory.join(CONSOLE_SOCKET));
    let listener = console.as_deref().map(sys::bind_listener).transpose()?;

    let (mut own, stdio) = if start.tty {
        (OwnStreams::default(), [dev_null()?, dev_null()?, dev_null()?])
    } else {
        OwnStreams::pipes(directory, &start)?
    };

    if let Some(&UserNamespace { first_id, .. }) = users {
        // The pod's root user cannot chown files owned by the host's root.
        let root = StreamOwner { uid: first_id, gid: first_id };
        stdio.iter().for_each(|stream| chown_stream(stream.as_raw_fd(), root));
    }

    let (mut failure, report) = report_pipe()?;
    let owner = StreamOwner { uid: start.uid, gid: start.gid };
    let executor = new_executor(directory, &start.privileges, &start.cwd, start.oom_score_adj, owner, &report)?;
    let executor = PodExecutor { is_init: true, ..executor };

    keyring::join_new_session()?;
    make_undumpable()?;

    let [stdin, stdout, stderr] = stdio;
    let built = ContainerBuilder::new(start.id.clone(), SyscallType::default())
        .with_executor(executor)
        .with_root_path(pod.join(RUNTIME_STATE))
        .map_err(|error| start_failure(&error))?
        .with_console_socket(console)
        .with_stdin(stdin)
        .with_stdout(stdout)
        .with_stderr(stderr)
        .as_init(directory)
        .with_systemd(false)
        .build();
    drop(report);

    // A terminal arrives on the console socket instead.
    let (mut created, _terminal) = built.map_err(|error| start_failure(&error))?;
    let pid = created.pid().map(|pid| pid.as_raw()).ok_or_else(|| io::Error::other("the container has no process"))?;
    let start_time =
        sys::start_time(pid).ok_or_else(|| io::Error::other("the container's process exited immediately"))?;

    finish_setup(pid, &start, users)?;
    if let Some(listener) = listener {
        own = OwnStreams::terminal(directory, listener)?;
    }

    let mut container = Container {
        log: LogWriter::create(directory, &start.log)?,
        directory: directory.to_owned(),
        state: ContainerState {
            boot_id: record::boot_id(),
            process: Some(ProcessId { pid, start_time }),
            started_at: None,
            ended: None,
            exit: None,
        },
        outputs: own.outputs,
        input: own.input,
        terminal: own.terminal,
        adopted: None,
        exit: None,
        start,
    };

    // Record before starting, so that no container ever runs unrecorded.
    container.save()?;
    created.start().map_err(|error| start_failure(&error))?;
    if let Some(failure) = read_failure(&mut failure) {
        return Err(failure);
    }

    container.state.started_at = Some(SystemTime::now());
    container.save()?;
    Ok(container)
}

/// Applies the settings that libcontainer cannot, to a container that is created but not started.
fn finish_setup(pid: i32, start: &StartContainer, users: Option<&UserNamespace>) -> io::Result<()> {
    if users.is_some() {
        // The executor runs as the pod's root user, who may not write this file.
        let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), start.oom_score_adj.unwrap_or(0).to_string());
    }

    let is_privileged = start.privileges.capabilities.is_none();
    if !is_privileged {
        deny_console(&Hierarchies::detect()?, &start.cgroup)
            .map_err(|error| io::Error::other(format!("failed to deny access to the host's console: {error}")))?;
    }

    Ok(())
}

/// Keeps containers from reaching the supervisor's descriptors and binary through `/proc`, also those of its forks before
/// their execve. libcontainer does this only if the spec joins a namespace by path, which is not so in the host's PID namespace.
pub(crate) fn make_undumpable() -> io::Result<()> {
    Ok(nix::sys::prctl::set_dumpable(false)?)
}

fn new_input(fd: OwnedFd) -> io::Result<Input> {
    set_nonblocking(&fd)?;
    Ok(Input { file: File::from(fd), pending: Vec::new(), closing: false })
}

/// The executor for one process of the container in `directory`.
pub(crate) fn new_executor(
    directory: &Path,
    privileges: &Privileges,
    cwd: &str,
    oom_score_adj: Option<i32>,
    owner: StreamOwner,
    report: &OwnedFd,
) -> io::Result<PodExecutor> {
    let names = privileges.capabilities.as_deref();
    Ok(PodExecutor {
        seccomp: match (privileges.own_seccomp, privileges.seccomp) {
            (true, _) => Some(vec![seccomp::compile_profile(&fs::read(directory.join(SECCOMP_FILE))?)?]),
            (false, true) => Some(seccomp::default_profile(names.unwrap_or_default())?),
            (false, false) => None,
        },
        capabilities: names.map(capability::sets).transpose()?,
        cwd: cwd.to_owned(),
        oom_score_adj: oom_score_adj.unwrap_or(0),
        owner,
        is_init: false,
        users: None,
        report: report.as_raw_fd(),
        parent_death: ParentDeathSignal::new()?,
    })
}

/// A close-on-exec pipe that carries a start failure; EOF without data means success.
pub(crate) fn report_pipe() -> io::Result<(File, OwnedFd)> {
    let (read, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
    Ok((File::from(read), write))
}

/// Waits until the exec has succeeded or failed.
pub(crate) fn read_failure(pipe: &mut File) -> Option<StartFailure> {
    let mut bytes = Vec::new();
    match pipe.read_to_end(&mut bytes) {
        Ok(0) => None,
        Ok(_) => serde_json::from_slice(&bytes).ok(),
        Err(error) => Some(error.into()),
    }
}

/// Receives the pseudoterminal master that libcontainer created in the container.
pub(crate) fn take_terminal(listener: &UnixListener) -> io::Result<OwnedFd> {
    listener.set_nonblocking(true)?;
    let (connection, _) = listener.accept()?;
    let mut buffer = [0u8; 64];
    let (_, fds) = sys::recv_with_fds(&connection, &mut buffer)?;
    let master = fds.into_iter().next().ok_or_else(|| io::Error::other("the container sent no terminal"))?;
    set_nonblocking(&master)?;
    Ok(master)
}

pub(crate) fn set_nonblocking(fd: &impl AsFd) -> io::Result<()> {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};
    let flags = OFlag::from_bits_truncate(fcntl(fd, FcntlArg::F_GETFL)?);
    fcntl(fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(())
}

pub(crate) fn dev_null() -> io::Result<OwnedFd> {
    Ok(OpenOptions::new().read(true).write(true).open("/dev/null")?.into())
}

/// Converts an error, with all its sources, to a start failure.
pub(crate) fn start_failure(error: &(dyn std::error::Error + 'static)) -> StartFailure {
    StartFailure { code: 128, message: error_chain(error) }
}

/// This process's descriptors.
pub(crate) fn open_descriptors() -> HashSet<RawFd> {
    let Ok(entries) = fs::read_dir("/proc/self/fd") else {
        return HashSet::new();
    };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Closes all descriptors that are not in `before`.
#[allow(unsafe_code, reason = "descriptors that libcontainer leaves open have no owner")]
pub(crate) fn close_leaked_fds(before: &HashSet<RawFd>) {
    for fd in open_descriptors().difference(before) {
        // SAFETY: the descriptor was opened by a failed create, which has dropped everything that it owned. This
        // process is single-threaded, so nothing else can have opened it.
        drop(unsafe { OwnedFd::from_raw_fd(*fd) });
    }
}
