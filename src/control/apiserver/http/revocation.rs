//! Ends open requests whose [credentials](RevocableCredentials) are revoked: watches, logs, proxied responses and sessions.
//!
//! A streamed response is aborted, and an upgraded connection fails. Neither looks like a complete result, and the client's
//! next request gets a 401. The other requests of an HTTP/2 connection go on, because they may carry other tokens.

use super::body::{Body, BodyAborted};
use super::response::HttpResponse;
use crate::auth::RevocableCredentials;
use futures::future::{BoxFuture, MaybeDone};
use futures::{FutureExt as _, StreamExt as _};
use http::StatusCode;
use parking_lot::Mutex;
use raftsman_state::store::Store;
use raftsman_state::{Resource, View};
use raftsman_util::task;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// The newest revision of each of [`RevocableCredentials::TABLES`].
type TableRevisions = [u64; RevocableCredentials::TABLES.len()];

/// One task follows the store for all requests, so that other writes wake none of them.
#[derive(Default)]
pub(crate) struct Revocations(OnceLock<watch::Receiver<TableRevisions>>);

impl Revocations {
    /// Makes `response` end when `credentials` are revoked. `upgrade` is set if the request asked for one.
    pub(super) fn guard(
        &self,
        store: &Arc<dyn Store>,
        credentials: RevocableCredentials,
        response: &mut HttpResponse,
        upgrade: Option<UpgradeHandle>,
    ) {
        let monitor = || Monitor { credentials, store: Arc::clone(store), changes: self.subscribe(store) };

        if let Some(upgrade) = upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            let mut monitor = monitor();
            *upgrade.0.lock() = Some(MaybeDone::Future(async move { monitor.revoked().await }.boxed()));
        } else if let Body::Streamed(chunks, _) = response.body_mut() {
            let rest = std::mem::replace(chunks, Box::pin(futures::stream::empty()));

            let guarded = futures::stream::unfold(Some((rest, monitor())), |state| async move {
                let (mut rest, mut monitor) = state?;
                let chunk = tokio::select! {
                    biased;
                    chunk = rest.next() => Some(chunk?),
                    () = monitor.revoked() => None,
                };

                // The notification can arrive after the event of a later write.
                Some(match chunk.filter(|_| !monitor.is_revoked()) {
                    Some(chunk) => (chunk, Some((rest, monitor))),
                    None => (Err(BodyAborted), None),
                })
            });
            *chunks = Box::pin(guarded.fuse());
        }
    }

    fn subscribe(&self, store: &Arc<dyn Store>) -> watch::Receiver<TableRevisions> {
        let start = || {
            let revisions = store.revisions();
            let (sender, receiver) = watch::channel(table_revisions(&store.view()));
            task::spawn(follow_tables(Arc::clone(store), revisions, sender));

            receiver
        };

        self.0.get_or_init(start).clone()
    }
}

fn table_revisions(view: &View) -> TableRevisions {
    RevocableCredentials::TABLES
        .map(|name| view.table(&Resource::from(name)).map_or(0, |table| table.newest_revision()))
}

async fn follow_tables(
    store: Arc<dyn Store>,
    mut revisions: watch::Receiver<u64>,
    tables: watch::Sender<TableRevisions>,
) {
    let following = async {
        while revisions.changed().await.is_ok() {
            let current = table_revisions(&store.view());
            tables.send_if_modified(|known| std::mem::replace(known, current) != current);
        }
    };

    tokio::select! {
        () = following => {}
        () = tables.closed() => {}
    }
}

/// Follows the credentials of one request.
struct Monitor {
    credentials: RevocableCredentials,
    store: Arc<dyn Store>,
    changes: watch::Receiver<TableRevisions>,
}

impl Monitor {
    fn is_revoked(&self) -> bool {
        self.credentials.is_revoked(&self.store.view())
    }

    /// Also completes if the store is gone, because no revocation could be seen any more.
    async fn revoked(&mut self) {
        while !self.is_revoked() && self.changes.changed().await.is_ok() {}
    }
}

/// Reaches the [`RevocableIo`] of a request's connection, which the code that serves an upgrade owns.
#[derive(Clone, Default)]
pub(crate) struct UpgradeHandle(Arc<Mutex<Option<MaybeDone<BoxFuture<'static, ()>>>>>);

impl UpgradeHandle {
    /// Completes at the revocation, and leaves the connection usable, so that the caller can report why it ends. The caller
    /// must then relay nothing more. Call it only after the upgrade.
    pub(crate) async fn take_over(&self) {
        let revoked = self.0.lock().take();

        match revoked {
            Some(revoked) => revoked.await,
            None => std::future::pending().await,
        }
    }
}

/// An HTTP/1 connection whose reads and writes fail once the credentials of its upgrade are revoked.
pub(super) struct RevocableIo<T> {
    stream: T,
    handle: UpgradeHandle,
}

impl<T> RevocableIo<T> {
    pub(super) fn new(stream: T, handle: UpgradeHandle) -> Self {
        Self { stream, handle }
    }

    fn check(&self, context: &mut Context<'_>) -> io::Result<()> {
        if self.handle.0.lock().as_mut().is_some_and(|revoked| revoked.poll_unpin(context).is_ready()) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client's credentials were revoked"));
        }

        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RevocableIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RevocableIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Fails too, because an orderly shutdown would tell the client that it has received everything.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn a_session_that_takes_the_revocation_over_can_still_report_it() {
        let handle = UpgradeHandle::default();
        let mut connection = RevocableIo::new(tokio::io::sink(), handle.clone());
        assert!(handle.take_over().now_or_never().is_none(), "these credentials are not revocable");

        *handle.0.lock() = Some(MaybeDone::Future(std::future::ready(()).boxed()));
        assert!(connection.write_all(b"output").await.is_err());

        handle.take_over().await;
        assert!(connection.write_all(b"status").await.is_ok());
    }
}
