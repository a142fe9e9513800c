//! The client's side of the WebSocket channel protocol.
//!
//! The `kube` crate's own session reads no output while it sends input. That deadlocks with a command that takes more input
//! only once its output has been read.

use super::terminal;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Sink, SinkExt as _, Stream, StreamExt as _, TryStreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::api::AttachParams;
use kube::client::Connection;
use std::future::{pending, ready};
use std::io::{self, Read as _};
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::timeout;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// Closes the channel given by the next byte.
const CLOSE: u8 = 255;

pub(crate) const CHUNK_SIZE: usize = 32 << 10;
/// An idle session sends an empty message this often, so that a master that has vanished is noticed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

const OUTCOME_UNKNOWN: &str = "the connection ended before the command did; its outcome is not known";

/// Connects the command to this process's standard streams, and returns its result.
pub(super) async fn run(connection: Connection, parameters: &AttachParams) -> anyhow::Result<Status> {
    let mut inputs = vec![stream::pending().boxed()];
    if parameters.tty {
        inputs.push(resize_messages().context("failed to watch the terminal size")?);
    }
    if parameters.stdin {
        inputs.push(input_messages(&connection, stdin_chunks()).boxed());
    }

    exchange(connection, stream::select_all(inputs), tokio::io::stdout(), tokio::io::stderr(), Duration::MAX).await
}

/// The messages that carry `chunks` to the command's standard input, and then close it.
pub(crate) fn input_messages<S: Stream<Item = io::Result<Vec<u8>>>>(
    connection: &Connection,
    chunks: S,
) -> impl Stream<Item = io::Result<Vec<u8>>> + use<S> {
    // An older server cannot be told that the input has ended. As with kubectl, its command then waits for more.
    let end = connection.supports_stream_close().then(|| Ok(vec![CLOSE, STDIN]));
    chunks.map_ok(|chunk| [&[STDIN], &chunk[..]].concat()).chain(stream::iter(end))
}

/// Sends `inputs`, and copies the output until the command exits. Fails if the server sends nothing for `max_silence`.
pub(crate) async fn exchange(
    connection: Connection,
    inputs: impl Stream<Item = io::Result<Vec<u8>>>,
    stdout: impl AsyncWrite + Unpin,
    stderr: impl AsyncWrite + Unpin,
    max_silence: Duration,
) -> anyhow::Result<Status> {
    let (to_server, from_server) = connection.into_stream().split();
    let to_server = to_server.with(|message: Vec<u8>| ready(anyhow::Ok(message.into())));
    let from_server = from_server
        .try_filter_map(|message| ready(Ok(message.is_binary().then(|| message.into_data()))))
        .map(|message| message.context(OUTCOME_UNKNOWN));
    let from_server = stream::try_unfold(from_server, |mut messages| async move {
        let message = timeout(max_silence, messages.try_next()).await.context("the command stopped responding")??;
        anyhow::Ok(message.map(|message| (message, messages)))
    });

    relay(inputs, to_server, from_server, stdout, stderr).await
}

async fn relay(
    inputs: impl Stream<Item = io::Result<Vec<u8>>>,
    to_server: impl Sink<Vec<u8>>,
    from_server: impl Stream<Item = anyhow::Result<Bytes>>,
    stdout: impl AsyncWrite + Unpin,
    stderr: impl AsyncWrite + Unpin,
) -> anyhow::Result<Status> {
    tokio::select! {
        error = send_input(inputs, to_server) => Err(error).context("failed to read standard input"),
        status = receive_output(from_server, stdout, stderr) => status,
    }
}

/// Returns only if the input cannot be read. If the server stops reading, its output says why.
async fn send_input(inputs: impl Stream<Item = io::Result<Vec<u8>>>, to_server: impl Sink<Vec<u8>>) -> io::Error {
    let mut inputs = pin!(inputs);
    let mut to_server = pin!(to_server);

    while let Some(message) = timeout(KEEPALIVE_INTERVAL, inputs.next()).await.unwrap_or_else(|_| Some(Ok(vec![STDIN])))
    {
        let message = match message {
            Ok(message) => message,
            Err(error) => return error,
        };
        if to_server.send(message).await.is_err() {
            break;
        }
    }

    pending().await
}

