//! Counts a response against its tenant until the client has read it.

use super::{Permit, RequestKind};
use crate::http::{Body, BodyAborted, HttpResponse, buffered};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use raftsman_apimachinery::status::Status;
use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// A list or watch that is not read for this long is ended, because it keeps superseded objects in memory.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn attach(permit: Arc<Permit>, response: HttpResponse) -> Result<HttpResponse, Status> {
    let (head, body) = response.into_parts();

    let body = match body {
        Body::Buffered(full) => {
            let Ok(collected) = full.collect().await;
            let data = collected.to_bytes();
            let reservation = match permit.kind {
                RequestKind::Read => permit.reserve(data.len())?,
                // The request has taken effect, so it must not be reported as refused.
                _ => permit.reserve_unchecked(data.len()),
            };
            buffered(reservation.attach(data))
        }
        list if permit.kind == RequestKind::Read => with_stall_timeout(permit, list),
        Body::Streamed(chunks, on_panic) => {
            let counted = chunks.inspect(move |_| {
                let _held = &permit;
            });
            Body::Streamed(Box::pin(counted), on_panic)
        }
    };

    Ok(HttpResponse::from_parts(head, body))
}

/// Produces the list in a task of its own: a body is not polled while its client does not read, so it cannot time out.
fn with_stall_timeout(permit: Arc<Permit>, list: Body) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    let producer = task::spawn(forward(permit, list, sender));

    let failure = stream::once(producer)
        .filter_map(|result| std::future::ready((!matches!(result, Ok(Ok(())))).then_some(Err(BodyAborted))));
    Body::Streamed(Box::pin(ReceiverStream::new(receiver).map(Ok).chain(failure)), None)
}

async fn forward(permit: Arc<Permit>, list: Body, sender: mpsc::Sender<Bytes>) -> Result<(), BodyAborted> {
    let mut chunks = list.into_data_stream();

    while let Some(chunk) = chunks.next().await.transpose()? {
        let reservation = permit.reserve(chunk.len()).map_err(|_| BodyAborted)?;
        sender.send_timeout(reservation.attach(chunk), STALL_TIMEOUT).await.map_err(|_| BodyAborted)?;
    }
    Ok(())
}
