//! The supervisor's state for one container.

use crate::cgroup::{self, Hierarchies};
use crate::interface::Exit;
use crate::supervisor::log::{self, LogWriter, Stream};
use crate::supervisor::output::{Output, ReadOutcome};
use crate::supervisor::protocol::{
    CONTAINERS, ContainerState, InitExit, MESSAGE_FILE, ProcessId, STATE_FILE, StartContainer,
};
use crate::supervisor::record::Placement;
use crate::supervisor::{log_error, record, spill};
use raftsman_sys::{self as sys, PidFd};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The start request, stored in the container's directory.
pub(crate) const START_FILE: &str = "start.json";
/// libcontainer's state directory, within the pod's.
pub(crate) const RUNTIME_STATE: &str = "oci";
/// How long to wait for more output after the init process has exited.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum reads per pipe in the final drain, in case other processes keep writing.
const MAX_DRAIN_READS: usize = 4;
/// How long to wait for the agent to report an adopted container's exit status.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit of a termination message.
const MAX_MESSAGE_BYTES: u64 = 4096;

/// The exit of a container's init process.
#[derive(Debug)]
pub(crate) struct ProcessExit {
    status: InitExit,
    /// The exit is recorded by this time even if outputs are still open.
    pub deadline: Instant,
    /// False if the code is a guess.
    confirmed: bool,
}

impl ProcessExit {
    fn confirmed(status: InitExit) -> Self {
        Self { status, deadline: Instant::now() + OUTPUT_DRAIN_TIMEOUT, confirmed: true }
    }

    /// The process counts as killed, unless the agent reports its status in time.
    fn presumed_killed() -> Self {
        Self { status: InitExit::killed_now(), deadline: Instant::now() + EXIT_REPORT_TIMEOUT, confirmed: false }
    }
}

/// The write end of a container's stdin or terminal.
#[derive(Debug)]
pub(crate) struct Input {
    /// Non-blocking.
    pub file: File,
    /// Bytes not yet written.
    pub pending: Vec<u8>,
    /// Close once `pending` is empty.
    pub closing: bool,
}

/// A container that is running or whose exit has not been recorded yet.
#[derive(Debug)]
pub(crate) struct Container {
    pub start: StartContainer,
    pub directory: PathBuf,
    /// The state that is persisted.
    pub state: ContainerState,
    pub log: LogWriter,
    /// Open sources of output.
    pub outputs: Vec<Output>,
    pub input: Option<Input>,
    /// The pseudoterminal master, for resizing.
    pub terminal: Option<File>,
    /// Set for a container whose parent is not this process.
    pub adopted: Option<PidFd>,
    /// Set once the init process has exited.
    pub exit: Option<ProcessExit>,
}

pub(crate) fn container_dir(pod: &Path, id: &str) -> PathBuf {
    pod.join(CONTAINERS).join(id)
}

impl Container {
    /// Takes over a container that an earlier supervisor of this pod started. Returns `None` if there is nothing left to
    /// supervise.
    ///
    /// # Errors
    /// The container may still be running, or its exit could not be recorded. The caller must retry.
    pub(crate) fn adopt(pod: &Path, id: &str) -> io::Result<Option<Self>> {
        let directory = container_dir(pod, id);
        let Some(mut state) = record::read::<ContainerState>(&directory.join(STATE_FILE))? else {
            return Ok(None);
        };
        if state.exit.is_some() {
            spill::write_back(&directory.join(STATE_FILE));
            return Ok(None);
        }

        let rebooted = is_other_boot(&state.boot_id, &record::boot_id());
        let adopted = match state.process.filter(|_| !rebooted) {
            Some(process) => PidFd::open(process.pid, process.start_time)?,
            None => None,
        };
        let is_dead = rebooted || (state.process.is_some() && adopted.is_none());

        let start = match record::read::<StartContainer>(&directory.join(START_FILE)) {
            Ok(Some(start)) => start,
            // The start file is not synced, so a power cut or a disk failure may lose it. The latter needs no reboot.
            _ if is_dead => {
                let InitExit { code, signal, at: finished_at } = state.ended.unwrap_or_else(InitExit::killed_now);
                state.exit = Some(Exit { code, signal, oom_killed: false, finished_at, message: String::new() });
                record::write_or_spill(&directory.join(STATE_FILE), &state)?;
                return Ok(None);
            }
            Ok(None) => return Err(io::Error::new(io::ErrorKind::NotFound, format!("{START_FILE} is missing"))),
            Err(error) => return Err(error),
        };

        // The log's work files are not synced either. Their loss must not keep an exit from being recorded.
        let log = match (!rebooted).then(|| LogWriter::resume(&directory, &start.log)) {
            Some(Ok(log)) => log,
            Some(Err(error)) if !is_dead => return Err(error),
            _ => LogWriter::create(&directory, &start.log)?,
        };

        let mut container = Self {
            log,
            outputs: Vec::new(),
            input: None,
            terminal: None,
            start,
            directory,
            state,
            adopted,
            exit: None,
        };
        if !container.start.tty {
            container.outputs = Output::reopen(&container.directory);
        }

        if let Some(status) = container.state.ended {
            container.adopted = None;
            container.exit = Some(ProcessExit::confirmed(status));
        } else if container.adopted.is_none() {
            container.mark_lost();
        } else if container.state.started_at.is_none()
            && let Some(process) = &container.adopted
        {
            // Created but never started: the previous supervisor died in between.
            process.kill(libc::SIGKILL);
        }

        Ok(Some(container))
    }

