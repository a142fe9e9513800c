//! The HTTP contract of log search.
//!
//! # `GET /raftsman/v1/logs`
//!
//! All parameters are optional, and an unknown one except `timeout` is a 400. A line must pass all filters.
//!
//! | parameter | meaning |
//! |---|---|
//! | `source` | `containers` (default), `events` or `hosts` |
//! | `namespace` | only this namespace |
//! | `namespaces` | only these, separated by commas; default: those that the user may read when the search begins |
//! | `pod`, `container`, `node` | exact names, but `*` in `pod` matches any text; for `hosts`, `node` names the host |
//! | `workload` | `NAME` or `KIND/NAME` of the pods' Deployment or other controller; the kind as for kubectl |
//! | `labelSelector` | on the pods' labels |
//! | `defaultContainer=true` | only the container that `kubectl logs` would choose |
//! | `instance` | `all` (default), or the `latest` or `previous` instance of each container |
//! | `since`, `until` | RFC 3339; `until` is exclusive |
//! | `sinceSeconds` | instead of `since`, by the master's clock |
//! | `text`, `regex` | a substring, and a regular expression; repeatable |
//! | `exclude`, `excludeRegex` | the same, for lines to leave out; `ignoreCase=true` applies to all four |
//! | `level` | this [`Level`] or a higher one |
//! | `field` | `PATH=VALUE` on JSON and logfmt lines, or with `!=`, `>`, `>=`, `<`, `<=`; repeatable |
//! | `countBy` | a field; one frame of [`Counts`] replaces the lines |
//! | `context` | also this many lines before and after each match, at most 100 |
//! | `stream`, `offset` | only this stream ([`Stream::id`]); only the line at this offset, with its `context` |
//! | `tail` | only the newest N matches of each stream |
//! | `limit` | only the newest N matches of all |
//! | `follow=true` | then stream new lines; `tail` and `limit` apply to the existing ones |
//!
//! The response is `application/x-ndjson`, one [`Frame`] per line, with log lines oldest first:
//!
//! ```text
//! {"type":"warning","host":"n2","message":"no response within 2 s"}
//! {"type":"stream","id":"n1/7f3a","source":"containers","node":"n1","namespace":"shop","pod":"web-0","podUid":"…","container":"web","restartCount":0,"workload":"StatefulSet/web"}
//! {"type":"line","stream":"n1/7f3a","offset":41,"time":"2026-01-02T03:04:05.000000006Z","channel":"stdout","level":"info","text":"hello"}
//! {"type":"end","truncated":false}
//! ```
//!
//! A response without `end` was cut off. With `follow`, new lines come after `end` until the connection closes; a client
//! resumes with `since` and drops the lines whose stream and offset it has seen. Clients ignore unknown frames and fields.
//!
//! # `GET /raftsman/v1/logs/histogram`
//!
//! Takes the same filters, of which `since` or `sinceSeconds` is required, and `buckets` (default 60, at most 1000).
//! Returns a [`Histogram`].
//!
//! # Errors
//!
//! A `Status`: 400 for a bad parameter or an unknown name, 403 if the user may read nothing of what is selected, 429 for too many searches,
//! 503 from a master without a quorum, and 404 if the cluster keeps no logs.

use crate::line::Level;
use crate::model::{Channel, Source, StreamId, StreamInfo, UnixNanos};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub const SEARCH_PATH: &str = "/raftsman/v1/logs";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Frame {
    /// Precedes the first line of a stream.
    Stream(Stream),
    Line(Line),
    Counts(Counts),
    /// The results may be incomplete.
    Warning(Warning),
    /// All existing lines were sent. `truncated`: older matches were left out because of `limit` or the size of the results.
    End {
        truncated: bool,
    },
    /// The search failed, or the user lost access. The last frame.
    Error {
        message: String,
    },
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SourceKind {
    #[default]
    Containers,
    Events,
    Hosts,
}

/// Has no labels or image: the right to read a pod's log does not include reading the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stream {
    /// `HOST/KEY`.
    pub id: String,
    pub source: SourceKind,
    /// The host that collected the stream.
    pub node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_count: Option<u32>,
    /// `KIND/NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Line {
    /// A [`Stream::id`].
    pub stream: String,
    /// Identifies the line in its stream.
    pub offset: u64,
    /// RFC 3339 in UTC with nine decimals, so that the text sorts chronologically.
    pub time: String,
    pub channel: Channel,
    pub level: Level,
    /// Without the newline. Invalid UTF-8 is replaced by U+FFFD.
    pub text: String,
    /// The exact bytes, if they are not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// The line does not match, but is near one that does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub context: bool,
    /// A piece of a very long or unterminated line.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// The host or sink whose lines may be missing.
    pub host: String,
    pub message: String,
    /// The host keeps no logs. Such warnings precede all lines.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsupported: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Histogram {
    pub since: String,
    pub until: String,
    /// The matches in each of the equal intervals between `since` and `until`.
    pub counts: Vec<u64>,
    pub warnings: Vec<Warning>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The most frequent first.
    pub values: Vec<ValueCount>,
    /// The matches without the field.
    pub missing: u64,
    /// The matches whose value is longer than 1 KiB, or not among the first 10,000.
    pub other: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueCount {
    pub value: String,
    pub count: u64,
}

impl From<&StreamInfo> for Stream {
    fn from(info: &StreamInfo) -> Self {
        let common = Self { id: stream_name(&info.id), node: info.id.host.to_string(), ..Self::default() };
        match &info.source {
            Source::Container(source) => Self {
                namespace: Some(source.namespace.name.clone()),
                pod: Some(source.pod.clone()),
                pod_uid: Some(source.pod_uid.clone()),
                container: Some(source.container.clone()),
                restart_count: Some(source.restart_count),
                workload: source.workload.as_ref().map(|workload| format!("{}/{}", workload.kind, workload.name)),
                ..common
            },
            Source::Events(namespace) => {
                Self { source: SourceKind::Events, namespace: Some(namespace.name.clone()), ..common }
            }
            Source::Host => Self { source: SourceKind::Hosts, ..common },
        }
    }
}

impl Line {
    /// The line as it was written.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        let exact = self.base64.as_ref().and_then(|encoded| STANDARD.decode(encoded).ok());
        exact.map_or(Cow::Borrowed(self.text.as_bytes()), Cow::Owned)
    }
}

/// The values of [`Line::text`] and [`Line::base64`].
pub(super) fn encode_text(bytes: &[u8]) -> (String, Option<String>) {
    match String::from_utf8_lossy(bytes) {
        Cow::Borrowed(text) => (text.to_owned(), None),
        Cow::Owned(text) => (text, Some(STANDARD.encode(bytes))),
    }
}

pub(super) fn stream_name(id: &StreamId) -> String {
    format!("{}/{}", id.host, id.key)
}

pub fn format_time(time: UnixNanos) -> String {
    format!("{:.9}", Timestamp::from_nanosecond(time.into()).unwrap_or(Timestamp::UNIX_EPOCH))
}

/// Parses RFC 3339. Times beyond the range of [`UnixNanos`] are clamped.
pub fn parse_time(text: &str) -> Option<UnixNanos> {
    text.parse().ok().map(unix_nanos)
}

pub fn unix_nanos(time: Timestamp) -> UnixNanos {
    let nanos = time.as_nanosecond();
    UnixNanos::try_from(nanos).unwrap_or(if nanos < 0 { UnixNanos::MIN } else { UnixNanos::MAX })
}
