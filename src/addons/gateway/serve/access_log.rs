//! The access log. A dedicated thread writes it, so that a slow reader never blocks a request.

use clap::ValueEnum;
use http::{HeaderValue, Method, Request, StatusCode, Uri, Version, header};
use parking_lot::Mutex;
use serde_json::json;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::Duration;

/// Lines are buffered for this long, or up to [`CHUNK_BYTES`].
const FLUSH_INTERVAL: Duration = Duration::from_millis(200);
const CHUNK_BYTES: usize = 32 << 10;
/// Further chunks are dropped and counted.
const MAX_QUEUED_CHUNKS: usize = 64;

/// Format of the access log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum AccessLogFormat {
    /// Disable the access log
    Off,
    /// Apache and nginx combined format, followed by the route, the pod and the duration in seconds
    #[default]
    Combined,
    /// One JSON object per line
    Json,
}

/// The logged fields of a request. Header values are shared, not copied.
#[derive(Debug)]
pub struct RequestRecord {
    client: IpAddr,
    method: Method,
    uri: Uri,
    version: Version,
    host: Option<HeaderValue>,
    referer: Option<HeaderValue>,
    user_agent: Option<HeaderValue>,
}

impl RequestRecord {
    pub fn new<T>(request: &Request<T>, client: IpAddr) -> Self {
        let header = |name| request.headers().get(name).cloned();
        Self {
            client,
            method: request.method().clone(),
            uri: request.uri().clone(),
            version: request.version(),
            host: header(header::HOST),
            referer: header(header::REFERER),
            user_agent: header(header::USER_AGENT),
        }
    }
}

/// The logged fields of a response.
#[derive(Debug, Clone, Copy)]
pub struct ResponseRecord<'a> {
    pub status: StatusCode,
    /// Length of the response body.
    pub bytes: u64,
    /// From the request headers to the end of the response.
    pub duration: Duration,
    /// Name of the matched route.
    pub route: &'a str,
    /// The endpoint that responded.
    pub pod: Option<SocketAddr>,
}

#[derive(Debug)]
pub struct AccessLogger {
    format: AccessLogFormat,
    chunks: Vec<Mutex<Chunk>>,
    writer: SyncSender<Vec<u8>>,
    dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct Chunk {
    text: Vec<u8>,
    /// The second for which `time` caches the formatted timestamp.
    second: i64,
    time: String,
}

impl AccessLogger {
    /// Starts logging to standard output.
    ///
    /// # Errors
    ///
    /// Fails if the writer thread cannot be spawned.
    pub fn start(format: AccessLogFormat, workers: usize) -> std::io::Result<Self> {
        let (writer, chunks) = sync_channel::<Vec<u8>>(MAX_QUEUED_CHUNKS);
        std::thread::Builder::new().name("access-log".to_owned()).spawn(move || {
            for chunk in chunks {
                // Write errors mean that the log has no reader.
                let _ = std::io::stdout().lock().write_all(&chunk);
            }
        })?;
        let chunks = std::iter::repeat_with(Mutex::default).take(workers).collect();
        Ok(Self { format, chunks, writer, dropped: AtomicU64::new(0) })
    }

    pub fn is_enabled(&self) -> bool {
        self.format != AccessLogFormat::Off
    }

    /// Appends a line. Returns `true` if it starts a new chunk; the caller must then call [`Self::flush`] after
    /// [`Self::FLUSH_INTERVAL`].
    pub fn add(&self, worker: usize, record: &RequestRecord, response: &ResponseRecord<'_>) -> bool {
        let Some(chunk) = self.chunks.get(worker) else { return false };
        let mut chunk = chunk.lock();
        let is_new_chunk = chunk.text.is_empty();

        let now = jiff::Timestamp::now();
        if chunk.second != now.as_second() {
            let format =
                if self.format == AccessLogFormat::Json { "%Y-%m-%dT%H:%M:%SZ" } else { "%d/%b/%Y:%H:%M:%S +0000" };
            chunk.second = now.as_second();
            chunk.time = now.strftime(format).to_string();
        }

        let line = match self.format {
            AccessLogFormat::Json => as_json(record, response, &chunk.time),
            _ => combined(record, response, &chunk.time),
        };
        chunk.text.extend_from_slice(line.as_bytes());
        if chunk.text.len() >= CHUNK_BYTES {
            self.write(std::mem::take(&mut chunk.text));
        }

        is_new_chunk
    }