    /// Persists the state of a starting container. It is not spilled: after a reboot, nothing would show that it has run.
    pub(crate) fn save(&self) -> io::Result<()> {
        record::write(&self.directory.join(STATE_FILE), &self.state)
    }

    fn save_exit(&self) -> io::Result<Placement> {
        record::write_or_spill(&self.directory.join(STATE_FILE), &self.state)
    }

    /// The init process.
    pub(crate) fn process(&self) -> Option<ProcessId> {
        self.state.process
    }

    /// Persists the init process's exit status. Call before reaping it, because the status is lost afterwards.
    pub(crate) fn record_exit(&mut self, code: i32, signal: Option<i32>) {
        let status = InitExit { code, signal, at: SystemTime::now() };

        self.state.ended = Some(status);
        if let Err(error) = self.save_exit() {
            log_error(&format!("container {}: {error}\n", self.start.id));
        }

        self.exit = Some(ProcessExit::confirmed(status));
    }

    /// Notes that the init process is gone and was reaped by another process.
    pub(crate) fn mark_lost(&mut self) {
        self.exit.get_or_insert_with(ProcessExit::presumed_killed);
        self.adopted = None;
    }

    /// Moves one chunk of output to the log. Returns its stream and length.
    pub(crate) fn pump(&mut self, index: usize, buffer: &mut [u8]) -> Option<(Stream, usize)> {
        let output = self.outputs.get_mut(index)?;
        let chunk = match self.log.ingest(output, buffer) {
            Ok(chunk) => {
                if std::mem::take(&mut output.stalled) {
                    let lost = std::mem::take(&mut self.log.lost);
                    log_error(&format!("container {}: the log is writable again; {lost} bytes lost\n", self.start.id));
                }
                chunk
            }
            Err(error) => {
                if !std::mem::replace(&mut output.stalled, true) {
                    log_error(&format!("container {}: log: {error}\n", self.start.id));
                }
                // Leave the output in the pipe, unless the writer is about to block.
                if output.is_nearly_full() {
                    let _ = self.log.discard(output, buffer);
                }
                return None;
            }
        };

        output.eof = chunk == ReadOutcome::Eof;
        match chunk {
            ReadOutcome::Bytes(count) => Some((output.stream, count)),
            ReadOutcome::WouldBlock | ReadOutcome::Eof => None,
        }
    }

    /// Whether the last write to the log failed for any output.
    pub(crate) fn has_stalled_output(&self) -> bool {
        self.outputs.iter().any(|output| output.stalled)
    }

    /// Drains the pipes, which may still have writers.
    fn drain(&mut self, buffer: &mut [u8]) {
        for index in 0..self.outputs.len() {
            // A pipe holds 64 KiB. Do not wait for a process that keeps writing.
            for _ in 0..MAX_DRAIN_READS {
                if self.pump(index, buffer).is_none() {
                    break;
                }
            }
        }
    }

    /// Whether the exit is ready to be recorded.
    pub(crate) fn is_finished(&self) -> bool {
        self.exit
            .as_ref()
            .is_some_and(|ended| (ended.confirmed && self.outputs.is_empty()) || Instant::now() >= ended.deadline)
    }

    /// Records the container's exit. If it is spilled, call this again until it is on disk.
    ///
    /// # Errors
    /// The write failed. The caller must retry, because `stop_container` waits for this record.
    pub(crate) fn finish(&mut self, hierarchies: &Hierarchies) -> io::Result<Placement> {
        let first = self.state.exit.is_none();
        if first {
            self.state.exit = self.collect_exit(hierarchies);
        }

        let placement = self.save_exit().inspect_err(|error| {
            if first {
                log_error(&format!("container {}: failed to record its exit, will retry: {error}\n", self.start.id));
            }
        })?;

        if let Err(error) = log::remove_work_files(&self.directory) {
            log_error(&format!("container {}: {error}\n", self.start.id));
        }
        Ok(placement)
    }

    /// The exit code. Valid after [`Container::finish`].
    pub(crate) fn exit_code(&self) -> i32 {
        self.state.exit.as_ref().map_or(0, |exit| exit.code)
    }

