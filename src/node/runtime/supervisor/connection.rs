//! A connection from the agent.

use crate::supervisor::attach::Attachment;
use crate::supervisor::protocol::Reply;
use crate::supervisor::wire::{self, FrameReader};
use std::fmt::Display;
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

    /// Ends an attachment. `reply` is sent once the client's pipes hold all its output.
    pub(crate) fn detach(&mut self, reply: &Reply) {
        let Role::Attached(attachment) = std::mem::replace(&mut self.role, Role::Requests) else { return };

        match attachment.finish() {
            Ok(()) => self.reply(reply, &[]),
            Err(error) => self.reply(&attach_failure(&error), &[]),
        }
        self.closed = true;
    }

    /// Sends a reply. Closes the connection if the client is not keeping up.
    pub(crate) fn reply(&mut self, reply: &Reply, fds: &[RawFd]) {
        if wire::send(&self.stream.as_raw_fd(), reply, fds).is_err() {
            self.closed = true;
        }
    }
}

/// Tells an attached client that it has missed output.
pub(crate) fn attach_failure(reason: &dyn Display) -> Reply {
    Reply::Failed { message: format!("the output is incomplete: {reason}"), code: 128 }
}
