//! OTLP/HTTP with protobuf. Attributes follow OpenTelemetry's semantic conventions.

use super::batch::Batch;
use super::connection::parse_url;
use super::error::{ResponseError, SinkError};
use super::http::HttpClient;
use super::joiner::Entry;
use super::sink::{Encoder, LogSink, Receipt, valid_text};
use crate::line::Level;
use crate::model::{Channel, Source, StreamInfo};
use async_trait::async_trait;
use prost::Message;
use reqwest::Method;

/// The path that is used if the URL has none.
const DEFAULT_PATH: &str = "/v1/logs";

/// How versions of Loki that respond in plain text reject single records.
const LOKI_REJECTIONS: [&str; 4] =
    ["entry too far behind", "entry out of order", "has timestamp too", "max entry size"];

/// The workload kinds that have an attribute `k8s.KIND.name`.
const WORKLOAD_KINDS: [&str; 6] = ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob"];

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub resource_logs: Vec<ResourceLogs>,
}

/// Its fields are already encoded, which is the same on the wire.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ResourceLogs {
    #[prost(bytes = "vec", tag = "1")]
    pub resource: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub scope_logs: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
}

/// Concatenated encodings decode as one message with all records.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ScopeLogs {
    #[prost(message, repeated, tag = "2")]
    pub log_records: Vec<LogRecord>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LogRecord {
    #[prost(fixed64, tag = "1")]
    pub time_unix_nano: u64,
    #[prost(int32, tag = "2")]
    pub severity_number: i32,
    #[prost(string, tag = "3")]
    pub severity_text: String,
    #[prost(message, optional, tag = "5")]
    pub body: Option<AnyValue>,
    #[prost(message, repeated, tag = "6")]
    pub attributes: Vec<KeyValue>,
    #[prost(fixed64, tag = "11")]
    pub observed_time_unix_nano: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, optional, tag = "2")]
    pub value: Option<AnyValue>,
}

/// One field is set.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AnyValue {
    #[prost(string, optional, tag = "1")]
    pub string_value: Option<String>,
    #[prost(int64, optional, tag = "3")]
    pub int_value: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_log_records: i64,
}

/// `google.rpc.Status`, the body of a receiver's error.
#[derive(Clone, PartialEq, Message)]
struct ErrorStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

pub(super) struct Otlp {
    http: HttpClient,
    url: String,
    cluster_id: String,
}

impl Otlp {
    pub fn new(config: &raftsman_config::LogSink, cluster_id: &str) -> Result<Self, SinkError> {
        let mut url = parse_url(config)?;
        if url.path() == "/" {
            url.set_path(DEFAULT_PATH);
        }
        Ok(Self { http: HttpClient::new(config), url: url.into(), cluster_id: cluster_id.to_owned() })
    }
}

#[async_trait]
impl LogSink for Otlp {
    fn encoder(&self, stream: &StreamInfo) -> Box<dyn Encoder> {
        Box::new(RecordEncoder { resource: resource(&self.cluster_id, stream), scope: ScopeLogs::default() })
    }

    async fn send(&self, batch: &Batch) -> Result<Receipt, SinkError> {
        let body = encode_request(batch);
        let response = self.http.request(Method::POST, &self.url, "application/x-protobuf", body).await?;
        let is_final = matches!(response.status, 400 | 422 | 500) && is_from_receiver(&response.body);

        let (rejected, reason) = match response.into_body() {
            Ok(body) => {
                let rejected = usize::try_from(rejected_records(&body)?).unwrap_or(0);
                (rejected, "the receiver rejected some records".to_owned())
            }
            // The specification forbids a retry: the receiver may have stored a part.
            Err(error) if is_final => (batch.count(), error.to_string()),
            Err(error) => return Err(error),
        };
        let rejected = rejected.min(batch.count());
        Ok(Receipt { retry: Vec::new(), rejected, reason: (rejected > 0).then_some(reason) })
    }
}

/// The number of records that a successful response rejects. Receivers also respond in JSON or with a word such as `OK`, and the
/// OpenTelemetry Collector accepts that. A web page comes from something else, such as a sign-in form at a wrong URL.
fn rejected_records(body: &[u8]) -> Result<i64, ResponseError> {
    if let Ok(ExportResponse { partial_success: Some(partial) }) = ExportResponse::decode(body) {
        return Ok(partial.rejected_log_records);
    }
    if body.trim_ascii_start().starts_with(b"<") {
        return Err(ResponseError::NotOtlp);
    }

    // Protobuf's JSON has two spellings of a name, and writes a 64-bit number with or without quotes.
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let paths = ["/partialSuccess/rejectedLogRecords", "/partial_success/rejected_log_records"];
    let count = paths.iter().find_map(|path| json.pointer(path));

    Ok(count.and_then(|count| count.as_i64().or_else(|| count.as_str()?.parse().ok())).unwrap_or(0))
}