    pub const FLUSH_INTERVAL: Duration = FLUSH_INTERVAL;

    /// Queues the worker's buffered lines for writing.
    pub fn flush(&self, worker: usize) {
        if let Some(chunk) = self.chunks.get(worker) {
            let text = std::mem::take(&mut chunk.lock().text);
            if !text.is_empty() {
                self.write(text);
            }
        }
    }

    /// Final flush: writes on the calling thread.
    pub fn flush_blocking(&self, worker: usize) {
        if let Some(chunk) = self.chunks.get(worker) {
            let text = std::mem::take(&mut chunk.lock().text);
            let _ = std::io::stdout().lock().write_all(&text);
        }
    }

    fn write(&self, text: Vec<u8>) {
        if let Err(TrySendError::Full(_)) = self.writer.try_send(text)
            && self.dropped.fetch_add(1, Ordering::Relaxed) == 0
        {
            tracing::warn!("the access log's reader is too slow; dropping lines");
        }
    }
}

fn text(value: Option<&HeaderValue>) -> &str {
    value.and_then(|value| value.to_str().ok()).unwrap_or("-")
}

/// Prevents log injection through headers that contain quotes.
fn escape_quotes(text: &str) -> std::borrow::Cow<'_, str> {
    if text.contains(['"', '\\']) { text.replace('\\', r"\\").replace('"', "\\\"").into() } else { text.into() }
}

fn combined(record: &RequestRecord, response: &ResponseRecord<'_>, time: &str) -> String {
    let RequestRecord { client, method, uri, version, referer, user_agent, .. } = record;
    let referer = escape_quotes(text(referer.as_ref()));
    let user_agent = escape_quotes(text(user_agent.as_ref()));
    let ResponseRecord { status, bytes, duration, route, pod } = response;

    let mut line = String::with_capacity(256);
    // Writing to a String does not fail.
    let _ = write!(
        line,
        "{client} - - [{time}] \"{method} {} {version:?}\" {} {bytes} \"{referer}\" \"{user_agent}\" \"{route}\" ",
        escape_quotes(uri.path_and_query().map_or("*", |path| path.as_str())),
        status.as_u16(),
    );
    let _ = match pod {
        Some(pod) => write!(line, "{pod}"),
        None => write!(line, "-"),
    };
    let _ = writeln!(line, " {}.{:06}", duration.as_secs(), duration.subsec_micros());

    line
}

fn as_json(record: &RequestRecord, response: &ResponseRecord<'_>, time: &str) -> String {
    let header_text =
        |value: &Option<HeaderValue>| value.as_ref().and_then(|value| value.to_str().ok()).map(str::to_owned);
    let host = header_text(&record.host).or_else(|| record.uri.host().map(str::to_owned));

    let line = json!({
        "time": time,
        "client": record.client.to_string(),
        "host": host,
        "method": record.method.as_str(),
        "path": record.uri.path(),
        "query": record.uri.query(),
        "protocol": format!("{:?}", record.version),
        "status": response.status.as_u16(),
        "bytes": response.bytes,
        "seconds": response.duration.as_secs_f64(),
        "referer": header_text(&record.referer),
        "userAgent": header_text(&record.user_agent),
        "route": response.route,
        "pod": response.pod.map(|pod| pod.to_string()),
    });
    format!("{line}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_combined_and_json_lines() {
        let request = Request::get("/a?b=c").header("user-agent", "x \"y\"").header("host", "a.com").body(()).unwrap();
        let record = RequestRecord::new(&request, "192.0.2.1".parse().unwrap());
        let response = ResponseRecord {
            status: StatusCode::OK,
            bytes: 12,
            duration: Duration::from_micros(1_500),
            route: "Ingress default/web",
            pod: Some("10.0.0.1:80".parse().unwrap()),
        };

        assert_eq!(
            combined(&record, &response, "01/Jan/2026:00:00:00 +0000"),
            "192.0.2.1 - - [01/Jan/2026:00:00:00 +0000] \"GET /a?b=c HTTP/1.1\" 200 12 \"-\" \"x \\\"y\\\"\" \
             \"Ingress default/web\" 10.0.0.1:80 0.001500\n"
        );

        let line: serde_json::Value = serde_json::from_str(&as_json(&record, &response, "t")).unwrap();
        assert_eq!((&line["host"], &line["query"], &line["status"]), (&json!("a.com"), &json!("b=c"), &json!(200)));
    }
}
