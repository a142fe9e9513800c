//! Builds the supervisor's poll set and waits for events.

use super::{Server, TICK_INTERVAL, Token};
use crate::supervisor::connection::Role;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io;
use std::os::fd::{AsFd, AsRawFd};

impl Server {
    /// Blocks until there are events, and returns their tokens.
    pub(super) fn wait(&self) -> io::Result<Vec<Token>> {
        let mut tokens = vec![Token::Signals, Token::Listener];
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.listener.as_fd(), PollFlags::POLLIN),
        ];
        if let Some(fence) = &self.fence {
            fds.push(PollFd::new(fence.as_fd(), PollFlags::POLLIN));
            // Tokens are handled in reverse order, so this one comes after all connections and streams.
            tokens.push(Token::LeaseTimer);
        }

        let mut backpressured = Vec::new();
        let mut stalled = Vec::new();
        let mut needs_tick = self.shutdown_since.is_some() || !self.adoptions.is_empty();
        for (id, connection) in &self.connections {
            if let Role::Attached(attachment) = &connection.role {
                needs_tick |= attachment.has_pending();
                if attachment.is_full() {
                    backpressured.push(attachment.container.as_str());
                }

                let container = self.containers.get(&attachment.container);
                let wants_input = container
                    .and_then(|container| container.input.as_ref())
                    .is_none_or(|input| input.pending.is_empty());
                if let Some(stdin) = attachment.stdin.as_ref().filter(|_| wants_input) {
                    fds.push(PollFd::new(stdin.as_fd(), PollFlags::POLLIN));
                    tokens.push(Token::ClientInput(*id));
                }

                for sink in attachment.sinks.iter().flatten().filter(|sink| !sink.pending.is_empty()) {
                    fds.push(PollFd::new(sink.file.as_fd(), PollFlags::POLLOUT));
                    tokens.push(Token::Sink(*id));
                }
            }

            // Tokens are handled in reverse order, so a resize request is applied before the client's input.
            fds.push(PollFd::new(connection.stream.as_fd(), PollFlags::POLLIN));
            tokens.push(Token::Connection(*id));
        }

        for (id, container) in &self.containers {
            needs_tick |= container.exit.is_some();
            if !backpressured.contains(&id.as_str()) {
                for (index, output) in container.outputs.iter().enumerate().rev() {
                    if output.stalled {
                        stalled.push(Token::Output(id.clone(), index));
                        needs_tick = true;
                        continue;
                    }
                    fds.push(PollFd::new(output.as_fd(), PollFlags::POLLIN));
                    tokens.push(Token::Output(id.clone(), index));
                }
            }

            if let Some(input) = container.input.as_ref().filter(|input| !input.pending.is_empty()) {
                fds.push(PollFd::new(input.file.as_fd(), PollFlags::POLLOUT));
                tokens.push(Token::Input(id.clone()));
            }
            if let Some(process) = &container.adopted {
                fds.push(PollFd::new(process.as_fd(), PollFlags::POLLIN));
                tokens.push(Token::Adopted(id.clone()));
            }
        }

        for file in self.abandoned.files() {
            fds.push(PollFd::new(file.as_fd(), PollFlags::POLLIN));
            tokens.push(Token::Abandoned(file.as_raw_fd()));
        }

        let timeout = if needs_tick {
            PollTimeout::try_from(TICK_INTERVAL).unwrap_or(PollTimeout::ZERO)
        } else {
            PollTimeout::NONE
        };
        match poll(&mut fds, timeout) {
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }

        let ready: Vec<bool> = fds.iter().map(|fd| fd.revents().is_some_and(|events| !events.is_empty())).collect();
        let ready = tokens.into_iter().zip(ready).filter_map(|(token, ready)| ready.then_some(token)).rev();
        Ok(ready.chain(stalled).collect())
    }
}
