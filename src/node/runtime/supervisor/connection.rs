//! A connection from the agent.

use crate::supervisor::attach::Attachment;
use crate::supervisor::protocol::Reply;
use crate::supervisor::wire::{self, FrameReader};
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;

#[derive(Debug)]
pub(crate) enum Role {
    /// Plain request and reply.
    Requests,
    /// Receives change notifications.
    Subscriber,
    /// Waits for an exec command to exit.
    Exec {
        /// The command's PID; a child that has not been reaped yet.
        pid: i32,
        /// The command's outputs if it outlives the connection. If `None`, it is killed when the connection closes.
        outputs: Option<Vec<File>>,
    },
    /// Attached to a container.
    Attached(Attachment),
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub stream: UnixStream,
    /// Received bytes and descriptors.
    pub inbox: FrameReader,
    pub role: Role,
    /// Marked for removal.
    pub closed: bool,
}

impl Connection {
    pub(crate) fn new(stream: UnixStream) -> Self {
        Self { stream, inbox: FrameReader::default(), role: Role::Requests, closed: false }
    }

    /// Sends a reply. Closes the connection if the client is not keeping up.
    pub(crate) fn reply(&mut self, reply: &Reply, fds: &[RawFd]) {
        if wire::send(&self.stream.as_raw_fd(), reply, fds).is_err() {
            self.closed = true;
        }
    }
}
