//! The engine's side of a volume: a FUSE server for one file.

mod handler;
pub(crate) mod inbox;
mod protocol;

use crate::connection::Connection;
use crate::error::{Context as _, Error};
use crate::keeper::{self, KeeperCommand, KeeperLink};
use crate::store::BlockStore;
use crate::volume::Volume;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use handler::{Handler, Outcome};
use inbox::{Inbox, Slot};
use nix::errno::Errno;
use protocol::Request;
use std::fs::{File, TryLockError};
use std::io::{self, IoSlice, Write as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;

/// A volume that has had no request for this long frees the memory of its last deep queue.
const IDLE_DELAY: Duration = Duration::from_secs(2);

/// Why a server has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServeEnd {
    /// The volume was removed.
    Disconnected,
    /// The store has stopped. The volume waits for the next engine.
    StoreStopped,
}

/// The one engine of a volume. Its process must have called [`crate::prepare_engine_process`].
///
/// The process may be killed, or the future of [`Self::serve`] dropped, at any time. The volume's I/O then waits, and the next
/// server answers the requests that this one had read.
pub struct Server {
    volume: Volume,
    connection: Arc<Connection>,
    inbox: Inbox,
    keeper: KeeperLink,
    lock: File,
}

impl Server {
    pub async fn connect(volume: &Volume) -> Result<Self, Error> {
        let directory = volume.directory();
        let failed = |error: io::Error| {
            if keeper::is_absent(&error) {
                return Error::NoKeeper(directory.to_owned());
            }
            Error::Io { operation: "connect to the volume in", path: directory.to_owned(), source: error }
        };

        let lock = File::open(volume.engine_lock()).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::AlreadyServed(directory.to_owned()),
            TryLockError::Error(error) => failed(error),
        })?;

        let (keeper, connection) = KeeperLink::connect(&volume.keeper_socket()).await.map_err(failed)?;
        let inbox = Inbox::open(&connection.inbox).context("map the requests of", directory)?;

        Ok(Self { volume: volume.clone(), connection: Arc::new(connection), inbox, keeper, lock })
    }

    /// Answers requests from `store`, and starts a new keeper with `keeper_command` if the present one dies.
    pub async fn serve(self, store: &impl BlockStore, keeper_command: &KeeperCommand) -> Result<ServeEnd, Error> {
        let Self { volume, connection, inbox, keeper, lock: _lock } = self;

        tokio::select! {
            end = answer_requests(&connection, inbox, store) => end.context("serve", volume.directory()),
            never = keeper.supervise(keeper_command, &connection) => match never {},
        }
    }
}

/// All requests run in this one task. Another task or thread would add a wake-up to the latency of each synced write.
async fn answer_requests(connection: &Connection, mut inbox: Inbox, store: &impl BlockStore) -> io::Result<ServeEnd> {
    let fuse = &connection.fuse;
    let readiness = raftsman_sys::register(fuse.try_clone()?, Interest::READABLE | Interest::ERROR)?;
    let handler = Handler::new(store);

    let mut running = FuturesUnordered::new();
    for (slot, request) in inbox.recover(|unique| is_pending(fuse, unique))? {
        running.push(run(&handler, slot, request));
    }

    loop {
        // Without room, requests queue in the kernel.
        let interest = if inbox.has_room() { Interest::READABLE | Interest::ERROR } else { Interest::ERROR };

        tokio::select! {
            biased;

            Some(finished) = running.next() => {
                match finished.outcome {
                    Outcome::Reply(result) => reply(fuse, finished.unique, result.as_deref().map_err(|errno| *errno))?,
                    Outcome::NoReply => {}
                    Outcome::StoreStopped => return Ok(ServeEnd::StoreStopped),
                }
                inbox.release(finished.slot);
            }
            guard = readiness.ready(interest) => {
                let mut guard = guard?;
                if guard.ready().is_error() {
                    return Ok(ServeEnd::Disconnected);
                }

                match inbox.receive(fuse) {
                    Ok((slot, request)) => running.push(run(&handler, slot, request)),
                    Err(error) => match error.raw_os_error().map(Errno::from_raw) {
                        Some(Errno::EAGAIN) => guard.clear_ready(),
                        Some(Errno::EINTR | Errno::ENOENT) => {}
                        Some(Errno::ENODEV | Errno::ECONNABORTED) => return Ok(ServeEnd::Disconnected),
                        _ => return Err(error),
                    },
                }
            }
            () = tokio::time::sleep(IDLE_DELAY), if inbox.can_shrink() => inbox.shrink(&connection.inbox),
        }

        // A store that never waits would otherwise starve the runtime's other tasks.
        tokio::task::coop::consume_budget().await;
    }
}

struct Finished {
    slot: Slot,
    unique: u64,
    outcome: Outcome,
}

async fn run<S: BlockStore>(handler: &Handler<'_, S>, slot: Slot, request: Request) -> Finished {
    Finished { slot, unique: request.unique, outcome: handler.handle(request.operation).await }
}

fn reply(fuse: &File, unique: u64, result: Result<&[u8], Errno>) -> io::Result<()> {
    // As in `Inbox::receive`, the kernel must find every page mapped. Fresh zeroed memory is not.
    let body = result.unwrap_or_default();
    for byte in body.iter().step_by(inbox::PAGE_BYTES).chain(body.last()) {
        std::hint::black_box(*byte);
    }

    write_reply(fuse, unique, result).map(drop)
}

/// Asks whether the kernel still waits for a reply. It accepts an empty reply to a request's interrupt exactly then, and
/// ignores it.
fn is_pending(fuse: &File, unique: u64) -> io::Result<bool> {
    write_reply(fuse, unique | protocol::INTERRUPT_BIT, Ok(&[]))
}

/// Returns whether the kernel knew the request.
fn write_reply(mut fuse: &File, unique: u64, result: Result<&[u8], Errno>) -> io::Result<bool> {
    let header = protocol::reply_header(unique, result.map(<[u8]>::len));

    match fuse.write_vectored(&[IoSlice::new(&header), IoSlice::new(result.unwrap_or_default())]) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::ENOENT | Errno::ENODEV)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
