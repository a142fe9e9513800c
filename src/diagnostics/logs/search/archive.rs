//! Searches OpenSearch for the lines that no host retains any longer.
//!
//! OpenSearch selects by metadata and time. An analyzed field can neither find substrings nor run the same regular
//! expressions, so OpenSearch only narrows the documents by their words, and the master matches the text.
//! Lines that the sink joined into one document count as one line.

use super::api::{SourceKind, format_time};
use super::catalog::Retained;
use super::host::Messages;
use super::matcher::Matcher;
use super::merge::Found;
use super::names::{WorkloadName, is_pod_pattern};
use super::query::Query;
use crate::model::{Channel, StreamId};
use crate::ship::SinkError;
use crate::ship::document::Document;
use crate::ship::opensearch::OpenSearch;
use futures::{StreamExt as _, stream};
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_config::{LogSink, LogSinkKind};
use raftsman_proto::v1::FoundLogLine;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

const PAGE_DOCUMENTS: usize = 1000;
const MAX_DOCUMENTS: usize = 200_000;
/// Keeps a request below OpenSearch's limit of 1,024 clauses. The master drops the duplicates that the others cause.
const MAX_EXCLUSIONS: usize = 200;
/// The standard analyzer cuts a word after this many characters.
const MAX_TOKEN_CHARS: usize = 255;
/// Shorter words are in most documents; a longer one is searched by its start.
const WORD_CHARS: std::ops::RangeInclusive<usize> = 3..=32;

pub struct Archive {
    name: Arc<str>,
    client: Arc<OpenSearch>,
}

impl Archive {
    /// The first sink of the type `opensearch`, if there is one.
    pub fn from_sinks(sinks: &[LogSink], cluster_id: &str) -> Option<Self> {
        let sink = sinks.iter().find(|sink| sink.kind == LogSinkKind::OpenSearch)?;
        Some(Self { name: format!("sink {}", sink.name).into(), client: Arc::new(OpenSearch::new(sink, cluster_id)) })
    }

    pub(super) fn name(&self) -> Arc<str> {
        self.name.clone()
    }

    /// Returns pages of matching lines, in the query's order. The caller authorizes them.
    pub(super) fn search(&self, query: &Query, retained: &[Retained]) -> Messages<Vec<Found>> {
        let matcher = match Matcher::new(query) {
            Ok(matcher) => matcher,
            Err(error) => return stream::iter([Err(Status::invalid_argument(error.to_string()))]).boxed(),
        };

        let request = Some(request(query, retained));
        let client = self.client.clone();
        let has_context = query.offset.is_some();
        let pager = Pager { client, matcher, has_context, request, page_size: PAGE_DOCUMENTS, read: 0, last: None };

        stream::unfold(pager, |mut pager| async move {
            let request = pager.request.take()?;
            let page = pager.next_page(request).await;
            Some((page, pager))
        })
        .boxed()
    }
}

struct Pager {
    client: Arc<OpenSearch>,
    matcher: Matcher,
    /// The request selects one line and its neighbors, so a document that does not match is context.
    has_context: bool,
    /// `None` after the last page.
    request: Option<Value>,
    page_size: usize,
    read: usize,
    /// The previous line. A node and a master that ship the same line may join it differently, and so store it twice.
    last: Option<(StreamId, u64)>,
}

impl Pager {
    async fn next_page(&mut self, mut request: Value) -> Result<Vec<Found>, Status> {
        if self.read >= MAX_DOCUMENTS {
            let message = format!("stopped after {MAX_DOCUMENTS} documents; narrow the time range or the pods");
            return Err(Status::resource_exhausted(message));
        }

        request["size"] = self.page_size.into();
        let hits = match self.client.search(request.clone()).await {
            Err(SinkError::ResponseTooLarge(_)) if self.page_size > 1 => {
                self.page_size = self.page_size.div_ceil(8);
                self.request = Some(request);
                return Ok(Vec::new());
            }
            result => result.map_err(|error| Status::unavailable(error.to_string()))?,
        };

        self.read += hits.len();
        if let Some(last) = hits.last().filter(|_| hits.len() >= self.page_size) {
            request["search_after"] = Value::Array(last.sort.clone());
            self.request = Some(request);
        }

        Ok(hits.into_iter().filter_map(|hit| self.accept(hit.document)).collect())
    }

    fn accept(&mut self, document: Document) -> Option<Found> {
        let time = document.time()?;
        let is_match = self.matcher.matches(document.offset, time, document.channel, document.message.as_bytes());
        if !is_match && !self.has_context {
            return None;
        }

        let info = Arc::new(document.stream.to_info()?);
        let name = Some((info.id.clone(), document.offset));
        if std::mem::replace(&mut self.last, name) == self.last {
            return None;
        }

        let line = FoundLogLine {
            range: 0,
            offset: document.offset,
            position: document.last_offset.unwrap_or(document.offset),
            time,
            stderr: document.channel == Channel::Stderr,
            partial: document.partial,
            context: !is_match,
            text: document.message.into(),
        };
        Some(Found { info, line, is_archived: true })
    }
}

