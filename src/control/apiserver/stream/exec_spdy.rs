//! `pods/exec` and `pods/attach` over SPDY, with one stream each for stdin, stdout, stderr, errors and resizing.

use super::InputError;
use super::channels::parse_resize;
use super::session::{ClientOutput, Interruptions, OutputStream, Session};
use super::spdy::{SpdyConnection, SpdyStream, StreamWriter};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use raftsman_proto::v1::StreamStart;
use raftsman_proto::v1::stream_input::Input;
use serde_json::Value;
use std::collections::HashMap;
use std::future::ready;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;

/// Supported protocol versions.
pub(super) const PROTOCOLS: &[&str] =
    &["v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];
/// A client must open all its streams within this time.
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// An exec or attach session over SPDY.
pub(super) struct SpdyExec {
    protocol: &'static str,
    /// How many streams the client opens.
    streams: usize,
}

/// The client-bound halves of a session's streams.
struct Writers {
    error: StreamWriter,
    stdout: Option<StreamWriter>,
    stderr: Option<StreamWriter>,
}

impl SpdyExec {
    pub fn new(protocol: &'static str, start: &StreamStart) -> Self {
        let resizes = start.tty && matches!(protocol, "v4.channel.k8s.io" | "v3.channel.k8s.io");
        let expected = [true, start.stdin, start.stdout, start.stderr, resizes];

        Self { protocol, streams: expected.into_iter().filter(|enabled| *enabled).count() }
    }

    /// Relays bytes both ways until the command exits, either side disconnects, or the master interrupts the session.
    pub async fn serve(self, mut connection: SpdyConnection, session: Session, interruptions: Interruptions) {
        let opening = tokio::time::timeout(STREAM_CREATION_TIMEOUT, self.accept_streams(&mut connection));
        let Ok(Some(mut streams)) = opening.await else { return };

        let mut writer = |name: &str| streams.remove(name).map(|stream| stream.output);
        let Some(error) = writer("error") else { return };
        let mut writers = Writers { error, stdout: writer("stdout"), stderr: writer("stderr") };

        let inputs = inputs(streams.remove("stdin"), streams.remove("resize"), &mut connection);
        let Some(status) = session.relay(inputs, &mut writers, &interruptions).await else { return };

        let report = match self.protocol {
            "v4.channel.k8s.io" => status.to_string(),
            _ => status.get("message").and_then(Value::as_str).unwrap_or_default().to_owned(),
        };
        if !report.is_empty() {
            writers.error.send(report.as_bytes()).await;
        }

        for writer in [writers.stdout, writers.stderr, Some(writers.error)].into_iter().flatten() {
            writer.close().await;
        }
    }

    /// The client's streams by type; `None` if it disconnects first.
    async fn accept_streams(&self, connection: &mut SpdyConnection) -> Option<HashMap<String, SpdyStream>> {
        let mut streams = HashMap::new();
        while streams.len() < self.streams {
            let stream = connection.accept().await?;
            streams.insert(stream.header("streamtype").to_owned(), stream);
        }

        Some(streams)
    }
}

/// The client's input, until the connection ends.
fn inputs(
    stdin: Option<SpdyStream>,
    resizes: Option<SpdyStream>,
    connection: &mut SpdyConnection,
) -> impl Stream<Item = Result<Input, InputError>> + Send {
    // A failure of the connection ends stdin too. The command must not take that for the end of its input, and succeed.
    let failure = connection.failure();
    let stdin_end = stdin.is_some().then_some(async move { failure.check().map(|()| Input::StdinClosed(true)) });
    let stdin = data(stdin).map(|data| Ok(Input::Stdin(data))).chain(stream::iter(stdin_end).then(|end| end));

    let resizes = data(resizes).filter_map(|data| ready(parse_resize(&data).map(|size| Ok(Input::Resize(size)))));

    let connection_end = async move {
        while connection.accept().await.is_some() {}
        connection.failure().check().err().map(Err)
    };

    stream::select(stdin, resizes).chain(stream::once(connection_end).filter_map(ready)).boxed()
}

fn data(stream: Option<SpdyStream>) -> impl Stream<Item = Bytes> + Send {
    stream::iter(stream.map(|stream| ReceiverStream::new(stream.input))).flatten()
}

impl ClientOutput for Writers {
    async fn send(&mut self, stream: OutputStream, data: &[u8]) -> bool {
        let writer = match stream {
            OutputStream::Stdout => &self.stdout,
            OutputStream::Stderr => &self.stderr,
        };

        match writer {
            Some(writer) => writer.send(data).await,
            None => true,
        }
    }

    /// The connection sends the heartbeats.
    async fn keep_alive(&mut self) {
        self.error.closed().await;
    }
}
