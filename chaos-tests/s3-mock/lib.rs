//! An S3 server for tests. It verifies signatures, pages its listings, enforces the rules of multipart uploads, and
//! injects faults.

mod api;
mod signature;

use api::State;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

pub const BUCKET: &str = "backups";
pub const ACCESS_KEY: &str = "test-key-id";
pub const SECRET_KEY: &str = "test/secret+key";

type Body = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Responds to this many requests with 503.
    Unavailable(usize),
    /// Reads requests and never responds.
    Hang,
    /// Responds to each request after this long.
    Slow(Duration),
    Redirect,
    /// Acknowledges uploads, but stores only their first half.
    TruncateUploads,
    /// Responds to the completion of a multipart upload with status 200 and an error.
    FailCompletion,
    /// Closes the connection halfway through an object.
    InterruptDownloads,
    /// Stops sending halfway through an object.
    StallDownloads,
}

/// The content of a credentials file that the server accepts.
pub fn credentials() -> String {
    format!("[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n")
}

/// Serves on its own thread until it is dropped.
pub struct MockS3 {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    _stop: oneshot::Sender<()>,
}

impl MockS3 {
    /// # Errors
    /// As for [`Self::start`].
    pub fn on_loopback() -> io::Result<Self> {
        Self::start(IpAddr::from([127, 0, 0, 1]))
    }

    /// Listens on a free port.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn start(ip: IpAddr) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((ip, 0))?;
        listener.set_nonblocking(true)?;
        let (stop, stopped) = oneshot::channel();
        let mock = Self { address: listener.local_addr()?, state: Arc::default(), _stop: stop };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let state = mock.state.clone();
        runtime.spawn(serve(listener, state));
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(mock)
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn inject(&self, fault: Option<Fault>) {
        self.state.lock().fault = fault;
    }

    pub fn keys(&self) -> Vec<String> {
        self.state.lock().objects.keys().cloned().collect()
    }

    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.state.lock().objects.get(key).cloned()
    }

    pub fn put(&self, key: &str, content: impl Into<Bytes>) {
        self.state.lock().objects.insert(key.to_owned(), content.into());
    }

    /// The number of multipart uploads that were neither completed nor aborted.
    pub fn open_uploads(&self) -> usize {
        self.state.lock().uploads.len()
    }

    /// The number of requests received.
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }
}

async fn serve(listener: std::net::TcpListener, state: Arc<Mutex<State>>) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let connection = TokioIo::new(listener.accept().await?.0);
        let state = state.clone();
        let service = hyper::service::service_fn(move |request| handle(state.clone(), request));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(connection, service));
    }
}

async fn handle(state: Arc<Mutex<State>>, request: Request<Incoming>) -> hyper::Result<Response<Body>> {
    let (request, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();

    let fault = state.lock().fault;
    if fault == Some(Fault::Hang) {
        state.lock().requests += 1;
        return std::future::pending().await;
    }
    if let Some(Fault::Slow(delay)) = fault {
        tokio::time::sleep(delay).await;
    }

    let (mut response, mut content) = state.lock().respond(&request, body).into_parts();
    response.headers.insert("content-length", content.len().into());

    let is_download = request.method == "GET" && request.uri.query().is_none();
    let rest = match fault.filter(|_| is_download) {
        Some(Fault::InterruptDownloads) => Some(stream::iter([Err(io::Error::other("interrupted"))]).boxed()),
        Some(Fault::StallDownloads) => Some(stream::pending().boxed()),
        _ => None,
    };
    if rest.is_some() {
        content.truncate(content.len() / 2);
    }

    let frames = stream::iter([Ok(Frame::data(content))]).chain(stream::iter(rest).flatten());
    Ok(Response::from_parts(response, StreamBody::new(frames.boxed())))
}
