//! Serializes objects, lists and watch events in the negotiated format. Full objects are sent as stored; only tables
//! and partial metadata require decoding.

use super::body::streamed;
use super::chunk_queue::wait_for_turn;
use super::negotiate::{Encoding, Format, Shape};
use super::response::{self, GZIP_MIN_BYTES, HttpResponse};
use super::table::{self, Include};
use crate::read::{Event, ListPage};
use crate::write::{Api, Target};
use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{Stream, stream};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Response};
use raftsman_apimachinery::status::Status;
use raftsman_registry::kind::Strategy;
use raftsman_registry::{cbor, protobuf};
use raftsman_state::Object;
use serde_json::{Value, json};
use std::io::Write as _;
use std::sync::Arc;

/// Chunk size of a long list, in bytes. Other tasks run between chunks.
const CHUNK_SIZE: usize = 64 * 1024;
/// Chunk size when each object must be decoded, which is many times slower.
const DECODED_CHUNK_SIZE: usize = CHUNK_SIZE / 8;
/// Number of objects encoded as protobuf before yielding.
const PROTOBUF_BATCH_SIZE: usize = 16;

/// How objects are rendered in a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RenderOptions {
    /// The negotiated format.
    pub format: Format,
    /// How much of the object a table row includes.
    pub include: Include,
    /// Whether to pretty-print.
    pub pretty: bool,
}

impl RenderOptions {
    /// The current time, for the ages in a table; empty for other shapes, which do not need it.
    pub(super) fn now(self) -> String {
        if self.format.shape == Shape::Table { Api::request_time().now } else { String::new() }
    }
}

/// Renders one object as JSON in the requested shape.
pub(crate) fn object_json(kind: &dyn Strategy, object: &Object, options: RenderOptions, now: &str) -> Bytes {
    match options.format.shape {
        Shape::Object => full_object(kind, object),
        Shape::Metadata => {
            let value: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
            table::metadata(&value, options.format).to_string().into()
        }
        Shape::Table => single_row_table(kind, object, options, now, true),
    }
}

/// Returns the object as its kind presents it; usually the stored bytes.
fn full_object(kind: &dyn Strategy, object: &Object) -> Bytes {
    match kind.convert_stored(&object.json(), object.revision) {
        Some(shown) => shown.to_string().into(),
        None => object.json(),
    }
}

fn single_row_table(kind: &dyn Strategy, object: &Object, options: RenderOptions, now: &str, columns: bool) -> Bytes {
    let metadata = json!({ "resourceVersion": object.revision.to_string() });
    let row = table::row(kind, object, options, now);
    format!("{}{row}]}}", table::head(kind, options.format, &metadata, columns)).into()
}

/// Encodes one object as protobuf directly from its JSON; `None` if its kind has no protobuf schema.
fn object_protobuf(kind: &dyn Strategy, object: &Object, shape: Shape) -> Option<Bytes> {
    match shape {
        Shape::Metadata => protobuf::body_as("meta.k8s.io/v1", "PartialObjectMetadata", &object.json()),
        _ => protobuf::body(&full_object(kind, object)),
    }
}

/// Builds the response for one object.
pub(crate) fn object(
    status: u16,
    kind: &dyn Strategy,
    object: &Object,
    options: RenderOptions,
    now: &str,
) -> HttpResponse {
    if options.format.encoding == Encoding::Protobuf
        && let Some(body) = object_protobuf(kind, object, options.format.shape)
    {
        return response::compressed(
            response::bytes(status, protobuf::CONTENT_TYPE, body.clone()),
            options.format,
            body,
        );
    }
    response::negotiated(status, options.format, options.pretty, object_json(kind, object, options, now))
}

/// Produces the JSON of a list chunk by chunk.
struct ListChunks {
    kind: Arc<dyn Strategy>,
    options: RenderOptions,
    now: String,
    items: std::vec::IntoIter<Arc<Object>>,
    head: Option<String>,
    first: bool,
    ended: bool,
}

impl Iterator for ListChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        let chunk_size = if self.options.format.shape == Shape::Object { CHUNK_SIZE } else { DECODED_CHUNK_SIZE };
        let mut out = BytesMut::with_capacity(chunk_size + chunk_size / 4);
        out.extend_from_slice(self.head.take().unwrap_or_default().as_bytes());
        while out.len() < chunk_size {
            let Some(object) = self.items.next() else {
                out.extend_from_slice(b"]}\n");
                self.ended = true;
                break;
            };
            if !std::mem::take(&mut self.first) {
                out.extend_from_slice(b",");
            }
            match self.options.format.shape {
                Shape::Table => {
                    let row = table::row(&*self.kind, &object, self.options, &self.now);
                    out.extend_from_slice(row.to_string().as_bytes());
                }
                _ => out.extend_from_slice(&object_json(&*self.kind, &object, self.options, &self.now)),
            }
        }
        Some(out.freeze())
    }
}