/// Whether an error's body shows that a receiver read the records. A proxy, or a server at a wrong port or path, uses
/// the same statuses for a request that it never processed.
fn is_from_receiver(body: &[u8]) -> bool {
    if ErrorStatus::decode(body).is_ok_and(|status| status != ErrorStatus::default()) {
        return true;
    }

    let text = valid_text(body).to_ascii_lowercase();
    LOKI_REJECTIONS.iter().any(|rejection| text.contains(rejection))
}

fn severity_number(level: Level) -> i32 {
    match level {
        Level::Trace => 1,
        Level::Debug => 5,
        Level::Info => 9,
        Level::Warn => 13,
        Level::Error => 17,
        Level::Fatal => 21,
    }
}

fn encode_request(batch: &Batch) -> Vec<u8> {
    let groups = batch.groups().iter();
    let resource_logs =
        groups.map(|group| ResourceLogs { resource: group.header.clone(), scope_logs: group.body.clone() }).collect();
    ExportRequest { resource_logs }.encode_to_vec()
}

struct RecordEncoder {
    resource: Resource,
    /// Holds the previous record, whose buffers are reused.
    scope: ScopeLogs,
}

impl Encoder for RecordEncoder {
    fn header(&self) -> Vec<u8> {
        self.resource.encode_to_vec()
    }

    fn encode(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>) {
        let time = u64::try_from(entry.time).unwrap_or(0);
        let level = Level::of(entry.text, entry.channel);

        let mut record = self.scope.log_records.pop().unwrap_or_default();
        record.time_unix_nano = time;
        record.observed_time_unix_nano = time;
        record.severity_number = severity_number(level);
        level.name().clone_into(&mut record.severity_text);
        set_attributes(&mut record.attributes, entry);

        let body = record.body.get_or_insert_default().string_value.get_or_insert_default();
        body.clear();
        body.push_str(&valid_text(entry.text));

        self.scope.log_records.push(record);
        // A `Vec` grows as needed.
        let _ = self.scope.encode(out);
    }
}

/// Overwrites the previous record's attributes, to avoid allocations.
fn set_attributes(attributes: &mut Vec<KeyValue>, entry: &Entry<'_>) {
    let channel = if entry.channel == Channel::Stderr { "stderr" } else { "stdout" };

    if let [iostream, offset] = attributes.as_mut_slice() {
        channel.clone_into(iostream.value.get_or_insert_default().string_value.get_or_insert_default());
        offset.value.get_or_insert_default().int_value = Some(i64::try_from(entry.offset).unwrap_or(i64::MAX));
    } else {
        *attributes = vec![text("log.iostream", channel), number("raftsman.offset", entry.offset)];
    }

    if entry.partial {
        attributes.push(text("raftsman.partial", "true"));
    }
}

fn resource(cluster_id: &str, stream: &StreamInfo) -> Resource {
    let mut attributes = vec![
        text("raftsman.cluster.id", cluster_id),
        text("raftsman.stream", &stream.id.key),
        text("host.name", &stream.id.host),
    ];

    match &stream.source {
        Source::Host => attributes.push(text("service.name", "raftsman")),
        Source::Events(namespace) => {
            attributes.extend([text("service.name", "kubernetes-events"), text("k8s.namespace.name", &namespace.name)]);
        }
        Source::Container(source) => {
            let service = source.workload.as_ref().map_or(&source.container, |workload| &workload.name);
            attributes.extend([
                text("service.name", service),
                text("k8s.node.name", &stream.id.host),
                text("k8s.namespace.name", &source.namespace.name),
                text("k8s.pod.name", &source.pod),
                text("k8s.pod.uid", &source.pod_uid),
                text("k8s.container.name", &source.container),
                number("k8s.container.restart_count", u64::from(source.restart_count)),
                text("container.image.name", &source.image),
            ]);
            if let Some(workload) = source.workload.as_ref().filter(|owner| WORKLOAD_KINDS.contains(&&*owner.kind)) {
                attributes.push(text(&format!("k8s.{}.name", workload.kind.to_lowercase()), &workload.name));
            }
            attributes.extend(source.labels.iter().map(|(key, value)| text(&format!("k8s.pod.label.{key}"), value)));
        }
    }

    Resource { attributes }
}

fn text(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { string_value: Some(value.to_owned()), int_value: None }) }
}

fn number(key: &str, value: u64) -> KeyValue {
    let int_value = Some(i64::try_from(value).unwrap_or(i64::MAX));
    KeyValue { key: key.to_owned(), value: Some(AnyValue { string_value: None, int_value }) }
}
