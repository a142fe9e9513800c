//! The bulk and search APIs of OpenSearch and Elasticsearch.
//!
//! An entry's own date selects its index and its position gives its `_id`, so sending it again creates no duplicate.
//! Writes go through an alias with `require_alias`. That keeps the server from creating an index with guessed field
//! types, in which a first message that looks like a date would make it reject all others.

use super::batch::Batch;
use super::document::{self, Document, StreamFields};
use super::error::{ResponseError, SinkError};
use super::http::{HttpClient, Response};
use super::joiner::Entry;
use super::sink::{Encoder, LogSink, Receipt, TimeFormatter, valid_text};
use crate::line::Level;
use crate::model::{Channel, StreamInfo};
use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write as _;

/// An error's `reason` is left out, because it quotes the document.
const BULK_PATH: &str =
    "_bulk?require_alias=true&filter_path=items.*.status,items.*.error.type,items.*.error.caused_by.type";

/// The errors that a retry cannot fix. Others with status 400 can pass, such as that of a missing ingest pipeline.
const DOCUMENT_ERRORS: [&str; 4] = [
    "mapper_parsing_exception",
    "document_parsing_exception",
    "strict_dynamic_mapping_exception",
    "max_bytes_length_exceeded_exception",
];

/// How long after the end of its day an index is expected to accept documents. Later, a closed or read-only index is
/// taken to be archived: waiting for it would hold up all newer lines for good.
const INDEX_GRACE_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// The length of `YYYY-MM-DD`.
const DATE_LENGTH: usize = 10;

/// A client for one cluster's documents.
pub struct OpenSearch {
    http: HttpClient,
    url: String,
    index_prefix: String,
    cluster_id: String,
}

/// A search result.
#[derive(Debug, Clone, Deserialize)]
pub struct Hit {
    #[serde(rename = "_source")]
    pub document: Document,
    /// The `search_after` of the next page.
    #[serde(default)]
    pub sort: Vec<Value>,
}

#[derive(Deserialize)]
struct SearchResponse {
    timed_out: bool,
    #[serde(rename = "_shards")]
    shards: Shards,
    hits: Hits,
}

#[derive(Deserialize)]
struct Shards {
    failed: u64,
}

#[derive(Deserialize)]
struct Hits {
    hits: Vec<Hit>,
}

#[derive(Deserialize)]
struct BulkResponse {
    items: Vec<BulkItem>,
}

#[derive(Deserialize)]
struct BulkItem {
    create: ItemResult,
}

#[derive(Deserialize)]
struct ItemResult {
    status: u16,
    error: Option<ErrorCause>,
}

#[derive(Deserialize)]
struct ErrorResponse {
    error: ErrorCause,
}

#[derive(Default, Deserialize)]
struct ErrorCause {
    #[serde(rename = "type")]
    kind: String,
    caused_by: Option<Box<ErrorCause>>,
}

impl ErrorCause {
    fn is_about_document(&self) -> bool {
        DOCUMENT_ERRORS.contains(&self.kind.as_str())
            || self.caused_by.as_ref().is_some_and(|cause| cause.is_about_document())
    }
}

impl OpenSearch {
    /// Does no I/O: certificates and credentials are read for the first request.
    pub fn new(config: &raftsman_config::LogSink, cluster_id: &str) -> Self {
        Self {
            http: HttpClient::new(config),
            url: config.url.trim_end_matches('/').to_owned(),
            index_prefix: config.index_prefix().to_owned(),
            cluster_id: cluster_id.to_owned(),
        }
    }

    /// Runs a `_search` request, whose `query` is restricted to this cluster. Sorting by `@timestamp`, `host`,
    /// `streamKey` and `offset` gives a stable order. Every host can write documents, so check each hit.
    ///
    /// # Errors
    /// The request failed, its result is incomplete, or the response exceeds 32 MiB.
    pub async fn search(&self, mut request: Value) -> Result<Vec<Hit>, SinkError> {
        let mut filter = vec![json!({ "term": { "clusterId": self.cluster_id } })];
        if let Some(fields) = request.as_object_mut() {
            filter.extend(fields.remove("query"));
            fields.insert("query".to_owned(), json!({ "bool": { "filter": filter } }));
        }

        let path = format!("{}-*/_search?ignore_unavailable=true", self.index_prefix);
        let body = self.request_json(Method::POST, &path, &request).await?.into_body()?;
        let response: SearchResponse = parse(&body)?;
        if response.timed_out || response.shards.failed > 0 {
            return Err(ResponseError::IncompleteSearch.into());
        }

        Ok(response.hits.hits)
    }

    async fn request_json(&self, method: Method, path: &str, body: &Value) -> Result<Response, SinkError> {
        let url = format!("{}/{path}", self.url);
        self.http.request(method, &url, "application/json", body.to_string().into_bytes()).await
    }

    /// The start of every action line. The date follows it.
    fn action_prefix(&self) -> String {
        format!(r#"{{"create":{{"_index":"{}-"#, self.index_prefix)
    }

    /// Creates a day's index and its alias, unless they exist.
    async fn create_index(&self, date: &str) -> Result<(), SinkError> {
        let index = format!("{}-{date}", self.index_prefix);
        let alias = format!("{index}-write");
        let definition = json!({ "mappings": document::mappings(), "aliases": { alias.as_str(): {} } });

        let mut response = self.request_json(Method::PUT, &index, &definition).await?;
        if error_type(&response).is_some_and(|kind| kind == "resource_already_exists_exception") {
            let actions = json!({ "actions": [{ "add": { "index": index, "alias": alias } }] });
            response = self.request_json(Method::POST, "_aliases", &actions).await?;
        }

        let error_type = error_type(&response);
        let failed = |error| SinkError::CreateIndex { index, error_type, source: Box::new(error) };
        response.into_body().map(drop).map_err(failed)
    }
}

#[async_trait]
impl LogSink for OpenSearch {
    fn deduplicates(&self) -> bool {
        true
    }

