//! Syslog messages (RFC 5424) in octet-counted frames, over TCP (RFC 6587) or TLS (RFC 5425).
//!
//! The protocol has no acknowledgements, so TCP's are used. A batch counts as delivered once it is written and the
//! server's kernel has acknowledged all earlier ones. The last batch is written again if the connection breaks.

use super::batch::Batch;
use super::connection::{self, CONNECT_TIMEOUT, REQUEST_TIMEOUT};
use super::error::{SettingsError, SinkError};
use super::http::blocking;
use super::joiner::Entry;
use super::sink::{Encoder, LogSink, Receipt, TimeFormatter, valid_text};
use crate::line::Level;
use crate::model::{Source, StreamInfo};
use async_trait::async_trait;
use futures::FutureExt as _;
use raftsman_sys::unacknowledged_bytes;
use rustls::pki_types::ServerName;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

const DEFAULT_TCP_PORT: u16 = 514;
const DEFAULT_TLS_PORT: u16 = 6514;

/// Longer entries are split. rsyslog accepts 8,096 bytes by default.
const MAX_MESSAGE_BYTES: usize = 8_000;

/// Parameters that do not fit are omitted. Labels come last.
const MAX_STRUCTURED_DATA_BYTES: usize = 2_000;

/// How long to wait for a new connection to be closed. TLS 1.3 rejects a client certificate after the handshake, and a
/// proxy without a backend accepts and then closes.
const REJECTION_WAIT: Duration = Duration::from_millis(250);

/// The kernel does not notify of acknowledgements. The interval doubles between these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// 32473 is the enterprise number that is reserved for examples; raftsman has none of its own.
const STRUCTURED_DATA_ID: &str = "raftsman@32473";

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(super) struct Syslog {
    config: raftsman_config::LogSink,
    cluster_id: String,
    host: String,
    port: u16,
    uses_tls: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    connection: Option<Connection>,
    /// The last batch written, which the server may not have read.
    unconfirmed: Vec<u8>,
}

struct Connection {
    socket: Box<dyn Socket>,
    /// The same socket, below TLS.
    tcp: std::net::TcpStream,
}

impl Connection {
    /// Returns once everything before `frames` is acknowledged. Waiting for `frames` too would cost a delayed
    /// acknowledgement for each batch.
    async fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        self.socket.write_all(frames).await?;
        self.socket.flush().await?;
        let mut interval = MIN_POLL_INTERVAL;
        while unacknowledged_bytes(self.tcp.as_fd())? > frames.len() {
            if let Some(error) = self.tcp.take_error()? {
                return Err(error);
            }
            sleep(interval).await;
            interval = MAX_POLL_INTERVAL.min(interval * 2);
        }
        Ok(())
    }
}

impl Syslog {
    pub fn new(config: &raftsman_config::LogSink, cluster_id: &str) -> Result<Self, SinkError> {
        let url = connection::parse_url(config)?;
        let uses_tls = url.scheme() == "tls";
        Ok(Self {
            config: config.clone(),
            cluster_id: cluster_id.to_owned(),
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
            port: url.port().unwrap_or(if uses_tls { DEFAULT_TLS_PORT } else { DEFAULT_TCP_PORT }),
            uses_tls,
            state: Mutex::default(),
        })
    }

    async fn connect(&self) -> Result<Connection, SinkError> {
        let stream = self.within(CONNECT_TIMEOUT, TcpStream::connect((self.host.as_str(), self.port))).await?;
        let tcp = stream.as_fd().try_clone_to_owned().map_err(|error| self.error(error))?.into();

        let mut socket: Box<dyn Socket> = if self.uses_tls {
            let config = self.config.clone();
            let connector = TlsConnector::from(Arc::new(blocking(move || Ok(connection::tls_config(&config)?)).await?));
            let name = ServerName::try_from(self.host.clone()).map_err(SettingsError::ServerName)?;
            Box::new(self.within(CONNECT_TIMEOUT, connector.connect(name, stream)).await?)
        } else {
            Box::new(stream)
        };

        let mut byte = [0_u8];
        let early_read = timeout(REJECTION_WAIT, socket.read(&mut byte)).await;
        match early_read {
            Err(_) => Ok(Connection { socket, tcp }),
            Ok(Ok(0)) => Err(self.error(io::Error::other("the server closed the connection"))),
            Ok(Ok(_)) => Err(self.error(io::Error::other("the server sent data, so it is not a syslog server"))),
            Ok(Err(error)) => Err(self.error(error)),
        }
    }