async fn receive_output(
    from_server: impl Stream<Item = anyhow::Result<Bytes>>,
    mut stdout: impl AsyncWrite + Unpin,
    mut stderr: impl AsyncWrite + Unpin,
) -> anyhow::Result<Status> {
    let mut from_server = pin!(from_server);

    while let Some(message) = from_server.try_next().await? {
        match message.split_first() {
            Some((&STDOUT, data)) => write_output(&mut stdout, data).await,
            Some((&STDERR, data)) => write_output(&mut stderr, data).await,
            Some((&STATUS, data)) if !data.is_empty() => {
                return serde_json::from_slice(data).context("the server sent an invalid result");
            }
            _ => {}
        }
    }

    bail!(OUTCOME_UNKNOWN)
}

async fn write_output(to: &mut (impl AsyncWrite + Unpin), data: &[u8]) {
    let written = async {
        to.write_all(data).await?;
        to.flush().await
    };

    // The reader is gone. Exit here, or the remote command would block on its output forever.
    if let Err(error) = written.await {
        raftsman_client::output::exit_on_write_error(&error);
    }
}

/// Reads standard input on a dedicated thread: a blocking read cannot be interrupted and must not delay exit.
pub(crate) fn stdin_chunks() -> impl Stream<Item = io::Result<Vec<u8>>> + Send {
    let (sender, mut receiver) = mpsc::channel(4);

    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_SIZE];
        loop {
            let message = match io::stdin().read(&mut buffer) {
                Ok(0) => return,
                Ok(count) => Ok(buffer[..count].to_vec()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
            if sender.blocking_send(message).is_err() {
                return;
            }
        }
    });

    stream::poll_fn(move |context| receiver.poll_recv(context))
}

/// The terminal's size, now and after each change.
fn resize_messages() -> io::Result<BoxStream<'static, io::Result<Vec<u8>>>> {
    let mut changes = signal(SignalKind::window_change())?;
    let changes = stream::iter([()]).chain(stream::poll_fn(move |context| changes.poll_recv(context)));
    let sizes = changes.filter_map(|()| ready(terminal::size()));

    Ok(sizes.map(|size| Ok([vec![RESIZE], serde_json::to_vec(&size)?].concat())).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server_messages(messages: &[&'static [u8]]) -> impl Stream<Item = anyhow::Result<Bytes>> + use<> {
        stream::iter(messages.to_vec()).map(|message| Ok(Bytes::from_static(message)))
    }

    #[tokio::test]
    async fn output_is_read_while_the_server_takes_no_input() {
        let inputs = stream::repeat_with(|| Ok(vec![STDIN, b'x']));
        let (to_server, _unread) = futures::channel::mpsc::channel(0);
        let from_server = server_messages(&[b"\x01out", b"\x02err", b"\x03{\"status\": \"Success\"}"]);
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();

        let status = relay(inputs, to_server, from_server, &mut stdout, &mut stderr).await.unwrap();

        assert_eq!(status.status.as_deref(), Some("Success"));
        assert_eq!([stdout, stderr], [b"out", b"err"]);
    }

    #[tokio::test]
    async fn an_error_of_either_end_is_no_end_of_input() {
        let unreadable = stream::iter([Err(io::ErrorKind::IsADirectory.into())]);
        let result = relay(unreadable, futures::sink::drain(), stream::pending(), Vec::new(), Vec::new()).await;
        assert_eq!(result.unwrap_err().to_string(), "failed to read standard input");

        let cut = server_messages(&[b"\x01out"]);
        let result = relay(stream::pending(), futures::sink::drain(), cut, Vec::new(), Vec::new()).await;
        assert_eq!(result.unwrap_err().to_string(), OUTCOME_UNKNOWN);
    }
}
