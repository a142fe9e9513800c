//! Processes: pidfds, start times, waiting.

use std::fs;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

/// More than the 52 fields of `/proc/PID/stat` can take.
const MAX_STAT_BYTES: usize = 2048;

/// A process's exit status from wait(2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExitInfo {
    pub pid: i32,
    /// Its exit code, or 128 + signal.
    pub code: i32,
    /// The terminating signal, if any.
    pub signal: Option<i32>,
}

impl ExitInfo {
    fn from_status(pid: i32, status: i32) -> Self {
        if libc::WIFSIGNALED(status) {
            let signal = libc::WTERMSIG(status);
            Self { pid, code: 128 + signal, signal: Some(signal) }
        } else {
            Self { pid, code: libc::WEXITSTATUS(status), signal: None }
        }
    }
}

/// A process handle that is safe against PID reuse.
#[derive(Debug)]
pub struct PidFd(OwnedFd);

impl PidFd {
    /// Opens the process `pid` with the start time `start_time` (clock ticks since boot). Returns `None` only if that
    /// process has certainly ended: its PID is unused or belongs to another process.
    ///
    /// # Errors
    /// The process may still exist but cannot be opened, for example for lack of descriptors or memory.
    pub fn open(pid: i32, start_time: u64) -> io::Result<Option<Self>> {
        // SAFETY: pidfd_open takes plain integers and returns a new descriptor or -1.
        let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
        let opened = match i32::try_from(fd) {
            // SAFETY: the descriptor was just returned to us and belongs to nobody else.
            Ok(fd) if fd >= 0 => Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) })),
            _ => Err(super::os_error("pidfd_open")),
        };

        // Checked after opening, so that a pid reused in between cannot slip in.
        match self::start_time(pid) {
            Some(actual) if actual == start_time => opened.map(Some),
            Some(_) => Ok(None),
            None if is_pid_unused(pid) => Ok(None),
            None => Err(io::Error::other(format!("failed to read the start time of process {pid}"))),
        }
    }

    /// Sends a signal. Errors, such as an exited process, are ignored.
    pub fn kill(&self, signal: i32) {
        // SAFETY: plain integers and a null siginfo, as pidfd_send_signal(2) allows.
        unsafe {
            libc::syscall(libc::SYS_pidfd_send_signal, self.0.as_raw_fd(), signal, std::ptr::null::<libc::c_void>(), 0);
        }
    }
}

impl AsFd for PidFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for PidFd {
    fn as_raw_fd(&self) -> i32 {
        self.0.as_raw_fd()
    }
}

/// Probes with the null signal, which needs neither a descriptor nor `/proc`.
fn is_pid_unused(pid: i32) -> bool {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), None::<nix::sys::signal::Signal>)
        == Err(nix::errno::Errno::ESRCH)
}

fn stat_fields(pid: i32) -> Option<Vec<String>> {
    // The kernel returns the whole line in one read. It reports a size of 0, so `fs::read` would take several.
    let mut buffer = [0; MAX_STAT_BYTES];
    let length = fs::File::open(format!("/proc/{pid}/stat")).ok()?.read(&mut buffer).ok()?;
    fields_after_command(buffer.get(..length)?)
}

fn fields_after_command(stat: &[u8]) -> Option<Vec<String>> {
    // The command is in parentheses and may contain anything: spaces, parentheses, invalid UTF-8.
    let end = stat.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(stat.get(end + 2..)?).ok()?;
    Some(rest.split_whitespace().map(str::to_owned).collect())
}

/// The start time of a process in clock ticks since boot (proc(5), field 22). Together with the PID it identifies a
/// process uniquely.
pub fn start_time(pid: i32) -> Option<u64> {
    stat_fields(pid)?.get(19)?.parse().ok()
}

/// The state letter of a process (`Z` for a zombie).
pub fn state_of(pid: i32) -> Option<char> {
    stat_fields(pid)?.first()?.chars().next()
}

/// Whether a thread of the process still runs. A process whose first thread has exited shows as a zombie while others run on.
pub fn has_live_thread(pid: i32, start_time: u64) -> bool {
    let fields = stat_fields(pid).unwrap_or_default();
    let field = |index: usize| fields.get(index).map(String::as_str);
    let state = field(0);
    let threads = field(17);
    let started = field(19);
    started.and_then(|ticks| ticks.parse().ok()) == Some(start_time) && (state != Some("Z") || threads != Some("1"))
}