fn request(query: &Query, retained: &[Retained]) -> Value {
    let order = if query.is_newest_first() { "desc" } else { "asc" };
    let sort = ["@timestamp", "host", "streamKey", "offset"].map(|field| json!({ field: order }));
    json!({
        "track_total_hits": false,
        "sort": sort,
        "query": { "bool": { "filter": filters(query), "must_not": exclusions(retained) } },
    })
}

fn term(field: &str, value: &str) -> Value {
    json!({ "term": { field: value } })
}

/// These may select more than the query does: the master filters each document again.
fn filters(query: &Query) -> Vec<Value> {
    let source = match query.source {
        SourceKind::Containers => "container",
        SourceKind::Events => "events",
        SourceKind::Hosts => "host",
    };
    let terms = [
        ("source", Some(source)),
        ("namespace", query.namespace.as_deref()),
        ("pod", query.exact_pod()),
        ("container", query.container.as_deref()),
        ("host", query.node.as_deref()),
        ("streamKey", query.stream.as_ref().map(|id| &*id.key)),
    ];
    let mut filters: Vec<Value> = terms.into_iter().filter_map(|(field, value)| Some(term(field, value?))).collect();
    if !query.namespaces.is_empty() {
        filters.push(json!({ "terms": { "namespace": query.namespaces } }));
    }
    if let Some(pattern) = query.pod.as_deref().filter(|pod| is_pod_pattern(pod)) {
        filters.push(json!({ "wildcard": { "pod": pattern } }));
    }
    if let Some(Ok(workload)) = query.workload.as_deref().map(WorkloadName::parse) {
        let names: Vec<&str> = workload.owner_name().into_iter().chain([workload.name.as_str()]).collect();
        filters.push(json!({ "terms": { "workloadName": names } }));
    }

    let literal = query.regexes.iter().filter(|pattern| regex::escape(pattern) == **pattern);
    filters.extend(
        query.texts.iter().chain(literal).filter(|_| query.offset.is_none()).filter_map(|text| may_contain(text)),
    );
    for (operator, bound) in [("gte", query.since), ("lt", query.until)] {
        filters.extend(bound.map(|time| json!({ "range": { "@timestamp": { operator: format_time(time.max(0)) } } })));
    }
    if let Some(offset) = query.offset {
        let context = query.context as u64;
        let first = offset.saturating_sub(context);
        let last = offset.saturating_add(context);
        filters.push(json!({ "range": { "offset": { "gte": first, "lte": last } } }));
    }
    let selector = query.label_selector.as_deref().and_then(|text| Selector::parse(text).ok()).unwrap_or_default();
    for requirement in selector.requirements().iter().filter(|requirement| requirement.operator == Operator::In) {
        let labels: Vec<String> =
            requirement.values.iter().map(|value| format!("{}={value}", requirement.key)).collect();
        filters.push(json!({ "terms": { "labels": labels } }));
    }
    filters
}

/// Selects at least the documents that contain `text`, in any case. The analyzer keeps a run of ASCII letters and digits
/// within one token, unless it cuts that token for its length.
fn may_contain(text: &str) -> Option<Value> {
    let word = text.split(|character: char| !character.is_ascii_alphanumeric()).max_by_key(|word| word.len())?;
    let word = word[..word.len().min(*WORD_CHARS.end())].to_ascii_lowercase();
    let has_word = json!({ "wildcard": { "message": format!("*{word}*") } });
    let has_cut_token = json!({ "regexp": { "message": format!(".{{{MAX_TOKEN_CHARS}}}") } });
    WORD_CHARS.contains(&word.len()).then(|| json!({ "bool": { "should": [has_word, has_cut_token] } }))
}

fn exclusions(retained: &[Retained]) -> Vec<Value> {
    let mut complete: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Retained { id, .. } in retained.iter().filter(|stream| stream.is_complete) {
        complete.entry(&*id.host).or_default().push(&*id.key);
    }
    let streams =
        complete.into_iter().map(|(host, keys)| vec![term("host", host), json!({ "terms": { "streamKey": keys } })]);
    let ranges = retained.iter().filter(|stream| !stream.is_complete).map(|Retained { id, range, .. }| {
        let offsets = json!({ "range": { "offset": { "gte": range.start, "lt": range.end } } });
        vec![term("host", &id.host), term("streamKey", &id.key), offsets]
    });
    streams.chain(ranges).take(MAX_EXCLUSIONS).map(|filter| json!({ "bool": { "filter": filter } })).collect()
}