    /// Drains the remaining output and builds the exit status.
    fn collect_exit(&mut self, hierarchies: &Hierarchies) -> Option<Exit> {
        let mut buffer = vec![0; log::BUFFER_SIZE];
        self.drain(&mut buffer);

        let ended = self.exit.as_ref()?.status;
        if let Err(error) = self.log.close(&mut buffer) {
            log_error(&format!("container {}: log: {error}\n", self.start.id));
        }

        let oom_killed = ended.code != 0 && cgroup::oom_kills(hierarchies, &self.start.cgroup) > 0;
        Some(Exit {
            code: ended.code,
            signal: ended.signal,
            oom_killed,
            finished_at: ended.at,
            message: self.termination_message(ended.code),
        })
    }

    /// The termination message, or the tail of the log if that fallback is enabled and the container failed without a
    /// message.
    fn termination_message(&self, code: i32) -> String {
        let written = read_message_file(&self.directory).unwrap_or_default();
        let from_log = self.start.message_from_log && written.is_empty() && code != 0;
        if from_log { log::tail_message(&self.start.log) } else { written }
    }

    /// Kills processes that the init process left behind in a shared PID namespace.
    pub(crate) fn kill_remaining(&self, hierarchies: &Hierarchies) {
        if self.start.kill_rest {
            for pid in cgroup::processes(hierarchies, &self.start.cgroup) {
                sys::kill_pid(pid, libc::SIGKILL);
            }
        }
    }

    /// Writes as much pending input as the container accepts.
    pub(crate) fn flush_input(&mut self) {
        let Some(input) = &mut self.input else { return };
        let close = match input.file.write(&input.pending) {
            Ok(count) => {
                input.pending.drain(..count);
                input.pending.is_empty() && input.closing
            }
            Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        };
        if close {
            self.input = None;
        }
    }
}