/// Builds the response for one page of a list.
pub(crate) async fn list(target: &Target, listing: ListPage, options: RenderOptions, now: String) -> HttpResponse {
    let info = target.info();
    let mut metadata = json!({ "resourceVersion": listing.revision.to_string() });
    if let Some(token) = listing.token {
        metadata["continue"] = token.into();
    }
    if let Some(remaining) = listing.remaining {
        metadata["remainingItemCount"] = remaining.into();
    }
    let (kind, api_version) = match options.format.shape {
        Shape::Metadata => ("PartialObjectMetadataList".to_owned(), options.format.meta_api_version().to_owned()),
        _ => (target.kind.list_kind(), info.api_version()),
    };
    if options.format.encoding == Encoding::Protobuf {
        let item = match options.format.shape {
            Shape::Metadata => "PartialObjectMetadata",
            _ => info.kind,
        };
        let items = protobuf_items(&*target.kind, (&api_version, item), &listing.items).await;
        if let Some(all) = items.and_then(|items| protobuf::list(&api_version, &kind, &metadata, items)) {
            let size: usize = all.iter().map(Bytes::len).sum();
            return streaming_response(
                coalesce(all.into_iter(), CHUNK_SIZE),
                protobuf::CONTENT_TYPE,
                options.format.gzip && size >= GZIP_MIN_BYTES,
            );
        }
    }
    let size: usize = listing.items.iter().map(|object| object.json_len()).sum();
    let gzip = options.format.gzip && size >= GZIP_MIN_BYTES;
    if options.format.encoding == Encoding::Cbor {
        let head = cbor::list_head(&api_version, &kind, &metadata, listing.items.len());
        let strategy = target.kind.clone();
        let items =
            listing.items.into_iter().map(move |object| cbor::item(&object_json(&*strategy, &object, options, &now)));
        return streaming_response(
            coalesce(std::iter::once(head).chain(items), DECODED_CHUNK_SIZE),
            cbor::CONTENT_TYPE,
            gzip,
        );
    }
    let head = match options.format.shape {
        Shape::Table => table::head(&*target.kind, options.format, &metadata, true),
        _ => format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata},\"items\":["),
    };
    let chunks = ListChunks {
        kind: target.kind.clone(),
        options,
        now,
        items: listing.items.into_iter(),
        head: Some(head),
        first: true,
        ended: false,
    };
    if options.format.encoding == Encoding::Yaml || options.pretty {
        let all: Vec<u8> = chunks.flatten().collect();
        return response::negotiated(200, options.format, options.pretty, all.into());
    }
    if size < CHUNK_SIZE {
        let all: Vec<u8> = chunks.flatten().collect();
        return response::bytes(200, "application/json", all);
    }
    streaming_response(chunks, "application/json", gzip)
}

/// Encodes each object as protobuf; `None` if their kind has no protobuf schema.
async fn protobuf_items(
    kind: &dyn Strategy,
    (api_version, item): (&str, &str),
    objects: &[Arc<Object>],
) -> Option<Vec<Bytes>> {
    let mut messages = Vec::with_capacity(objects.len());
    for batch in objects.chunks(PROTOBUF_BATCH_SIZE) {
        if !messages.is_empty() {
            wait_for_turn().await;
        }
        for object in batch {
            messages.push(protobuf::message(api_version, item, &full_object(kind, object))?.into());
        }
    }
    Some(messages)
}

/// Merges small buffers into chunks of about `chunk_size` bytes.
fn coalesce(mut source: impl Iterator<Item = Bytes>, chunk_size: usize) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let mut out = BytesMut::with_capacity(chunk_size + chunk_size / 4);
        while out.len() < chunk_size
            && let Some(bytes) = source.next()
        {
            out.extend_from_slice(&bytes);
        }
        (!out.is_empty()).then(|| out.freeze())
    })
}

