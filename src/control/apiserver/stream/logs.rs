//! `pods/log`.
//!
//! Mirrors Kubernetes' `pkg/registry/core/pod/rest/log.go`.

use super::location::{self, ContainerLocation};
use super::websocket::{self, DataEncoding, Socket};
use crate::http::{Body, BodyAborted, Handler, HttpResponse, Params, RequestContext, response};
use crate::write::Target;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::header::{CONTENT_TYPE, HeaderValue};
use hyper::upgrade::OnUpgrade;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::time;
use raftsman_proto::v1::{Chunk, LogsRequest, PodRef};
use std::sync::Arc;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

/// Streams a container's log as the response body or over a WebSocket.
///
/// # Errors
///
/// 400, 404, 422, and errors from the node.
pub(crate) async fn logs(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    upgrade: Option<OnUpgrade>,
) -> Result<HttpResponse, Status> {
    let Some(location) = location::find(&handler.api, target, &ctx.params).await? else {
        // An unscheduled pod has an empty log.
        return Ok(response::bytes(200, "text/plain", Bytes::new()));
    };

    let mut request = parse_options(&ctx.params, location.pod.clone(), location.container.clone())?;
    let handshake = websocket::is_websocket_upgrade(&ctx.headers)
        .then(|| websocket::handshake(&ctx.headers, upgrade, websocket::SEND_ONLY_PROTOCOLS))
        .transpose()?;

    let previous = request.previous;
    if previous && location.last_state_is_newest {
        request.previous = false;
        request.follow = false;
    }

    let mut agent = handler.nodes.agent(&location.address).map_err(|error| Status::internal(error.to_string()))?;
    let chunks = agent.logs(request).await.map_err(|status| log_error(&location, previous, &status))?.into_inner();

    let bytes = until_shutdown(chunks, handler.shutdown.clone());

    if let Some(handshake) = handshake {
        let encoding = DataEncoding::from_subprotocol(handshake.protocol);
        return Ok(handshake.accept(move |socket| relay(socket, encoding, bytes)));
    }

    // The status line has been sent: only an aborted response tells the client that the log is incomplete.
    let mut response = HttpResponse::new(Body::Streamed(Box::pin(bytes.map_err(|_| BodyAborted)), None));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    Ok(response)
}

/// The log, or as much of it as the node has sent and then the reason why the rest is missing.
fn until_shutdown(
    chunks: tonic::Streaming<Chunk>,
    shutdown: CancellationToken,
) -> impl Stream<Item = Result<Bytes, String>> + Send {
    futures::stream::try_unfold((chunks, shutdown), |(mut chunks, shutdown)| async move {
        let chunk = shutdown.run_until_cancelled(chunks.message()).await.ok_or("the master is shutting down")?;
        let chunk = chunk.map_err(|status| status.message().to_owned())?;

        Ok(chunk.map(|chunk| (chunk.data, (chunks, shutdown))))
    })
}

/// Sends an empty message and then the log, until it ends or the client disconnects.
async fn relay(socket: Socket, encoding: DataEncoding, log: impl Stream<Item = Result<Bytes, String>> + Send) {
    let message = |data: Bytes| match encoding {
        DataEncoding::Plain => Message::Binary(data),
        DataEncoding::Base64 => Message::Text(encoding.encode(&data).into()),
    };
    websocket::send_all(socket, futures::stream::once(async { Ok(Bytes::new()) }).chain(log).map_ok(message)).await;
}

/// Converts a node's error to upstream's wording.
fn log_error(location: &ContainerLocation, previous: bool, status: &tonic::Status) -> Status {
    if status.code() != tonic::Code::NotFound {
        return location.node_error(status);
    }

    let container = &location.container;
    let pod = &location.pod.name;
    let state = match location.waiting_reason.as_str() {
        _ if previous => {
            return Status::bad_request(format!(
                "previous terminated {} not found",
                describe_container(container, pod)
            ));
        }
        "" => "not found on its node: it has not started there, or its log is gone".to_owned(),
        "ErrImagePull" => "waiting to start: image can't be pulled".to_owned(),
        "ImagePullBackOff" => "waiting to start: trying and failing to pull image".to_owned(),
        reason => format!("waiting to start: {reason}"),
    };

    Status::bad_request(format!("{} is {state}", describe_container(container, pod)))
}

fn describe_container(container: &str, pod: &str) -> String {
    format!("container {container:?} in pod {pod:?}")
}

fn parse_options(params: &Params, pod: PodRef, container: String) -> Result<LogsRequest, Status> {
    let invalid = |field: &str, message: &str| {
        Status::invalid("", "PodLogOptions", "", vec![Cause::invalid(field, params.text(field), message)])
    };
    let count = |field: &'static str, min: i64, message: &'static str| match params.number(field)? {
        Some(number) if number < min => Err(invalid(field, message)),
        number => Ok(number.map(i64::unsigned_abs)),
    };

    let since_time = match params.text("sinceTime") {
        "" => None,
        text => {
            let at = time::parse(text).ok_or_else(|| invalid("sinceTime", "must be a time (RFC 3339)"))?;
            Some(u64::try_from(at.as_millisecond()).unwrap_or(0))
        }
    };
    let since = count("sinceSeconds", 1, "must be greater than 0")?;
    if since.is_some() && since_time.is_some() {
        return Err(invalid("sinceSeconds", "at most one of `sinceTime` or `sinceSeconds` may be specified"));
    }

    Ok(LogsRequest {
        pod: Some(pod),
        container,
        follow: params.flag("follow")?.unwrap_or(false),
        previous: params.flag("previous")?.unwrap_or(false),
        tail_lines: count("tailLines", 0, "must be greater than or equal to 0")?,
        since_seconds: since,
        since_time_ms: since_time,
        limit_bytes: count("limitBytes", 1, "must be greater than 0")?,
        timestamps: params.flag("timestamps")?.unwrap_or(false),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_error_names_the_waiting_reason() {
        let waiting = |reason: &str| {
            let pod = PodRef { name: "p".to_owned(), ..PodRef::default() };
            let address = crate::NodeAddress::new("n", ([127, 0, 0, 1], 1).into());
            let location = ContainerLocation {
                pod,
                container: "c".into(),
                address,
                waiting_reason: reason.to_owned(),
                last_state_is_newest: false,
            };
            log_error(&location, false, &tonic::Status::not_found("x"))
        };
        let error = waiting("ImagePullBackOff");
        let expected = "container \"c\" in pod \"p\" is waiting to start: trying and failing to pull image";
        assert_eq!((error.code, error.message.as_str()), (400, expected));
        assert!(waiting("ContainerCreating").message.ends_with("is waiting to start: ContainerCreating"));
    }

    #[test]
    fn parses_and_validates_options() {
        let parse = |query: &str| parse_options(&Params::parse(query), PodRef::default(), "c".to_owned());
        let options = parse("follow=true&tailLines=0&sinceTime=1970-01-01T00:00:01Z&timestamps=1").unwrap();
        assert!(options.follow && options.timestamps && !options.previous);
        assert_eq!((options.tail_lines, options.since_time_ms), (Some(0), Some(1000)));
        for bad in ["tailLines=-1", "sinceSeconds=0", "limitBytes=0", "sinceTime=noon", "tailLines=x"] {
            assert!(matches!(parse(bad).unwrap_err().code, 400 | 422), "{bad}");
        }
    }
}
