//! Request and response bodies in transit.

use crate::serve::policy::Timeouts;
use crate::serve::request_guard::RequestGuard;
use crate::serve::upstream::PooledConnection;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Sleep;

/// Converts an error of the body that is read into one of the body that is sent.
///
/// hyper resets an HTTP/2 stream with the reason that it finds in an error's sources. NO_ERROR must not be passed on,
/// because some peers take it for the end of the body, which would then look complete.
pub fn forwarded_error(error: hyper::Error) -> io::Error {
    let reason = error.source().and_then(|source| source.downcast_ref::<h2::Error>()?.reason());

    if reason == Some(h2::Reason::NO_ERROR) { io::ErrorKind::UnexpectedEof.into() } else { io::Error::other(error) }
}

/// The body sent to a backend.
#[derive(Debug)]
pub enum RequestBody {
    /// `None` if the body is empty or already sent.
    Buffered(Option<Bytes>),
    /// Streamed from a client, with a meter if the route has policies.
    Stream(Incoming, Option<Box<UploadMeter>>),
}

/// Enforces the size limit of a streamed request body, and reports its progress.
#[derive(Debug)]
pub struct UploadMeter {
    remaining: u64,
    /// Whether the limit is exceeded. Notifies for each frame, and closes when the body has been sent.
    progress: watch::Sender<bool>,
}

impl UploadMeter {
    pub fn new(max_bytes: Option<u64>) -> Self {
        Self { remaining: max_bytes.unwrap_or(u64::MAX), progress: watch::Sender::new(false) }
    }

    fn add(&mut self, bytes: u64) -> io::Result<()> {
        let remaining = self.remaining.checked_sub(bytes);
        self.progress.send_replace(remaining.is_none());
        self.remaining = remaining.ok_or_else(|| io::Error::other("the request body is too large"))?;
        Ok(())
    }
}

/// Observes the upload of a request body.
#[derive(Debug, Clone)]
pub struct Upload(Option<watch::Receiver<bool>>);

impl Upload {
    pub fn of(body: &RequestBody) -> Self {
        match body {
            RequestBody::Stream(_, Some(meter)) => Self(Some(meter.progress.subscribe())),
            _ => Self(None),
        }
    }

    pub fn is_too_large(&self) -> bool {
        self.0.as_ref().is_some_and(|progress| *progress.borrow())
    }

    /// Completes when the upload has paused for the send timeout, or the read timeout has passed since its end.
    pub async fn stalled(self, timeouts: Timeouts) {
        if let Some(mut progress) = self.0 {
            loop {
                match tokio::time::timeout(timeouts.send.unwrap_or(Duration::MAX), progress.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => break,
                    Err(_) => return,
                }
            }
        }
        tokio::time::sleep(timeouts.read.unwrap_or(Duration::MAX)).await;
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Buffered(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Stream(body, meter) => {
                let frame = ready!(Pin::new(body).poll_frame(context));

                if let (Some(Ok(frame)), Some(meter)) = (&frame, meter)
                    && let Err(error) = meter.add(frame.data_ref().map_or(0, |data| data.len() as u64))
                {
                    return Poll::Ready(Some(Err(error)));
                }
                Poll::Ready(frame.map(|frame| frame.map_err(forwarded_error)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_none(),
            Self::Stream(body, ..) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(body, ..) => body.size_hint(),
        }
    }
}

/// The body sent to a client.
#[derive(Debug)]
pub enum ResponseBody {
    Buffered(Option<Bytes>),
    /// Streamed from a backend.
    Stream(Box<StreamingResponse>),
}

#[derive(Debug)]
pub struct StreamingResponse {
    /// The source of the body. Returned to the pool when that is complete.
    connection: Option<PooledConnection>,
    /// Records metrics and the access log when the body is dropped.
    guard: Option<RequestGuard>,
    read_timeout: Option<Duration>,
    /// Runs while the client waits for the backend.
    timer: Option<Pin<Box<Sleep>>>,
    /// Held back for one poll, so that hyper first sends the client what preceded it.
    failure: Option<io::Error>,
}

impl StreamingResponse {
    pub fn new(connection: PooledConnection, guard: Option<RequestGuard>, read_timeout: Option<Duration>) -> Self {
        Self { connection: Some(connection), guard, read_timeout, timer: None, failure: None }
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(error) = self.failure.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let Some(connection) = &mut self.connection else { return Poll::Ready(None) };

        let mut frame = match Pin::new(&mut connection.sender).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => Some(frame),
            Poll::Ready(None) => None,
            Poll::Ready(Some(Err(error))) => {
                self.failure = Some(error);
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Pending if self.has_timed_out(context) => {
                return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())));
            }
            Poll::Pending => return Poll::Pending,
        };
        self.timer = None;

        if let (Some(data), Some(guard)) = (frame.as_mut().and_then(Frame::data_mut), &mut self.guard) {
            guard.bytes += data.len() as u64;
            *data = guard.count_until_sent(std::mem::take(data));
        }

        if let Some(connection) =
            self.connection.take_if(|connection| frame.is_none() || connection.sender.is_end_stream())
        {
            connection.release();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn has_timed_out(&mut self, context: &mut Context<'_>) -> bool {
        let Some(timeout) = self.read_timeout else { return false };
        self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout))).as_mut().poll(context).is_ready()
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Buffered(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Stream(streamed) => streamed.poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_none(),
            Self::Stream(streamed) => {
                streamed.connection.as_ref().is_none_or(|connection| connection.sender.is_end_stream())
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Self::Stream(streamed) => {
                streamed.connection.as_ref().map_or(SizeHint::with_exact(0), |connection| connection.sender.size_hint())
            }
        }
    }
}