    async fn within<T>(&self, limit: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T, SinkError> {
        let result = timeout(limit, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        result.map_err(|error| self.error(error))
    }

    fn error(&self, source: io::Error) -> SinkError {
        SinkError::Socket { host: self.host.clone(), port: self.port, source }
    }
}

impl State {
    /// Takes the connection if it is still open.
    fn take_open_connection(&mut self) -> Option<Connection> {
        let mut connection = self.connection.take()?;
        let mut byte = [0_u8];
        let read = connection.socket.read(&mut byte).now_or_never();
        let Some(read) = read else { return Some(connection) };
        // A server that closes with unread data resets the connection instead, and does not acknowledge what comes later.
        let is_closed = read.map_or_else(|error| error.kind() == io::ErrorKind::UnexpectedEof, |count| count == 0);
        if is_closed && unacknowledged_bytes(connection.tcp.as_fd()).is_ok_and(|count| count == 0) {
            self.unconfirmed = Vec::new();
        }
        None
    }
}

#[async_trait]
impl LogSink for Syslog {
    fn encoder(&self, stream: &StreamInfo) -> Box<dyn Encoder> {
        Box::new(FrameEncoder {
            fields: header_fields(&self.cluster_id, stream),
            header: String::new(),
            times: TimeFormatter::default(),
        })
    }

    async fn send(&self, batch: &Batch) -> Result<Receipt, SinkError> {
        let mut state = self.state.lock().await;
        let mut connection = match state.take_open_connection() {
            Some(connection) => connection,
            None => {
                let mut connection = self.connect().await?;
                self.within(REQUEST_TIMEOUT, connection.write(&state.unconfirmed)).await?;
                connection
            }
        };

        let frames = batch.concat();
        self.within(REQUEST_TIMEOUT, connection.write(&frames)).await?;
        *state = State { connection: Some(connection), unconfirmed: frames };
        Ok(Receipt::default())
    }
}

struct FrameEncoder {
    /// From HOSTNAME to the stream's last parameter.
    fields: String,
    /// A reused buffer.
    header: String,
    times: TimeFormatter,
}

impl Encoder for FrameEncoder {
    // Writing to a `String` or a `Vec` cannot fail.
    fn encode(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>) {
        const PARTIAL: &str = " partial=\"true\"] ";

        let priority = priority(Level::of(entry.text, entry.channel));
        self.header.clear();
        let time = self.times.format(entry.time, 6);
        let _ = write!(self.header, "<{priority}>1 {time} {} offset=\"{}\"", self.fields, entry.offset);

        let text = valid_text(entry.text);
        let mut rest: &str = &text;
        loop {
            let mut length = rest.len().min(MAX_MESSAGE_BYTES - self.header.len() - PARTIAL.len());
            while !rest.is_char_boundary(length) {
                length -= 1;
            }
            let (part, after) = rest.split_at(length);
            let end = if entry.partial || !after.is_empty() { PARTIAL } else { "] " };

            let _ = write!(out, "{} ", self.header.len() + end.len() + part.len());
            for piece in [self.header.as_str(), end, part] {
                out.extend_from_slice(piece.as_bytes());
            }

            if after.is_empty() {
                return;
            }
            rest = after;
        }
    }
}

/// The facility `user` with the severity `debug`, `info`, `warning`, `err` or `crit`.
fn priority(level: Level) -> u8 {
    match level {
        Level::Trace | Level::Debug => 15,
        Level::Info => 14,
        Level::Warn => 12,
        Level::Error => 11,
        Level::Fatal => 10,
    }
}

/// `HOSTNAME APP-NAME PROCID MSGID [SD-ID PARAMETERS`, without the closing bracket.
fn header_fields(cluster_id: &str, stream: &StreamInfo) -> String {
    let mut parameters = vec![("cluster", cluster_id.to_owned()), ("stream", stream.id.key.to_string())];
    let (application, process, kind) = match &stream.source {
        Source::Host => ("raftsman", "", "host"),
        Source::Events(namespace) => {
            parameters.push(("namespace", namespace.name.clone()));
            ("kubernetes-events", "", "events")
        }
        Source::Container(source) => {
            parameters.extend([
                ("namespace", source.namespace.name.clone()),
                ("pod", source.pod.clone()),
                ("container", source.container.clone()),
                ("restartCount", source.restart_count.to_string()),
            ]);
            parameters
                .extend(source.workload.iter().map(|owner| ("workload", format!("{}/{}", owner.kind, owner.name))));
            parameters.extend(source.labels.iter().map(|(key, value)| ("label", format!("{key}={value}"))));
            (source.container.as_str(), source.pod.as_str(), "container")
        }
    };

    let mut data = String::new();
    for (name, value) in parameters {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace(']', "\\]");
        let parameter = format!(" {name}=\"{value}\"");
        if data.len() + parameter.len() <= MAX_STRUCTURED_DATA_BYTES {
            data.push_str(&parameter);
        }
    }

    let host = token(&stream.id.host, 255);
    let application = token(application, 48);
    let process = token(process, 128);
    format!("{host} {application} {process} {kind} [{STRUCTURED_DATA_ID}{data}")
}

/// A header field: printable ASCII of a limited length, or `-`.
fn token(text: &str, max_length: usize) -> String {
    let token: String = text.chars().filter(char::is_ascii_graphic).take(max_length).collect();
    if token.is_empty() { "-".to_owned() } else { token }
}
