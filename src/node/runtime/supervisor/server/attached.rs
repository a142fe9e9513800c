//! Moves data between containers and their attached clients.

use super::Server;
use crate::supervisor::attach::Attachment;
use crate::supervisor::connection::{Connection, Role, attach_failure};
use crate::supervisor::protocol::Reply;

/// The most that a container can leave in a pipe (`fs.pipe-max-size`). Anything more comes from a process that has survived it.
const MAX_FINAL_BYTES: usize = 1 << 20;

impl Server {
    /// Moves one chunk of a container's output to its log and its attached clients. Returns the chunk's length.
    pub(super) fn pump(&mut self, id: &str, index: usize, buffer: &mut [u8]) -> Option<usize> {
        let has_clients = self.attachments(id).next().is_some();
        let container = self.containers.get_mut(id)?;

        let Some((stream, count)) = container.pump(index, buffer) else {
            // Clients get their copy from the log's spool, so they would miss what the log discards.
            if has_clients && container.has_stalled_output() {
                self.detach_all(id, &attach_failure(&"the node cannot write the container's log"));
            }
            return None;
        };

        if has_clients {
            match container.log.last_chunk(stream, count, buffer) {
                Ok(bytes) => self.attachments(id).for_each(|attachment| attachment.push(stream, bytes)),
                Err(error) => self.detach_all(id, &attach_failure(&error)),
            }
        }

        Some(count)
    }

    /// Queues what a container that has exited left in its pipes, however far behind its clients are. Its exit must be
    /// recorded without waiting for them.
    pub(super) fn drain_to_attached(&mut self, id: &str, buffer: &mut [u8]) {
        let outputs = self.containers.get(id).map_or(0, |container| container.outputs.len());

        for index in 0..outputs {
            let mut drained = 0;
            while drained < MAX_FINAL_BYTES
                && self.attachments(id).next().is_some()
                && let Some(count) = self.pump(id, index, buffer)
            {
                drained += count;
            }
        }
    }

    pub(super) fn detach_all(&mut self, container: &str, reply: &Reply) {
        for connection in self.connections.values_mut() {
            if matches!(&connection.role, Role::Attached(attachment) if attachment.container == container) {
                connection.detach(reply);
            }
        }
    }

    pub(super) fn forward_client_input(&mut self, id: u64, buffer: &mut [u8]) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let Connection { role: Role::Attached(attachment), .. } = &mut *connection else { return };
        let Some(read) = attachment.read(buffer) else { return };
        let Some(container) = self.containers.get_mut(&attachment.container) else { return };

        let eof = read == 0 && !container.start.tty;
        if eof && !container.start.stdin_once {
            // The container's stdin stays open for the next client, so this client would wait forever.
            connection.detach(&Reply::Done);
        }

        let Some(input) = &mut container.input else { return };
        input.pending.extend_from_slice(&buffer[..read]);
        input.closing |= eof && container.start.stdin_once;
        container.flush_input();
    }

    fn attachments(&mut self, container: &str) -> impl Iterator<Item = &mut Attachment> {
        self.connections.values_mut().filter_map(move |connection| match &mut connection.role {
            Role::Attached(attachment) if attachment.container == container => Some(attachment),
            _ => None,
        })
    }
}
