//! Exec and attach.

use crate::images::io_error;
use crate::interface::{AttachIo, ExecRequest, RuntimeError, TerminalSize};
use crate::pods::client::Client;
use crate::pods::io::{FdStream, copy_in, copy_out, pipe};
use crate::pods::local::Inner;
use crate::pods::status::{self, ContainerRecord, StoredContainer};
use crate::pods::users::User;
use crate::pods::{id_ranges, oci, spec_files};
use crate::supervisor::protocol::{Reply, Request, StartExec};
use bytes::Bytes;
use libcontainer::oci_spec::runtime::Process;
use parking_lot::Mutex;
use raftsman_sys as sys;
use raftsman_util::task::SpawnBoxed;
use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

/// Ctrl-D, which signals EOF on a terminal.
const END_OF_TRANSMISSION: &[u8] = b"\x04";

const MAX_STDIN_SESSIONS: usize = 32;

/// Limits the attach sessions with stdin of each container. Such a session outlives its client in order to deliver its
/// input, so they would pile up at a container that does not read.
#[derive(Default)]
pub(crate) struct StdinSlots(Mutex<HashMap<String, Arc<Semaphore>>>);

impl StdinSlots {
    fn take(&self, uid: &str, container_id: &str, context: &str) -> Result<OwnedSemaphorePermit, RuntimeError> {
        let mut containers = self.0.lock();
        containers.retain(|_, slots| Arc::strong_count(slots) > 1);

        let key = format!("{uid}/{container_id}");
        let slots = containers.entry(key).or_insert_with(|| Arc::new(Semaphore::new(MAX_STDIN_SESSIONS)));

        Arc::clone(slots).try_acquire_owned().map_err(|_| {
            RuntimeError::Transient(format!(
                "{context}: it already has {MAX_STDIN_SESSIONS} sessions with stdin, which can outlast their clients; \
                 attach without stdin, or wait until the container reads its input or restarts"
            ))
        })
    }
}

/// The tasks that copy a process's output.
struct OutputTasks {
    tasks: JoinSet<()>,
    running: watch::Sender<()>,
}

impl OutputTasks {
    fn new() -> Self {
        Self { tasks: JoinSet::new(), running: watch::Sender::new(()) }
    }

    fn copy(&mut self, stream: Arc<FdStream>, sender: Option<mpsc::Sender<Bytes>>) {
        let running = self.running.subscribe();
        self.tasks.spawn_boxed(async move { copy_out(&stream, sender, running).await });
    }

    /// Waits until the output of a process that has exited is delivered.
    async fn finish(mut self) {
        drop(self.running);
        while self.tasks.join_next().await.is_some() {}
    }
}

/// The agent's ends of a process's stdio pipes, and the descriptors to send to the supervisor.
#[derive(Default)]
struct StdioPipes {
    child_fds: Vec<OwnedFd>,
    requested: [bool; 3],
    stdin: Option<(mpsc::Receiver<Bytes>, FdStream)>,
    outputs: Vec<(FdStream, mpsc::Sender<Bytes>)>,
}

impl StdioPipes {
    fn new(stdin: Option<mpsc::Receiver<Bytes>>, outputs: [Option<mpsc::Sender<Bytes>>; 2]) -> io::Result<Self> {
        let mut pipes = Self::default();
        if let Some(receiver) = stdin {
            let (read, write) = pipe()?;
            pipes.child_fds.push(read);
            pipes.requested[0] = true;
            pipes.stdin = Some((receiver, FdStream::new(write)?));
        }

        for (index, sender) in outputs.into_iter().enumerate() {
            let Some(sender) = sender else { continue };
            let (read, write) = pipe()?;
            pipes.child_fds.push(write);
            pipes.requested[index + 1] = true;
            pipes.outputs.push((FdStream::new(read)?, sender));
        }

        Ok(pipes)
    }

    fn raw_fds(&self) -> Vec<RawFd> {
        self.child_fds.iter().map(AsRawFd::as_raw_fd).collect()
    }

    /// Starts the copy tasks. Input tasks end with the client, output tasks with the process.
    fn copy(self, input: &mut JoinSet<()>, output: &mut OutputTasks) {
        // Close our copies of the child's ends, or EOF would never arrive.
        drop(self.child_fds);
        if let Some((receiver, stream)) = self.stdin {
            input.spawn_boxed(async move { copy_in(receiver, &stream).await });
        }
        for (stream, sender) in self.outputs {
            output.copy(Arc::new(stream), Some(sender));
        }
    }
}

