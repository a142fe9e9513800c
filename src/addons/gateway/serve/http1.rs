//! An HTTP/1.1 connection to a backend, on hyper's client.
//!
//! hyper records how a message spells its header names in a private extension. Only its own client and server can
//! pass that spelling on, which some old clients and backends depend on.

use crate::serve::body::RequestBody;
use crate::serve::limits::{buffer_bytes, max_headers};
use crate::serve::raw_target::{RestoringStream, TargetRestorer};
use crate::serve::sender::{SendError, copy_or_take, unpack};
use crate::serve::slots::Slot;
use crate::serve::socket::UnreadData;
use crate::serve::stream::Duplex;
use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use raftsman_util::relay::{ReadFirst, ResetHandle};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// A connection that carries one request at a time. Dropping it closes the socket.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<RequestBody>,
    /// Reads and writes the socket. It is aborted, because hyper would first wait to flush to a stalled backend.
    task: AbortOnDropHandle<()>,
    /// Owned by the task, so that an idle connection frees its slot as soon as the backend closes it.
    idle_slot: Weak<Mutex<Option<Slot>>>,
    restorer: TargetRestorer,
    unread: UnreadData,
    /// For a connection that becomes a tunnel.
    pub reset: ResetHandle,
    /// After such a response hyper would send HTTP/1.0, and silently drop a body of unknown size.
    is_http10: bool,
}

impl Connection {
    pub async fn handshake(
        stream: Box<dyn Duplex>,
        unread: UnreadData,
        reset: ResetHandle,
        is_tenant: bool,
    ) -> io::Result<Self> {
        let (stream, restorer) = RestoringStream::new(ReadFirst::new(stream));

        let mut builder = Builder::new();
        builder.preserve_header_case(true).title_case_headers(true);
        builder.max_headers(max_headers(is_tenant)).max_buf_size(buffer_bytes(is_tenant));
        // The restorer needs each request's head at the start of a write.
        builder.writev(true);
        let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;

        let slot = Arc::new(Mutex::new(None));
        let idle_slot = Arc::downgrade(&slot);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            // A request gets its own copy of any error that affects it.
            let _ = connection.with_upgrades().await;
            drop(slot);
        }));

        sender.ready().await.map_err(io::Error::other)?;
        Ok(Self { sender, task, idle_slot, restorer, unread, reset, is_http10: false })
    }

    pub async fn send(
        &mut self,
        request: &mut Request<RequestBody>,
        pause_timeout: Duration,
    ) -> Result<Response<Incoming>, SendError> {
        self.unread.begin_exchange(pause_timeout);
        self.restorer.expect(request);
        set_framing(request);

        let sent = self.sender.try_send_request(copy_or_take(request)).await;
        let response = unpack(sent, request)?;

        self.is_http10 = response.version() == Version::HTTP_10;
        Ok(response)
    }

    /// Call this when the response is complete. Returns the connection and `slot` if it can carry another request.
    pub fn recycle(self, slot: Option<Slot>) -> Option<(Self, Option<Slot>)> {
        if self.sender.is_ready() {
            return (!self.is_http10).then_some((self, slot));
        }

        // A backend that has responded early may still be reading. The task ends with the upload, or with the socket.
        // The request no longer counts against its tenant, so the connection must.
        self.set_idle_slot(slot);
        drop(self.task.detach());
        None
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Holds `slot` until it is replaced, or the connection closes.
    pub fn set_idle_slot(&self, slot: Option<Slot>) {
        if let Some(idle_slot) = self.idle_slot.upgrade() {
            *idle_slot.lock() = slot;
        }
    }
}

/// Derives the framing headers from the body. hyper would trust those that a route's filter has set, and would send a
/// `GET` without its body of unknown size.
fn set_framing(request: &mut Request<RequestBody>) {
    let is_empty = request.body().is_end_stream();
    let size = if is_empty { Some(0) } else { request.body().size_hint().exact() };
    let headers = request.headers_mut();

    let Some(size) = size else {
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        return;
    };

    headers.remove(header::TRANSFER_ENCODING);
    if !is_empty || headers.contains_key(header::CONTENT_LENGTH) {
        headers.insert(header::CONTENT_LENGTH, size.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    /// A route's filter can set either header.
    #[test]
    fn framing_headers_follow_the_body() {
        for (body, expected) in [(None, "0"), (Some("abcd"), "4"), (Some("ab"), "2")] {
            let request = Request::put("/").header("content-length", "3").header("transfer-encoding", "chunked");
            let mut request = request.body(RequestBody::Buffered(body.map(Bytes::from))).unwrap();

            set_framing(&mut request);

            assert_eq!(request.headers()["content-length"], expected);
            assert_eq!(request.headers().len(), 1);
        }
    }
}
