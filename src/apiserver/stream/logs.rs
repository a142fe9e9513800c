//! `pods/log`.

use super::place::{self, Place};
use super::socket::{self, Coding, Socket};
use crate::http::{Answer, Asked, Body, BrokenOff, Front, Params, answer};
use crate::write::Target;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::header::{CONTENT_TYPE, HeaderValue};
use hyper::upgrade::OnUpgrade;
use raftsman_api::status::{Cause, Status};
use raftsman_api::time;
use raftsman_proto::v1::{LogsRequest, PodRef};
use std::future::ready;
use std::sync::Arc;
use tokio_tungstenite::tungstenite::Message;

/// Streams a container's log, as the answer's body or over a WebSocket.
///
/// # Errors
/// 400, 404, 422, and what the node refuses.
pub(crate) async fn logs(
    front: &Arc<Front>,
    target: &Target,
    asked: &Asked,
    upgrade: Option<OnUpgrade>,
) -> Result<Answer, Status> {
    let Some(place) = place::find(&front.api, target, &asked.params).await? else {
        // It runs nowhere and has said nothing.
        return Ok(answer::bytes(200, "text/plain", Bytes::new()));
    };
    let request = request(&asked.params, place.pod.clone(), place.container.clone())?;
    let handshake = socket::is_asked_for(&asked.headers)
        .then(|| socket::handshake(&asked.headers, upgrade, socket::ONE_WAY))
        .transpose()?;
    let mut agent = front.nodes.agent(place.address).map_err(|error| Status::internal(error.to_string()))?;
    let (previous, follow) = (request.previous, request.follow);
    let chunks = agent.logs(request).await.map_err(|status| refused(&place, previous, &status))?.into_inner();
    let (shutdown, after_log) = (front.shutdown.clone(), front.shutdown.clone());
    // The status line has been sent: only an aborted response tells the client that the log is incomplete.
    let bytes = chunks.map(|chunk| chunk.map(|chunk| chunk.data).map_err(|_| BrokenOff));
    let truncated = futures::stream::once(async move { !follow && after_log.is_cancelled() })
        .filter_map(|truncated| ready(truncated.then_some(Err::<Bytes, _>(BrokenOff))));
    let bytes = bytes.take_until(async move { shutdown.cancelled().await }).chain(truncated);
    if let Some(handshake) = handshake {
        let coding = Coding::of(handshake.protocol);
        let bytes = bytes.take_while(|piece| ready(piece.is_ok())).map(Result::unwrap_or_default);
        return Ok(handshake.accept(move |socket| relay(socket, coding, bytes)));
    }
    let mut answer = Answer::new(Body::Pieces(Box::pin(bytes), None));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    Ok(answer)
}

/// Sends a log as messages, the first one empty, until it ends or the client goes away.
async fn relay(socket: Socket, coding: Coding, log: impl Stream<Item = Bytes> + Send) {
    let message = |data: Bytes| match coding {
        Coding::Plain => Message::Binary(data),
        Coding::Base64 => Message::Text(coding.text(&data).into()),
    };
    socket::send_all(socket, futures::stream::once(async { Bytes::new() }).chain(log).map(message)).await;
}

/// What the node refused, as upstream words it.
fn refused(place: &Place, previous: bool, status: &tonic::Status) -> Status {
    if status.code() != tonic::Code::NotFound {
        return place.failed(status);
    }
    let (container, pod) = (&place.container, &place.pod.name);
    let words = match place.waiting.as_str() {
        _ if previous => {
            return Status::bad_request(format!("previous terminated {} not found", named(container, pod)));
        }
        "" => "not found on its node: it has not started there, or its log is gone".to_owned(),
        "ErrImagePull" => "waiting to start: image can't be pulled".to_owned(),
        "ImagePullBackOff" => "waiting to start: trying and failing to pull image".to_owned(),
        reason => format!("waiting to start: {reason}"),
    };
    Status::bad_request(format!("{} is {words}", named(container, pod)))
}

fn named(container: &str, pod: &str) -> String {
    format!("container {container:?} in pod {pod:?}")
}

fn request(params: &Params, pod: PodRef, container: String) -> Result<LogsRequest, Status> {
    let invalid = |field: &str, why: &str| {
        Status::invalid("", "PodLogOptions", "", vec![Cause::invalid(field, params.text(field), why)])
    };
    let count = |field: &'static str, least: i64, why: &'static str| match params.number(field)? {
        Some(number) if number < least => Err(invalid(field, why)),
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
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_log_that_is_not_there_yet_says_why() {
        let waiting = |reason: &str| {
            let pod = PodRef { name: "p".to_owned(), ..PodRef::default() };
            let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
            let place = Place { pod, container: "c".into(), node: "n".into(), address, waiting: reason.to_owned() };
            refused(&place, false, &tonic::Status::not_found("x"))
        };
        let refused = waiting("ImagePullBackOff");
        let expected = "container \"c\" in pod \"p\" is waiting to start: trying and failing to pull image";
        assert_eq!((refused.code, refused.message.as_str()), (400, expected));
        assert!(waiting("ContainerCreating").message.ends_with("is waiting to start: ContainerCreating"));
    }

    #[test]
    fn options_are_read_and_judged() {
        let of = |query: &str| request(&Params::parse(query), PodRef::default(), "c".to_owned());
        let asked = of("follow=true&tailLines=0&sinceTime=1970-01-01T00:00:01Z&timestamps=1").unwrap();
        assert!(asked.follow && asked.timestamps && !asked.previous);
        assert_eq!((asked.tail_lines, asked.since_time_ms), (Some(0), Some(1000)));
        for bad in ["tailLines=-1", "sinceSeconds=0", "limitBytes=0", "sinceTime=noon", "tailLines=x"] {
            assert!(matches!(of(bad).unwrap_err().code, 400 | 422), "{bad}");
        }
    }
}
