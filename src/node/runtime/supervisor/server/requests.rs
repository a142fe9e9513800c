//! Handlers for the agent's requests.

use super::Server;
use super::adoption::ReportedExit;
use crate::supervisor::attach::Attachment;
use crate::supervisor::connection::{Connection, Role};
use crate::supervisor::container::{self, Container};
use crate::supervisor::executor::StartFailure;
use crate::supervisor::fence::Fence;
use crate::supervisor::protocol::{FencingConfig, Reply, Request, StartContainer, StartExec};
use crate::supervisor::stage::Stage;
use crate::supervisor::{abandoned, create, exec, log_error};
use raftsman_sys as sys;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::SystemTime;

impl Server {
    pub(super) fn handle_request(&mut self, id: u64, request: Request) {
        let reply = match request {
            Request::Ping => Ok(Reply::Done),
            Request::Start(start) => self.start(*start),
            Request::Signal { id: container, signal } => self.signal(&container, signal),
            Request::Remove { id: container, cgroup } => self.remove(&container, &cgroup),
            Request::Exec(request) => return self.exec(id, &request),
            Request::Attach { id: container, streams } => self.attach(id, container, streams),
            Request::Resize { width, height } => {
                self.resize(id, width, height);
                return;
            }
            Request::Subscribe => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.role = Role::Subscriber;
                    self.held_socket = connection.inbox.take_fd();
                }
                Ok(Reply::Done)
            }
            Request::HeldSocket => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.reply(&Reply::Done, self.held_socket.as_ref().map(OwnedFd::as_raw_fd).as_slice());
                }
                return;
            }
            Request::Reaped { process, code, signal } => {
                let adopted = self.containers.values_mut().find(|candidate| candidate.process() == Some(process));
                if let Some(container) = adopted {
                    container.kill_remaining(&self.hierarchies);
                    container.adopted = None;
                    match self.shutdown_since {
                        None => container.record_exit(code, signal),
                        // During host shutdown it counts as killed, as in `reap`.
                        Some(_) => container.mark_lost(),
                    }
                } else if self.shutdown_since.is_none() {
                    self.adoptions.keep_exit(ReportedExit { process, code, signal, at: SystemTime::now() });
                }

                Ok(Reply::Done)
            }
            Request::Admit { epoch } => self.update_fence(|fence| fence.admit(epoch)),
            Request::StartFencing { epoch, config } => self.start_fencing(epoch, &config),
            Request::FenceVolume { epoch, volume } => self.update_fence(|fence| fence.fence_volume(epoch, volume)),
            Request::UnfenceVolume { mount_point } => self.update_fence(|fence| fence.unfence_volume(&mount_point)),
            Request::Shutdown => {
                // Nothing would enforce the lease afterwards. The agent kills this process once it has the reply.
                self.fence.iter_mut().for_each(Fence::shut_down_volumes);
                self.exiting = true;
                Ok(Reply::Done)
            }
        };

        let reply = reply.unwrap_or_else(|failure| Reply::Failed { message: failure.message, code: failure.code });
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.reply(&reply, &[]);
        }
    }

    fn start(&mut self, start: StartContainer) -> Result<Reply, StartFailure> {
        if let Some(process) = self.containers.get(&start.id).and_then(Container::process) {
            return Ok(Reply::Started { pid: process.pid });
        }

        // Also start nothing during host shutdown. Reply `Frozen`, because a failure would be recorded as the
        // container's own.
        let volumes_shut_down = self.fence.as_ref().is_some_and(Fence::volumes_shut_down);
        if self.shutdown_since.is_some() || volumes_shut_down || !self.admits() {
            return Ok(Reply::Frozen);
        }

        let id = start.id.clone();
        let group = start.cgroup.clone();
        let directory = container::container_dir(&self.directory, &id);

        self.set_busy(true);
        let stage = self.users.as_ref().map(|users| Stage::enter(&directory, &start, users)).transpose();
        let created = stage.map(|_stage| create::create(&self.directory, &self.host, self.users.as_ref(), start));
        self.set_busy(false);

        let created = match created {
            Ok(created) => created,
            Err(error) => return Ok(Reply::Unfit { message: error.to_string() }),
        };
        match created {
            Ok(container) => {
                let pid = container.process().map_or(0, |process| process.pid);
                self.containers.insert(id, container);
                self.notify_subscribers();
                // The container may already have exited.
                self.reap();
                Ok(Reply::Started { pid })
            }
            Err(failure) => {
                self.reap();
                if let Err(error) = container::remove(&self.directory, &id, &group, &self.hierarchies) {
                    log_error(&format!("container {id}: clean up: {error}\n"));
                }
                Err(failure)
            }
        }
    }

    /// Whether the pod is unfenced or currently admitted.
    pub(super) fn admits(&self) -> bool {
        self.fence.as_ref().is_none_or(Fence::admits)
    }

    fn set_busy(&self, busy: bool) {
        self.fence.iter().for_each(|fence| fence.set_busy(busy));
    }

    fn start_fencing(&mut self, epoch: u32, config: &FencingConfig) -> Result<Reply, StartFailure> {
        if self.fence.is_none() {
            self.fence = Some(Fence::open_running(&self.directory, &self.hierarchies, config, epoch)?);
            self.respawn_guard();
        }

        Ok(Reply::Done)
    }

    /// Applies a change that succeeds only while the lease admits the pod.
    fn update_fence(&mut self, change: impl FnOnce(&mut Fence) -> io::Result<bool>) -> Result<Reply, StartFailure> {
        let Some(fence) = &mut self.fence else {
            return Err(StartFailure { code: 128, message: "the pod is not fenced".to_owned() });
        };
        let admitted = change(fence);
        self.respawn_guard();
        self.notify_subscribers();
        Ok(if admitted? { Reply::Done } else { Reply::Frozen })
    }

    fn running(&self, id: &str) -> Result<&Container, StartFailure> {
        let running_container = self.containers.get(id).filter(|container| container.exit.is_none());
        running_container.ok_or_else(|| StartFailure { code: 128, message: format!("container {id} is not running") })
    }

    fn signal(&self, id: &str, signal: i32) -> Result<Reply, StartFailure> {
        let container = self.running(id)?;
        match (&container.adopted, container.process()) {
            (Some(process), _) => process.kill(signal),
            // An unreaped child, so its PID cannot have been reused.
            (None, Some(process)) => sys::kill_pid(process.pid, signal),
            (None, None) => {}
        }
        Ok(Reply::Done)
    }

    fn remove(&mut self, id: &str, group: &str) -> Result<Reply, StartFailure> {
        if self.spilled.remove(id) {
            self.containers.remove(id);
        }
        if self.containers.contains_key(id) {
            return Err(StartFailure { code: 128, message: format!("container {id} is running") });
        }
        container::remove(&self.directory, id, group, &self.hierarchies)?;
        Ok(Reply::Done)
    }

    fn take_streams(&mut self, id: u64, streams: [bool; 3]) -> [Option<OwnedFd>; 3] {
        let inbox = self.connections.get_mut(&id).map(|connection| &mut connection.inbox);
        match inbox {
            Some(inbox) => streams.map(|requested| requested.then(|| inbox.take_fd()).flatten()),
            None => [None, None, None],
        }
    }

    fn exec(&mut self, id: u64, request: &StartExec) {
        let streams = self.take_streams(id, request.streams);
        if !self.admits() {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.reply(&Reply::Frozen, &[]);
            }
            return;
        }

        let pipes = streams[1..].iter().flatten().filter(|_| request.outlives_agent);
        let mut outputs: Vec<File> = pipes.filter_map(|pipe| abandoned::read_end(pipe).ok()).collect();

        self.set_busy(true);
        let started = self
            .running(&request.id)
            .and_then(|container| exec::exec(&self.directory, container, self.users.as_ref(), request, streams));
        self.set_busy(false);

        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        match started {
            Ok(started) => {
                let fds: Vec<_> = started.terminal.iter().map(AsRawFd::as_raw_fd).collect();
                connection.reply(&Reply::Started { pid: started.pid }, &fds);
                outputs.extend(started.terminal.map(File::from));
                connection.role = Role::Exec { pid: started.pid, outputs: request.outlives_agent.then_some(outputs) };
            }
            Err(failure) => {
                connection.reply(&Reply::Failed { message: failure.message, code: failure.code }, &[]);
            }
        }

        self.reap();
    }

    fn attach(&mut self, id: u64, container: String, streams: [bool; 3]) -> Result<Reply, StartFailure> {
        let fds = self.take_streams(id, streams);
        self.running(&container)?;
        let attachment = Attachment::new(container, fds)?;
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.role = Role::Attached(attachment);
        }
        Ok(Reply::Done)
    }

    fn resize(&mut self, id: u64, width: u16, height: u16) {
        let Some(Connection { role: Role::Attached(attachment), .. }) = self.connections.get(&id) else {
            return;
        };
        let terminal = self.containers.get(&attachment.container).and_then(|container| container.terminal.as_ref());
        if let Some(terminal) = terminal {
            let _ = sys::set_terminal_size(terminal, width, height);
        }
    }
}