fn running_container(inner: &Inner, uid: &str, name: &str) -> Result<StoredContainer, RuntimeError> {
    let paths = inner.config.pod(uid);
    status::read_record(&paths, uid)?;
    let newest = status::newest(&paths, name)?
        .ok_or_else(|| RuntimeError::NotFound(format!("container \"{name}\" of pod {uid}")))?;
    if newest.is_running() {
        return Ok(newest);
    }
    Err(RuntimeError::Invalid(format!("container \"{name}\" of pod {uid} is not running")))
}

/// Runs a command and returns its exit code. Dropping the future kills it, unless the request sets `outlives_agent`.
pub(crate) async fn exec(
    inner: &Arc<Inner>,
    uid: &str,
    request: ExecRequest,
    io: AttachIo,
) -> Result<i32, RuntimeError> {
    let running = running_container(inner, uid, &request.container)?;
    let record = &running.record;
    let context = format!("exec in container \"{}\" of pod {uid}", request.container);
    if request.command.is_empty() {
        return Err(RuntimeError::Invalid(format!("{context}: no command specified")));
    }

    let process = exec_process(inner, uid, record, &request, &context)?;

    let AttachIo { stdin, stdout, stderr, resize } = io;
    let (pipes, stdin, stdout) = match request.tty {
        true => (StdioPipes::default(), stdin, stdout),
        false => (StdioPipes::new(stdin, [stdout, stderr]).map_err(io_error(&context))?, None, None),
    };

    let mut client = Client::connect(&inner.config.pod(uid).directory).map_err(io_error(&context))?;
    let start = StartExec {
        id: record.id.clone(),
        process: Box::new(process),
        privileges: record.privileges.clone(),
        cwd: record.cwd.clone(),
        streams: pipes.requested,
        outlives_agent: request.outlives_agent,
    };
    client
        .call(&Request::Exec(Box::new(start)), &pipes.raw_fds())
        .await
        .map_err(|error| error.into_runtime_error(&context))?;

    let mut input = JoinSet::new();
    let mut output = OutputTasks::new();
    pipes.copy(&mut input, &mut output);

    if request.tty {
        let master = client
            .take_fd()
            .ok_or_else(|| RuntimeError::Transient(format!("{context}: the supervisor sent no terminal")))?;
        let terminal = Arc::new(FdStream::new(master).map_err(io_error(&context))?);
        let mut resize = resize;
        // Apply the initial size before any input.
        if let Some(size) = resize.as_mut().and_then(|sizes| sizes.try_recv().ok()) {
            let _ = sys::set_terminal_size(terminal.file(), size.width, size.height);
        }

        output.copy(terminal.clone(), stdout);
        if let Some(receiver) = stdin {
            let writer = terminal.clone();
            input.spawn_boxed(async move {
                copy_in(receiver, &writer).await;
                // Once only: a second one would make a shell run a half-typed line.
                let _ = writer.write(END_OF_TRANSMISSION).await;
            });
        }
        if let Some(sizes) = resize {
            input.spawn_boxed(resize_terminal(sizes, terminal));
        }
    }

    let code = exit_code(&mut client, &context).await?;
    output.finish().await;
    Ok(code)
}

/// The OCI process of a command, which has its container's user, environment and confinement.
fn exec_process(
    inner: &Inner,
    uid: &str,
    record: &ContainerRecord,
    request: &ExecRequest,
    context: &str,
) -> Result<Process, RuntimeError> {
    let mut user = User::from(&record.user);
    if let Some(first) = status::read_record(&inner.config.pod(uid), uid)?.first_id {
        // The process sets its IDs before it enters the user namespace, so it needs host IDs.
        user = id_ranges::to_host_user(&user, first)?;
    }

    let no_new_privileges = record.spec.security.no_new_privileges && !record.spec.security.privileged;
    let mut env = spec_files::environment(&inner.config.pod(uid), record).map_err(io_error(context))?;
    if request.tty && !env.iter().any(|variable| variable.starts_with("TERM=")) {
        env.push("TERM=xterm".to_owned());
    }

    let process =
        oci::process(&user, &request.command, &env, request.tty, no_new_privileges, record.app_armor.as_deref());
    serde_json::from_value(process).map_err(io::Error::from).map_err(io_error(context))
}

async fn resize_terminal(mut sizes: mpsc::Receiver<TerminalSize>, terminal: Arc<FdStream>) {
    while let Some(size) = sizes.recv().await {
        let _ = sys::set_terminal_size(terminal.file(), size.width, size.height);
    }
}