/// The end of the file, as the kubelet reads it.
fn read_message_file(directory: &Path) -> io::Result<String> {
    let mut file = File::open(directory.join(MESSAGE_FILE))?;
    let start = file.metadata()?.len().saturating_sub(MAX_MESSAGE_BYTES);
    file.seek(SeekFrom::Start(start))?;

    let mut bytes = Vec::new();
    file.take(MAX_MESSAGE_BYTES).read_to_end(&mut bytes)?;

    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Removes an exited container's root mount, libcontainer state and cgroup.
pub(crate) fn remove(pod: &Path, id: &str, group: &str, hierarchies: &Hierarchies) -> io::Result<()> {
    sys::detach(&container_dir(pod, id).join("rootfs"))?;
    let state = pod.join(RUNTIME_STATE).join(id);
    if state.exists() {
        fs::remove_dir_all(state)?;
    }
    cgroup::kill_all(hierarchies, group, Duration::from_secs(2))?;
    cgroup::remove(hierarchies, group)
}

/// Whether two boot IDs certainly differ. An ID is empty if it could not be read, which is no evidence of a reboot.
fn is_other_boot(recorded: &str, current: &str) -> bool {
    !recorded.is_empty() && !current.is_empty() && recorded != current
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn long_termination_message_keeps_its_end() {
        let directory = tempfile::tempdir().unwrap();
        let end = "e".repeat(4096);
        fs::write(directory.path().join(MESSAGE_FILE), format!("beginning {end}")).unwrap();

        assert_eq!(read_message_file(directory.path()).unwrap(), end);
    }

    fn write_start_file(pod: &Path) {
        let start = json!({
            "id": "one", "cgroup": "/none", "layers": [], "layers_root": "/none", "log": pod.join("log"),
            "privileges": {"seccomp": true}, "uid": 0, "gid": 0, "cwd": "/", "tty": false, "stdin": false,
            "stdin_once": false, "kill_rest": false,
        });
        record::write(&container_dir(pod, "one").join(START_FILE), &start).unwrap();
    }

    /// The state of a started container with this init process. If no process has the PID, the container is dead.
    fn started(pid: i32) -> ContainerState {
        let process = Some(ProcessId { pid, start_time: sys::start_time(pid).unwrap_or_default() });
        let started_at = Some(SystemTime::now());
        ContainerState { boot_id: record::boot_id(), process, started_at, ended: None, exit: None }
    }

    /// A pod directory with the container `one` in this state.
    fn pod_with(state: &ContainerState) -> tempfile::TempDir {
        let pod = tempfile::tempdir().unwrap();
        let directory = container_dir(pod.path(), "one");
        fs::create_dir_all(&directory).unwrap();
        record::write(&directory.join(STATE_FILE), state).unwrap();
        write_start_file(pod.path());
        pod
    }

    #[test]
    fn adopt_does_not_take_failed_pidfd_open_for_an_exit() {
        // pidfd_open rejects the ID of any thread but the first, although the thread is alive and listed in /proc.
        let thread = std::thread::spawn(|| {
            let pod = pod_with(&started(nix::unistd::gettid().as_raw()));
            Container::adopt(pod.path(), "one").is_err()
        });
        assert!(thread.join().unwrap());
    }

    #[test]
    fn adopt_does_not_take_unknown_boot_id_for_a_reboot() {
        let pod = pod_with(&ContainerState { boot_id: String::new(), ..started(std::process::id() as i32) });
        let container = Container::adopt(pod.path(), "one").unwrap().unwrap();
        assert!(container.adopted.is_some() && container.exit.is_none());
        assert!(!is_other_boot("recorded", ""));
    }

    #[test]
    fn adopt_notes_exit_of_dead_process_whose_log_cannot_be_resumed() {
        let pod = pod_with(&started(i32::MAX));
        let journal = container_dir(pod.path(), "one").join("log.step");
        std::os::unix::fs::symlink(&journal, &journal).unwrap();
        assert!(Container::adopt(pod.path(), "one").unwrap().unwrap().exit.is_some());
    }

    #[test]
    fn adopt_keeps_known_exit_code_without_start_file() {
        let pod = pod_with(&ContainerState {
            ended: Some(InitExit { code: 0, signal: None, at: SystemTime::now() }),
            ..started(i32::MAX)
        });
        let directory = container_dir(pod.path(), "one");
        fs::remove_file(directory.join(START_FILE)).unwrap();
        assert!(Container::adopt(pod.path(), "one").unwrap().is_none());
        let recorded: ContainerState = record::read(&directory.join(STATE_FILE)).unwrap().unwrap();
        assert_eq!(recorded.exit.unwrap().code, 0);
    }

    #[test]
    fn adopt_records_exit_when_power_cut_lost_start_file() {
        let pod = tempfile::tempdir().unwrap();
        let directory = container_dir(pod.path(), "one");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(START_FILE), "").unwrap();

        let mut state =
            ContainerState { boot_id: record::boot_id(), process: None, started_at: None, ended: None, exit: None };
        record::write(&directory.join(STATE_FILE), &state).unwrap();
        assert!(Container::adopt(pod.path(), "one").is_err(), "the container may still be running");

        state.boot_id = "another".to_owned();
        record::write(&directory.join(STATE_FILE), &state).unwrap();
        assert!(Container::adopt(pod.path(), "one").unwrap().is_none());
        let recorded: ContainerState = record::read(&directory.join(STATE_FILE)).unwrap().unwrap();
        assert_eq!(recorded.exit.unwrap().code, 137);
    }

    #[test]
    fn adopt_records_exit_of_dead_process_without_start_file_in_same_boot() {
        let pod = tempfile::tempdir().unwrap();
        let directory = container_dir(pod.path(), "one");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(START_FILE), "").unwrap();

        let pid = std::process::id() as i32;
        let start_time = sys::start_time(pid).unwrap();
        let process = Some(ProcessId { pid, start_time });
        let mut state =
            ContainerState { boot_id: record::boot_id(), process, started_at: None, ended: None, exit: None };
        record::write(&directory.join(STATE_FILE), &state).unwrap();
        assert!(Container::adopt(pod.path(), "one").is_err(), "the process is still running");

        state.process = Some(ProcessId { pid, start_time: start_time + 1 });
        record::write(&directory.join(STATE_FILE), &state).unwrap();
        assert!(Container::adopt(pod.path(), "one").unwrap().is_none());
        let recorded: ContainerState = record::read(&directory.join(STATE_FILE)).unwrap().unwrap();
        assert_eq!(recorded.exit.unwrap().code, 137);
    }

    #[test]
    fn finish_can_be_retried_after_write_failure() {
        let pod = tempfile::tempdir().unwrap();
        let directory = container_dir(pod.path(), "one");
        fs::create_dir_all(&directory).unwrap();
        write_start_file(pod.path());
        let state =
            ContainerState { boot_id: record::boot_id(), process: None, started_at: None, ended: None, exit: None };
        record::write(&directory.join(STATE_FILE), &state).unwrap();
        let mut container = Container::adopt(pod.path(), "one").unwrap().unwrap();
        container.record_exit(3, None);

        let hierarchies = Hierarchies::detect().unwrap();
        let moved = pod.path().join("away");
        fs::rename(&directory, &moved).unwrap();
        assert!(container.finish(&hierarchies).is_err());
        fs::rename(&moved, &directory).unwrap();
        container.finish(&hierarchies).unwrap();
        let recorded: ContainerState = record::read(&directory.join(STATE_FILE)).unwrap().unwrap();
        assert_eq!((recorded.exit.unwrap().code, container.exit_code()), (3, 3));
    }
}
