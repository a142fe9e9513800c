//! An HTTP/1.1 client connection over any stream, for requests whose body is in memory.
//!
//! hyper compiles its protocol code for each type of stream and body. Callers off the data paths share this one instance.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends requests on a connection.
pub type Sender = http1::SendRequest<Full<Bytes>>;

/// Performs the connection's I/O, including upgrades. Requests make progress only while it is polled.
pub type Driver = BoxFuture<'static, hyper::Result<()>>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Starts HTTP/1.1 on a connected stream.
pub fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> BoxFuture<'static, hyper::Result<(Sender, Driver)>> {
    handshake_boxed(Box::new(stream))
}

/// Not an `async fn`, which would be compiled in every crate that awaits it.
fn handshake_boxed(stream: Box<dyn Stream>) -> BoxFuture<'static, hyper::Result<(Sender, Driver)>> {
    Box::pin(async move {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;

        Ok((sender, connection.with_upgrades().boxed()))
    })
}