async fn exit_code(client: &mut Client, context: &str) -> Result<i32, RuntimeError> {
    loop {
        match client.receive().await {
            Ok(Some(Reply::Exited { code })) => return Ok(code),
            Ok(Some(_)) => {}
            Ok(None) => {
                return Err(RuntimeError::Transient(format!("{context}: the supervisor exited")));
            }
            Err(error) => return Err(io_error(context)(error)),
        }
    }
}

/// Attaches to a container's standard streams until it exits or the client disconnects.
pub(crate) async fn attach(inner: &Arc<Inner>, uid: &str, name: &str, io: AttachIo) -> Result<(), RuntimeError> {
    let running = running_container(inner, uid, name)?;
    let context = format!("attach to container \"{name}\" of pod {uid}");

    let AttachIo { stdin, stdout, stderr, mut resize } = io;
    let stdin = stdin.filter(|_| running.record.spec.stdin || running.record.spec.tty);
    let _slot = if stdin.is_some() { Some(inner.stdin_slots.take(uid, &running.record.id, &context)?) } else { None };
    let stderr = stderr.filter(|_| !running.record.spec.tty);
    // With piped input, the supervisor ends the session at EOF. Returning earlier would lose input that it has not read
    // yet.
    let piped_input = stdin.is_some() && !running.record.spec.tty;
    let is_release_0_2 = status::processes(&inner.config.pod(uid))?.is_some_and(|processes| processes.revision == 0);
    // Such a supervisor ends that session without a reply.
    let may_close_silently = is_release_0_2 && piped_input && !running.record.spec.stdin_once;
    let listeners: Vec<mpsc::Sender<Bytes>> = [&stdout, &stderr].into_iter().flatten().cloned().collect();
    let pipes = StdioPipes::new(stdin, [stdout, stderr]).map_err(io_error(&context))?;

    let mut client = Client::connect(&inner.config.pod(uid).directory).map_err(io_error(&context))?;
    let request = Request::Attach { id: running.record.id.clone(), streams: pipes.requested };
    client.call(&request, &pipes.raw_fds()).await.map_err(|error| error.into_runtime_error(&context))?;

    if let Some(size) = resize.as_mut().and_then(|sizes| sizes.try_recv().ok()) {
        let first = Request::Resize { width: size.width, height: size.height };
        client.send(&first, &[]).await.map_err(io_error(&context))?;
    }

    let mut input = JoinSet::new();
    let mut output = OutputTasks::new();
    pipes.copy(&mut input, &mut output);

    let disconnected = async {
        for listener in &listeners {
            listener.closed().await;
        }
        while input.join_next().await.is_some() {}
    };
    tokio::pin!(disconnected);

    let result = loop {
        let size = async {
            match &mut resize {
                Some(sizes) => sizes.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reply = client.receive() => match reply {
                Ok(Some(Reply::Exited { .. } | Reply::Done)) => break Ok(()),
                Ok(Some(Reply::Failed { message, .. })) => break Err(RuntimeError::Transient(format!("{context}: {message}"))),
                Ok(Some(_)) => {}
                Ok(None) if may_close_silently => break Ok(()),
                Ok(None) => break Err(RuntimeError::Transient(format!("{context}: the supervisor exited"))),
                Err(error) => break Err(io_error(&context)(error)),
            },
            () = &mut disconnected, if !piped_input => return Ok(()),
            size = size => match size {
                Some(size) => {
                    let resized = Request::Resize { width: size.width, height: size.height };
                    // If the supervisor has ended the session, its reply says why.
                    let _ = client.send(&resized, &[]).await;
                }
                None => resize = None,
            },
        }
    };

    output.finish().await;
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_refuses_sessions_with_stdin_above_its_limit() {
        let slots = StdinSlots::default();
        let take = |uid: &str| slots.take(uid, "main", "attach");
        let mut sessions: Vec<_> = (0..MAX_STDIN_SESSIONS).map(|_| take("a").unwrap()).collect();

        let error = take("a").unwrap_err().to_string();
        assert!(error.starts_with("attach: it already has 32 sessions with stdin"), "{error}");
        assert!(take("b").is_ok(), "other containers are not affected");

        drop(sessions.pop());
        assert!(take("a").is_ok());

        drop(sessions);
        assert!(take("b").is_ok());
        assert_eq!(slots.0.lock().len(), 1, "a container without sessions is forgotten");
    }
}
