//! Builds the supervisor's poll set and waits for events.

use super::{Server, TICK_INTERVAL, Token};
use crate::supervisor::attach::Attachment;
use crate::supervisor::connection::Role;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io;
use std::os::fd::{AsFd, AsRawFd};

/// The event sources of one pass of the loop.
///
/// Their events are handled in reverse order of registration: a source that is added later is served earlier.
#[derive(Default)]
struct PollSet<'fd> {
    fds: Vec<PollFd<'fd>>,
    /// The token of each descriptor in `fds`.
    tokens: Vec<Token>,
    /// Sources that are retried after every wait, without being polled.
    retries: Vec<Token>,
}

impl<'fd> PollSet<'fd> {
    fn when_readable(&mut self, source: &'fd impl AsFd, token: Token) {
        self.fds.push(PollFd::new(source.as_fd(), PollFlags::POLLIN));
        self.tokens.push(token);
    }

    fn when_writable(&mut self, source: &'fd impl AsFd, token: Token) {
        self.fds.push(PollFd::new(source.as_fd(), PollFlags::POLLOUT));
        self.tokens.push(token);
    }

    /// Returns the tokens of the ready sources in the order of handling, and then the retries.
    fn wait(mut self, timeout: PollTimeout) -> io::Result<Vec<Token>> {
        match poll(&mut self.fds, timeout) {
            Ok(_) => {}
            Err(Errno::EINTR) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }

        let sources = self.fds.iter().zip(self.tokens);
        let ready = sources.filter(|(fd, _)| fd.any() == Some(true)).map(|(_, token)| token);

        Ok(ready.rev().chain(self.retries).collect())
    }
}

impl Server {
    /// Blocks until there are events or a deadline needs checking, and returns the tokens in the order of handling.
    pub(super) fn wait(&self) -> io::Result<Vec<Token>> {
        let mut sources = PollSet::default();

        sources.when_readable(&self.signals, Token::Signals);
        sources.when_readable(&self.listener, Token::Listener);

        // Added before all connections and streams, so that it is handled after them.
        if let Some(fence) = &self.fence {
            sources.when_readable(fence, Token::LeaseTimer);
        }

        self.add_connections(&mut sources);
        self.add_containers(&mut sources);
        for file in self.abandoned.files() {
            sources.when_readable(file, Token::Abandoned(file.as_raw_fd()));
        }

        sources.wait(self.poll_timeout())
    }

    fn add_connections<'fd>(&'fd self, sources: &mut PollSet<'fd>) {
        for (&id, connection) in &self.connections {
            if let Role::Attached(attachment) = &connection.role {
                if let Some(stdin) = &attachment.stdin
                    && !self.has_pending_input(&attachment.container)
                {
                    sources.when_readable(stdin, Token::ClientInput(id));
                }

                for sink in attachment.sinks.iter().flatten().filter(|sink| !sink.pending.is_empty()) {
                    sources.when_writable(&sink.file, Token::Sink(id));
                }
            }

            // Added after the client's input, so that a resize request is applied before it.
            sources.when_readable(&connection.stream, Token::Connection(id));
        }
    }

    fn add_containers<'fd>(&'fd self, sources: &mut PollSet<'fd>) {
        for (id, container) in &self.containers {
            if !self.has_slow_client(id) {
                // Added in reverse, so that stdout is read before stderr.
                for (index, output) in container.outputs.iter().enumerate().rev() {
                    let token = Token::Output(id.clone(), index);

                    // Output that the log cannot take stays in the pipe, so polling it would never block.
                    if output.stalled {
                        sources.retries.push(token);
                    } else {
                        sources.when_readable(output, token);
                    }
                }
            }

            if let Some(input) = container.input.as_ref().filter(|input| !input.pending.is_empty()) {
                sources.when_writable(&input.file, Token::Input(id.clone()));
            }

            if let Some(process) = &container.adopted {
                sources.when_readable(process, Token::Adopted(id.clone()));
            }
        }
    }

    /// Whether a container has yet to take earlier input. No more is read from its clients until it has.
    fn has_pending_input(&self, container: &str) -> bool {
        let input = self.containers.get(container).and_then(|container| container.input.as_ref());

        input.is_some_and(|input| !input.pending.is_empty())
    }

    /// Whether an attached client is far behind a container's output. No more is read until it catches up or disconnects.
    fn has_slow_client(&self, container: &str) -> bool {
        self.all_attachments().any(|attachment| attachment.container == container && attachment.is_full())
    }

    /// A tick while there is a deadline or a retry, for which no descriptor becomes ready.
    fn poll_timeout(&self) -> PollTimeout {
        let needs_tick = self.shutdown_since.is_some()
            || !self.adoptions.is_empty()
            || self.fence.as_ref().is_some_and(|fence| fence.is_spilled())
            || self.containers.values().any(|container| container.exit.is_some() || container.has_stalled_output());

        if needs_tick { PollTimeout::try_from(TICK_INTERVAL).unwrap_or(PollTimeout::ZERO) } else { PollTimeout::NONE }
    }

    fn all_attachments(&self) -> impl Iterator<Item = &Attachment> {
        self.connections.values().filter_map(|connection| match &connection.role {
            Role::Attached(attachment) => Some(attachment),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn ready_sources_come_in_reverse_order_before_retries() {
        let mut pipes = [(); 3].map(|()| io::pipe().unwrap());
        for index in [0, 2] {
            pipes[index].1.write_all(b"x").unwrap();
        }

        let mut sources = PollSet::default();
        sources.retries.push(Token::Sink(9));
        for (id, (reader, _)) in (0..).zip(&pipes) {
            sources.when_readable(reader, Token::Connection(id));
        }

        let tokens = sources.wait(PollTimeout::ZERO).unwrap();
        assert!(matches!(tokens[..], [Token::Connection(2), Token::Connection(0), Token::Sink(9)]));
    }
}
