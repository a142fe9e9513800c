//! Starts an exec command in a running container.

use crate::supervisor::container::{Container, RUNTIME_STATE};
use crate::supervisor::create::{
    close_leaked_fds, dev_null, make_undumpable, new_executor, open_descriptors, read_failure, report_pipe,
    start_failure, take_terminal,
};
use crate::supervisor::executor::{PodExecutor, StartFailure, StreamOwner, UserNamespaceFds};
use crate::supervisor::protocol::StartExec;
use crate::supervisor::userns::UserNamespace;
use crate::supervisor::{keyring, stage};
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::sys::memfd::{MFdFlags, memfd_create};
use raftsman_sys as sys;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

/// The sub-cgroup that stands for the container's own.
///
/// Without a sub-cgroup, libcontainer looks for one itself, through a procfs descriptor that it then keeps in a static.
/// Every later container would inherit that descriptor, and [`close_leaked_fds`] would close it behind its owner's back.
const CONTAINER_CGROUP: &str = "/";

pub(crate) struct ExecProcess {
    /// A child of this process.
    pub pid: i32,
    pub terminal: Option<OwnedFd>,
}

/// Starts a command with the given streams.
pub(crate) fn exec(
    pod: &Path,
    container: &Container,
    users: Option<&UserNamespace>,
    request: &StartExec,
    streams: [Option<OwnedFd>; 3],
) -> Result<ExecProcess, StartFailure> {
    let before = open_descriptors();
    let result = run(pod, container, users, request, streams);

    // Remove the sockets that libcontainer leaves behind.
    let runtime = pod.join(RUNTIME_STATE).join(&request.id);
    for entry in fs::read_dir(&runtime).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("tenant-") {
            let _ = fs::remove_file(entry.path());
        }
    }

    if result.is_err() {
        close_leaked_fds(&before);
    }
    result
}

fn run(
    pod: &Path,
    container: &Container,
    users: Option<&UserNamespace>,
    request: &StartExec,
    streams: [Option<OwnedFd>; 3],
) -> Result<ExecProcess, StartFailure> {
    let tty = request.process.terminal().unwrap_or(false);
    let console = container.directory.join("exec-console.sock");
    let listener = if tty { Some(sys::bind_listener(&console)?) } else { None };

    let user = request.process.user();
    let (mut failure, report) = report_pipe()?;
    let executor = new_executor(
        &container.directory,
        &request.privileges,
        &request.cwd,
        container.start.oom_score_adj,
        StreamOwner { uid: user.uid(), gid: user.gid() },
        &report,
    )?;

    let proc = fs::File::open("/proc")?;
    let fds =
        users.map(|users| UserNamespaceFds { namespace: users.namespace.as_raw_fd(), host_proc: proc.as_raw_fd() });
    let executor = PodExecutor { users: fds, ..executor };

    if users.is_some() {
        stage::create_dirs()?;
    }

    // In memory, so that probes and `preStop` hooks run on a full disk.
    let process = fs::File::from(memfd_create(c"exec", MFdFlags::MFD_CLOEXEC).map_err(io::Error::from)?);
    serde_json::to_writer(&process, &request.process).map_err(io::Error::from)?;

    keyring::join_new_session()?;
    make_undumpable()?;

    let [stdin, stdout, stderr] = streams.map(|stream| stream.map_or_else(dev_null, Ok));
    let built = ContainerBuilder::new(request.id.clone(), SyscallType::default())
        .with_executor(executor)
        .with_root_path(pod.join(RUNTIME_STATE))
        .map_err(|error| start_failure(&error))?
        .with_console_socket(tty.then_some(&console))
        .with_stdin(stdin?)
        .with_stdout(stdout?)
        .with_stderr(stderr?)
        .as_tenant()
        .with_detach(true)
        .with_sub_cgroup(Some(init_sub_cgroup(container).unwrap_or_else(|| CONTAINER_CGROUP.to_owned())))
        .with_process(Some(sys::proc_fd_path(&process)))
        .build();
    drop(report);

    if let Some(failure) = read_failure(&mut failure) {
        return Err(failure);
    }

    // A terminal arrives on the console socket instead.
    let (pid, _terminal) = built.map_err(|error| start_failure(&error))?;
    let terminal = listener.map(|listener| take_terminal(&listener)).transpose()?;
    let _ = fs::remove_file(&console);
    Ok(ExecProcess { pid: pid.as_raw(), terminal })
}

/// On cgroup v2, a cgroup that gives controllers to its children can have no processes. That is the container's own if it
/// runs systemd or Docker. As with runc, the command then joins the cgroup of the container's first process.
fn init_sub_cgroup(container: &Container) -> Option<String> {
    let cgroup = container.start.cgroup.trim_start_matches('/');
    let controllers = fs::read_to_string(format!("/sys/fs/cgroup/{cgroup}/cgroup.subtree_control")).ok()?;
    if controllers.trim().is_empty() {
        return None;
    }

    let memberships = fs::read_to_string(format!("/proc/{}/cgroup", container.state.process.as_ref()?.pid)).ok()?;
    sub_cgroup(&memberships, cgroup).map(str::to_owned)
}

/// The part of a process's v2 cgroup that lies below `parent`.
fn sub_cgroup<'a>(memberships: &'a str, parent: &str) -> Option<&'a str> {
    let path = memberships.lines().find_map(|line| line.strip_prefix("0::/"))?;
    path.strip_prefix(parent)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_joins_only_a_cgroup_below_its_containers() {
        for (membership, expected) in [
            ("0::/pods/p/c/init.scope", Some("init.scope")),
            ("0::/pods/p/c", None),
            ("0::/pods/p/c2/init.scope", None),
            ("1:cpu:/pods/p/c/init.scope", None),
        ] {
            assert_eq!(sub_cgroup(membership, "pods/p/c"), expected, "{membership}");
        }
    }
}