/// Produces the next chunk only after the previous one was consumed and other tasks could run.
fn throttled(source: impl Iterator<Item = Bytes> + Send + 'static) -> impl Stream<Item = Bytes> + Send + 'static {
    stream::unfold((source, false), |(mut source, mut started)| async move {
        loop {
            if std::mem::replace(&mut started, true) {
                wait_for_turn().await;
            }
            let chunk = source.next()?;
            if !chunk.is_empty() {
                return Some((chunk, (source, started)));
            }
        }
    })
}

fn streaming_response(
    source: impl Iterator<Item = Bytes> + Send + 'static,
    content_type: &'static str,
    gzip: bool,
) -> HttpResponse {
    let body = if gzip { streamed(throttled(gzipped(source))) } else { streamed(throttled(source)) };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if gzip {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Compresses with gzip, one output chunk per input chunk. Some are empty, because the encoder buffers.
fn gzipped(mut source: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    std::iter::from_fn(move || {
        let mut gzip = encoder.take()?;
        match source.next() {
            // Writing to a vector does not fail.
            Some(bytes) => {
                let _ = gzip.write_all(&bytes);
                let ready = std::mem::take(gzip.get_mut());
                encoder = Some(gzip);
                Some(Bytes::from(ready))
            }
            None => gzip.finish().ok().map(Bytes::from),
        }
    })
}

/// Encodes one watch event. With `columns`, a table includes its column definitions, as the first event of a watch
/// does.
pub(crate) fn event_line(
    kind: &dyn Strategy,
    event: &Event,
    options: RenderOptions,
    now: &str,
    columns: bool,
) -> Bytes {
    let object = match options.format.shape {
        _ if options.format.encoding == Encoding::Protobuf => {
            return frame(event.kind.as_str(), object_protobuf(kind, &event.object, options.format.shape));
        }
        Shape::Table => single_row_table(kind, &event.object, options, now, columns),
        _ => object_json(kind, &event.object, options, now),
    };
    line(event.kind.as_str(), &object, options.format)
}

/// Encodes a watch event as a protobuf frame. Every watchable kind has a protobuf schema, so `None` is an internal
/// error.
fn frame(event_type: &str, object: Option<Bytes>) -> Bytes {
    if let Some(object) = object {
        return protobuf::event(event_type, &object);
    }
    let status =
        Status::internal("the object cannot be encoded as protobuf: request JSON instead").to_json().to_string();
    protobuf::event("ERROR", &protobuf::body(status.as_bytes()).unwrap_or_default())
}

/// Encodes a watch event of any type from the object's JSON: as a line, or as a frame in a binary encoding.
pub(crate) fn line(event_type: &str, object: &[u8], format: Format) -> Bytes {
    match format.encoding {
        Encoding::Protobuf => return frame(event_type, protobuf::body(object)),
        Encoding::Cbor => return cbor::event(event_type, &cbor::body(object)),
        Encoding::Json | Encoding::Yaml => {}
    }
    let mut out = BytesMut::with_capacity(object.len() + 40);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(event_type.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
    out.freeze()
}

/// Encodes a `BOOKMARK` event.
pub(crate) fn bookmark(kind: &dyn Strategy, revision: u64, initial_end: bool, options: RenderOptions) -> Bytes {
    let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
    if initial_end {
        metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
    }
    let info = kind.info();
    let object = match options.format.shape {
        Shape::Table => {
            // Clients look for the annotation in a row.
            let row = initial_end.then(|| table::blank_row(kind, &metadata, options.format).to_string());
            format!("{}{}]}}", table::head(kind, options.format, &metadata, false), row.unwrap_or_default())
        }
        Shape::Metadata => {
            json!({ "kind": "PartialObjectMetadata", "apiVersion": options.format.meta_api_version(), "metadata": metadata })
                .to_string()
        }
        Shape::Object => {
            json!({ "kind": info.kind, "apiVersion": info.api_version(), "metadata": metadata }).to_string()
        }
    };
    line("BOOKMARK", object.as_bytes(), options.format)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_registry::registry;

    #[test]
    fn table_bookmark_marks_the_end_of_initial_events_in_a_row() {
        let secrets = registry::by_kind("", "v1", "Secret").unwrap();
        let format = Format { shape: Shape::Table, ..Format::default() };
        let rows = |initial_end: bool| {
            let line = bookmark(&**secrets, 7, initial_end, RenderOptions { format, ..RenderOptions::default() });
            serde_json::from_slice::<Value>(&line).unwrap()["object"]["rows"].clone()
        };
        assert_eq!(rows(true)[0]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
        assert_eq!(rows(false), json!([]));
    }
}