    fn encoder(&self, stream: &StreamInfo) -> Box<dyn Encoder> {
        let fields = serde_json::to_string(&StreamFields::new(&self.cluster_id, stream)).unwrap_or_default();
        Box::new(BulkEncoder {
            action_prefix: self.action_prefix(),
            stream_hash: format!("{:032x}", stream_hash(&[&*self.cluster_id, &*stream.id.host, &*stream.id.key])),
            stream_fields: fields.strip_prefix('{').unwrap_or_default().to_owned(),
            times: TimeFormatter::default(),
        })
    }

    async fn send(&self, batch: &Batch) -> Result<Receipt, SinkError> {
        let url = format!("{}/{BULK_PATH}", self.url);
        let body = self.http.request(Method::POST, &url, "application/x-ndjson", batch.concat()).await?.into_body()?;
        let BulkResponse { items } = parse(&body)?;
        if items.len() != batch.count() {
            return Err(ResponseError::ResultCount { results: items.len(), documents: batch.count() }.into());
        }

        let date_start = self.action_prefix().len();
        let mut receipt = Receipt::default();
        let mut missing_dates = BTreeSet::new();
        for (position, (BulkItem { create }, entry)) in items.into_iter().zip(batch.entries()).enumerate() {
            let ItemResult { status, error } = create;
            if matches!(status, 200..=299 | 409) {
                continue;
            }

            let date = valid_text(entry.get(date_start..date_start + DATE_LENGTH).unwrap_or_default());
            let error = error.unwrap_or_default();
            match (status, error.kind.as_str()) {
                (404, _) => {
                    missing_dates.insert(date.into_owned());
                    receipt.retry.push(position);
                    continue;
                }
                (400, _) if error.is_about_document() => receipt.rejected += 1,
                // A full disk blocks with status 429.
                (400, "index_closed_exception") | (403, "cluster_block_exception") if is_archived(&date) => {
                    receipt.rejected += 1;
                }
                _ => receipt.retry.push(position),
            }

            receipt.reason.get_or_insert_with(|| {
                format!(
                    "a document for the index {}-{date} failed with status {status} ({})",
                    self.index_prefix, error.kind
                )
            });
        }

        for date in missing_dates {
            if let Err(error) = self.create_index(&date).await {
                receipt.reason = Some(error.to_string());
                break;
            }
        }

        Ok(receipt)
    }
}

struct BulkEncoder {
    action_prefix: String,
    stream_hash: String,
    /// The stream's fields and the document's closing brace.
    stream_fields: String,
    times: TimeFormatter,
}

impl Encoder for BulkEncoder {
    // Writing to a `Vec` cannot fail.
    fn encode(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>) {
        let Entry { offset, last_offset, time, .. } = *entry;
        let timestamp = self.times.format(time, 9);

        out.extend_from_slice(self.action_prefix.as_bytes());
        out.extend_from_slice(timestamp.get(..DATE_LENGTH).unwrap_or_default().as_bytes());
        // With the length in the ID, an entry that is joined differently the second time is duplicated, not lost. The
        // time distinguishes offsets that were used again after a power loss.
        let _ =
            writeln!(out, r#"-write","_id":"{}-{offset:x}-{:x}-{time:x}"}}}}"#, self.stream_hash, last_offset - offset);

        let channel = if entry.channel == Channel::Stderr { "stderr" } else { "stdout" };
        let level = Level::of(entry.text, entry.channel).name();
        for part in [r#"{"@timestamp":""#, timestamp, r#"","channel":""#, channel, r#"","level":""#, level] {
            out.extend_from_slice(part.as_bytes());
        }
        let _ = write!(out, r#"","offset":{offset},"#);
        if last_offset != offset {
            let _ = write!(out, r#""lastOffset":{last_offset},"#);
        }
        if entry.partial {
            out.extend_from_slice(br#""partial":true,"#);
        }

        out.extend_from_slice(br#""message":"#);
        let _ = serde_json::to_writer(&mut *out, &*valid_text(entry.text));
        out.push(b',');
        out.extend_from_slice(self.stream_fields.as_bytes());
        out.push(b'\n');
    }
}

/// FNV-1a. It must be the same in every version, and keeps `_id` below its limit of 512 bytes.
fn stream_hash(parts: &[&str]) -> u128 {
    const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    bytes.fold(OFFSET_BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME))
}

fn is_archived(date: &str) -> bool {
    let start = format!("{date}T00:00:00Z").parse::<Timestamp>();
    start
        .is_ok_and(|start| Timestamp::now().duration_since(start) > SignedDuration::from_hours(24) + INDEX_GRACE_PERIOD)
}

fn error_type(response: &Response) -> Option<String> {
    parse::<ErrorResponse>(&response.body).ok().map(|body| body.error.kind)
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ResponseError> {
    serde_json::from_slice(body).map_err(|_| ResponseError::NotOpenSearch)
}
