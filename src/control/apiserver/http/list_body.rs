//! List responses. Objects are serialized as the client reads, so a long list is never in memory as a whole.

use super::body::streamed;
use super::chunk_queue::Throttle;
use super::negotiate::{Encoding, Shape};
use super::render::{RenderOptions, full_object, object_json};
use super::response::{self, GZIP_MIN_BYTES, HttpResponse};
use super::table::{self, Columns};
use crate::read::ListPage;
use crate::write::Target;
use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{Stream, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use raftsman_resources::kind::{Schema, Strategy};
use raftsman_resources::{cbor, protobuf};
use raftsman_state::Object;
use serde_json::{Value, json};
use std::io::Write as _;
use std::iter::once;
use std::sync::Arc;

/// Chunk size of a long list, in bytes. Other tasks run between chunks.
const CHUNK_SIZE: usize = 64 * 1024;
/// Chunk size when each object must be decoded, which is many times slower.
const DECODED_CHUNK_SIZE: usize = CHUNK_SIZE / 8;
/// Number of objects encoded as protobuf before yielding.
const PROTOBUF_BATCH_SIZE: usize = 16;
/// A protobuf list starts with its length. Items beyond this many bytes are encoded twice: to measure and to send them.
const MAX_RETAINED_PROTOBUF_BYTES: usize = 8 << 20;

/// Consecutive parts of a response body.
type Pieces = Box<dyn Iterator<Item = Bytes> + Send>;

/// Builds the response for one page of a list.
pub(super) async fn list(target: &Target, listing: ListPage, options: RenderOptions, now: String) -> HttpResponse {
    let ListPage { items, revision, token, remaining } = listing;
    let info = target.info();
    let format = options.format;

    let mut metadata = json!({ "resourceVersion": revision.to_string() });
    // As upstream, the last page of custom resources has an empty token.
    let always_has_token = format.shape == Shape::Object && matches!(target.kind.schema(), Schema::Custom(_));
    if token.is_some() || always_has_token {
        metadata["continue"] = token.unwrap_or_default().into();
    }
    if let Some(remaining) = remaining {
        metadata["remainingItemCount"] = remaining.into();
    }

    let (kind, item_kind, api_version) = match format.shape {
        Shape::Metadata => {
            ("PartialObjectMetadataList".to_owned(), "PartialObjectMetadata", format.meta_api_version().to_owned())
        }
        _ => (target.kind.list_kind(), info.kind, info.api_version()),
    };

    if format.encoding == Encoding::Protobuf {
        let encoder = ProtobufEncoder { kind: target.kind.clone(), api_version: api_version.clone(), item_kind };
        if let Some((retained, size)) = encoder.measure(&items, MAX_RETAINED_PROTOBUF_BYTES).await
            && let Some(envelope) = protobuf::list_envelope(&api_version, &kind, &metadata, size)
        {
            let chunks = encoder.into_chunks(envelope, retained, items);
            return streaming_response(chunks, protobuf::CONTENT_TYPE, format.gzip && size >= GZIP_MIN_BYTES);
        }
    }

    let count = items.len();
    let size = items.iter().map(|object| object.json_len()).sum::<usize>();
    let gzip = format.gzip && size >= GZIP_MIN_BYTES;

    let mut items = json_items(target.kind.clone(), items, options, now);
    // As upstream, only custom resources have `kind` and `apiVersion` in a list.
    if format.shape == Shape::Object && matches!(target.kind.schema(), Schema::BuiltIn(_)) {
        let stored_prefix = format!(r#"{{"kind":"{item_kind}","apiVersion":"{api_version}","#);
        items = Box::new(items.map(move |item| without_type(&item, &stored_prefix)));
    }

    if format.encoding == Encoding::Cbor {
        let head = cbor::list_head(&api_version, &kind, &metadata, count);
        let pieces = Box::new(once(head).chain(items.map(|item| cbor::item(&item))));
        return streaming_response(coalesce(pieces, DECODED_CHUNK_SIZE), cbor::CONTENT_TYPE, gzip);
    }

    let (head, field) = match format.shape {
        Shape::Table => (table::head(&*target.kind, format, &metadata, Columns::Included), "rows"),
        _ => (format!(r#"{{"kind":"{kind}","apiVersion":"{api_version}","metadata":{metadata},"items":["#), "items"),
    };
    let (content_type, pieces) = match format.encoding {
        Encoding::Yaml => ("application/yaml", yaml(&other_fields(&head, field), field, items, count == 0)),
        _ if options.pretty => ("application/json", pretty_json(&other_fields(&head, field), field, items)),
        _ => ("application/json", joined(head, items, "]}\n")),
    };

    if size < CHUNK_SIZE {
        return response::bytes(200, content_type, pieces.collect::<Vec<Bytes>>().concat());
    }
    let is_as_stored = format.shape == Shape::Object && format.encoding != Encoding::Yaml && !options.pretty;
    streaming_response(coalesce(pieces, if is_as_stored { CHUNK_SIZE } else { DECODED_CHUNK_SIZE }), content_type, gzip)
}

/// The JSON of each item or table row.
fn json_items(kind: Arc<dyn Strategy>, objects: Vec<Arc<Object>>, options: RenderOptions, now: String) -> Pieces {
    Box::new(objects.into_iter().map(move |object| match options.format.shape {
        Shape::Table => Bytes::from(table::row(&*kind, &object, options, &now).to_string()),
        _ => object_json(&*kind, &object, options, &now),
    }))
}

/// Removes `kind` and `apiVersion`. Stored objects begin with them, so only converted ones need parsing.
fn without_type(item: &[u8], stored_prefix: &str) -> Bytes {
    if let Some(rest) = item.strip_prefix(stored_prefix.as_bytes()) {
        return [b"{".as_slice(), rest].concat().into();
    }

    let mut object = parse(item);
    if let Some(fields) = object.as_object_mut() {
        fields.remove("kind");
        fields.remove("apiVersion");
    }
    object.to_string().into()
}

/// `head`, the items separated by commas, and `tail`.
fn joined(head: String, items: Pieces, tail: &'static str) -> Pieces {
    let separated = items.flat_map(|item| [Bytes::from_static(b","), item]).skip(1);
    Box::new(once(Bytes::from(head)).chain(separated).chain(once(Bytes::from(tail))))
}

/// Parses a list's JSON up to its array `field`, and returns the fields before it.
fn other_fields(head: &str, field: &str) -> Value {
    let mut list: Value = serde_json::from_str(&format!("{head}]}}")).unwrap_or_default();
    if let Some(fields) = list.as_object_mut() {
        fields.remove(field);
    }
    list
}

fn parse(item: &[u8]) -> Value {
    serde_json::from_slice(item).unwrap_or_default()
}

fn pretty_json(other_fields: &Value, field: &str, items: Pieces) -> Pieces {
    let others = format!("{other_fields:#}");
    let head = format!("{},\n  \"{field}\": [", others.strip_suffix("\n}").unwrap_or(&others));
    // Line breaks inside strings are escaped, so all others can be indented.
    let items = items.map(|item| Bytes::from(format!("\n{:#}", parse(&item)).replace('\n', "\n    ")));
    joined(head, Box::new(items), "\n  ]\n}")
}

fn yaml(other_fields: &Value, field: &str, items: Pieces, is_empty: bool) -> Pieces {
    let others = raftsman_apimachinery::yaml::write(other_fields);
    let head = format!("{others}{field}:{}\n", if is_empty { " []" } else { "" });
    let items = items.map(|item| Bytes::from(raftsman_apimachinery::yaml::write(&Value::Array(vec![parse(&item)]))));
    Box::new(once(Bytes::from(head)).chain(items))
}

/// Encodes the items of a protobuf list.
struct ProtobufEncoder {
    kind: Arc<dyn Strategy>,
    api_version: String,
    item_kind: &'static str,
}

impl ProtobufEncoder {
    /// `None` if the kind has no protobuf schema.
    fn item(&self, object: &Object) -> Option<Bytes> {
        let message = protobuf::message(&self.api_version, self.item_kind, &full_object(&*self.kind, object))?;
        Some(protobuf::list_item(&message))
    }

    /// Returns the first items, up to `max_retained` bytes, and the size of all items.
    async fn measure(&self, objects: &[Arc<Object>], max_retained: usize) -> Option<(Vec<Bytes>, usize)> {
        let mut retained = Vec::new();
        let mut size = 0;
        let mut throttle = Throttle::new();

        for batch in objects.chunks(PROTOBUF_BATCH_SIZE) {
            throttle.ready().await;
            for object in batch {
                let item = self.item(object)?;
                size += item.len();
                if size <= max_retained {
                    retained.push(item);
                }
            }
        }

        Some((retained, size))
    }

    fn into_chunks(self, (head, tail): (Bytes, Bytes), retained: Vec<Bytes>, objects: Vec<Arc<Object>>) -> Pieces {
        // Encoding is deterministic, and `measure` has encoded every object.
        let rest = objects.into_iter().skip(retained.len()).filter_map(move |object| self.item(&object));
        let pieces = Box::new(once(head).chain(retained).chain(rest).chain(once(tail)));
        coalesce(pieces, CHUNK_SIZE / 2)
    }
}

/// Merges small buffers into chunks of about `chunk_size` bytes.
fn coalesce(source: Pieces, chunk_size: usize) -> Pieces {
    let mut source = source.fuse();
    Box::new(std::iter::from_fn(move || {
        let mut out = BytesMut::with_capacity(chunk_size + chunk_size / 4);
        while out.len() < chunk_size
            && let Some(bytes) = source.next()
        {
            out.extend_from_slice(&bytes);
        }
        (!out.is_empty()).then(|| out.freeze())
    }))
}

/// Produces the next chunk only after the previous one was consumed, and lets other tasks run in between.
fn throttled(source: impl Iterator<Item = Bytes> + Send + 'static) -> impl Stream<Item = Bytes> + Send + 'static {
    stream::unfold((source, Throttle::new()), |(mut source, mut throttle)| async move {
        loop {
            throttle.ready().await;
            let chunk = source.next()?;
            if !chunk.is_empty() {
                return Some((chunk, (source, throttle)));
            }
        }
    })
}

fn streaming_response(source: Pieces, content_type: &'static str, gzip: bool) -> HttpResponse {
    let body = if gzip { streamed(throttled(gzipped(source))) } else { streamed(throttled(source)) };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if gzip {
        response::mark_compressed(response.headers_mut());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::client::client;

    #[tokio::test]
    async fn built_in_items_have_no_type() {
        let c = client().await;
        let mut expected = c.get("/api/v1/namespaces/default").await;
        let fields = expected.as_object_mut().unwrap();
        assert!(fields.remove("kind").is_some() && fields.remove("apiVersion").is_some());

        assert_eq!(c.get("/api/v1/namespaces").await["items"][0], expected);
    }

    #[tokio::test]
    async fn protobuf_list_is_the_same_however_much_is_retained() {
        let c = client().await;
        for number in 0..40 {
            c.create_config_map(&format!("m{number}"), "x").await;
        }
        let target = Target::named("", "v1", "configmaps", "default", "").unwrap();
        let objects: Vec<_> = c.handler.api.store().view().list(&target.resource(), None).cloned().collect();

        let mut bodies = Vec::new();
        for max_retained in [usize::MAX, 1000, 0] {
            let encoder =
                ProtobufEncoder { kind: target.kind.clone(), api_version: "v1".to_owned(), item_kind: "ConfigMap" };
            let (retained, size) = encoder.measure(&objects, max_retained).await.unwrap();
            assert!(retained.concat().len() <= max_retained && size > 1000);

            let chunks = encoder.into_chunks((Bytes::new(), Bytes::new()), retained, objects.clone());
            bodies.push(chunks.collect::<Vec<Bytes>>().concat());
            assert_eq!((bodies[0].len(), bodies.last()), (size, bodies.first()));
        }
    }
}
