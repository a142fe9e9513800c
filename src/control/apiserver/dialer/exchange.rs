//! One HTTP/1 exchange with a pod on behalf of a client, and the tunnel that may follow it.

use super::Io;
use crate::http::{MAX_HEADER_BYTES, MAX_HEADER_FIELDS};
use crate::shares;
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use raftsman_util::relay::{self, ReadFirst, ResetHandle};
use raftsman_util::task;
use std::error::Error;
use tokio_util::task::AbortOnDropHandle;

/// Sends the request and returns the response. Cancelling this closes the connection.
///
/// # Errors
///
/// The connection ends without a valid response.
pub(crate) async fn exchange<B>(io: Box<dyn Io>, request: Request<B>) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let io = TokioIo::new(ReadFirst::new(io));
    let handshake = http1::Builder::new().max_headers(MAX_HEADER_FIELDS).max_buf_size(MAX_HEADER_BYTES).handshake(io);
    let (mut sender, connection) = handshake.await?;

    // hyper would first wait to flush to a pod that does not read.
    let connection = AbortOnDropHandle::new(task::spawn(connection.with_upgrades()));
    let response = sender.send_request(request).await?;

    drop(connection.detach());
    Ok(response)
}

/// The connection of a client that has asked for an upgrade.
pub(crate) struct ClientTunnel {
    pub connection: OnUpgrade,
    pub reset: ResetHandle,
}

impl ClientTunnel {
    /// Joins the client with the server that sent `response`, in the background. If either breaks, the other is reset.
    pub(crate) fn splice(self, response: &mut Response<Incoming>) {
        let server = hyper::upgrade::on(response);

        task::spawn(shares::counted(async move {
            let Ok((client, server)) = tokio::try_join!(self.connection, server) else { return };

            self.reset.arm();
            if let Err(error) = relay::splice(TokioIo::new(client), TokioIo::new(server)).await {
                tracing::debug!(%error, "a proxied connection broke");
            }
        }));
    }
}
