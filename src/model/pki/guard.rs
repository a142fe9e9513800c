//! Ends a server's open connections when the CA of their client certificate is retired.

use crate::certificate::issuer_generation;
use crate::{CaBundle, HostCredentials, Pems};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

enum State {
    /// The client has no certificate.
    Unguarded,
    /// Completes at the retirement.
    Trusted(Pin<Box<dyn Future<Output = ()> + Send>>),
    Retired,
}

/// A connection whose reads fail after the retirement, which makes the server close it.
pub struct RetirementGuard<T> {
    stream: TlsStream<T>,
    state: State,
}

impl<T> RetirementGuard<T> {
    /// Follows the CAs of `credentials`.
    pub fn new(stream: TlsStream<T>, credentials: &HostCredentials) -> Self {
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let state = match leaf.and_then(|leaf| issuer_generation(leaf)) {
            Some(issuer) => State::Trusted(Box::pin(until_retired(credentials.subscribe(), issuer))),
            None => State::Unguarded,
        };
        Self { stream, state }
    }

    /// For a client whose certificate grants nothing.
    pub fn unguarded(stream: TlsStream<T>) -> Self {
        Self { stream, state: State::Unguarded }
    }
}

async fn until_retired(mut credentials: watch::Receiver<Arc<Pems>>, issuer: u32) {
    let is_retired = |pems: &Arc<Pems>| CaBundle::parse(&pems.ca).is_ok_and(|bundle| bundle.has_retired(issuer));
    if credentials.wait_for(is_retired).await.is_err() {
        std::future::pending::<()>().await;
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for RetirementGuard<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let State::Trusted(retirement) = &mut self.state
            && retirement.as_mut().poll(cx).is_ready()
        {
            self.state = State::Retired;
        }
        if matches!(self.state, State::Retired) {
            let reason = "the CA of the client's certificate was retired";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for RetirementGuard<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<T: Connected> Connected for RetirementGuard<T> {
    type ConnectInfo = <TlsStream<T> as Connected>::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}