pub fn session_of(pid: i32) -> Option<i32> {
    stat_fields(pid)?.get(3)?.parse().ok()
}

/// All children of this process, of every thread.
pub fn children() -> Vec<i32> {
    let Ok(tasks) = fs::read_dir("/proc/self/task") else {
        return Vec::new();
    };
    tasks
        .flatten()
        .filter_map(|task| fs::read_to_string(task.path().join("children")).ok())
        .flat_map(|text| text.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<i32>>())
        .collect()
}

/// Returns an exited child, if there is one, without reaping it.
pub fn peek_exited_child() -> Option<ExitInfo> {
    // SAFETY: siginfo_t is plain data for which all zeroes is valid.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT | libc::__WALL;
    // SAFETY: waitid writes through a valid pointer; P_ALL takes no id.
    if unsafe { libc::waitid(libc::P_ALL, 0, &mut info, options) } != 0 {
        return None;
    }

    // SAFETY: waitid fills in these fields; all zeroes means that there is none.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    (pid > 0).then_some(match info.si_code {
        libc::CLD_EXITED => ExitInfo { pid, code: status, signal: None },
        _ => ExitInfo { pid, code: 128 + status, signal: Some(status) },
    })
}

/// Reaps the exited child `pid`, or any with -1, without blocking. Returns `None` if there is none.
pub fn wait_child(pid: i32) -> Option<ExitInfo> {
    let mut status = 0;
    // SAFETY: waitpid writes the status through a valid pointer.
    let reaped = unsafe { libc::waitpid(pid, &mut status, libc::WNOHANG | libc::__WALL) };
    (reaped > 0).then(|| ExitInfo::from_status(reaped, status))
}

/// Sends a signal to a pid, which must be known to be unreaped.
pub fn kill_pid(pid: i32, signal: i32) {
    // SAFETY: plain integers.
    unsafe {
        libc::kill(pid, signal);
    }
}

/// Makes orphaned descendants reparent to this process.
pub fn become_subreaper() -> io::Result<()> {
    // SAFETY: plain integers.
    if unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) } == -1 {
        return Err(super::os_error("PR_SET_CHILD_SUBREAPER"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::wait::{Id, WaitPidFlag, waitid};

    #[test]
    fn pidfd_open_checks_start_time() {
        let pid = std::process::id() as i32;
        let start = start_time(pid).unwrap();
        assert!(PidFd::open(pid, start).unwrap().is_some());
        assert!(PidFd::open(pid, start + 1).unwrap().is_none());
        assert!(PidFd::open(i32::MAX, start).unwrap().is_none());
        assert!(session_of(pid).is_some());
    }

    #[test]
    fn command_may_contain_any_bytes() {
        assert_eq!(fields_after_command(b"7 (a) \xff (b) S 1 7\n").unwrap(), ["S", "1", "7"]);
        assert_eq!(fields_after_command(b""), None);
    }

    #[test]
    fn a_process_outlives_its_first_thread() {
        extern "C" fn idle(_: *mut libc::c_void) -> libc::c_int {
            loop {
                // SAFETY: a system call without pointers that sleeps until the process is killed.
                unsafe { libc::syscall(libc::SYS_ppoll, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize) };
            }
        }

        let mut stack = vec![0_u128; 4096];
        let top = stack.as_mut_ptr_range().end.cast();
        // SAFETY: the child makes only system calls; its second thread runs on the child's copy of `stack`.
        let pid = unsafe {
            let pid = libc::fork();
            if pid == 0 {
                libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0);
                libc::clone(idle, top, libc::CLONE_VM | libc::CLONE_SIGHAND | libc::CLONE_THREAD, std::ptr::null_mut());
                libc::syscall(libc::SYS_exit, 0);
            }
            pid
        };

        assert!(pid > 0);
        let start = start_time(pid).unwrap();
        while state_of(pid).unwrap() != 'Z' {
            std::thread::yield_now();
        }
        let alive = has_live_thread(pid, start);

        kill_pid(pid, libc::SIGKILL);
        let child = nix::unistd::Pid::from_raw(pid);
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        waitid(Id::Pid(child), flags).unwrap();
        let zombie = has_live_thread(pid, start);
        wait_child(pid);

        assert_eq!((alive, zombie), (true, false));
    }
}
