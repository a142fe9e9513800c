//! Objects as the client asked for them. Whole objects are the stored bytes; only tables and metadata decode them.

use super::answer::{self, Answer, GZIP_FROM};
use super::body::pieces;
use super::negotiate::{Encoding, Format, Shape};
use super::table::{self, Include};
use super::turns::turn;
use crate::read::{Event, Listing};
use crate::write::{Api, Target};
use crate::{cbor, protobuf};
use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{Stream, stream};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Response};
use raftsman_api::kind::Strategy;
use raftsman_api::status::Status;
use raftsman_state::Object;
use serde_json::{Value, json};
use std::io::Write as _;
use std::sync::Arc;

/// Pieces of a long list, in bytes. Other tasks have their turn after each.
const PIECE: usize = 64 * 1024;
/// The same where each object must be decoded, which takes many times as long.
const DECODED: usize = PIECE / 8;
/// Objects that are written as protobuf in one turn.
const WRITTEN: usize = 16;

/// The form of objects in an answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Form {
    /// The client's wish.
    pub format: Format,
    /// What of the object stands in a table's rows.
    pub include: Include,
    /// With line breaks.
    pub pretty: bool,
}

impl Form {
    /// The time that a table's ages are reckoned by; nothing else needs it.
    pub(super) fn now(self) -> String {
        if self.format.shape == Shape::Table { Api::moment().now } else { String::new() }
    }
}

/// One object in its form, as JSON.
pub(crate) fn object_json(kind: &dyn Strategy, object: &Object, form: Form, now: &str) -> Bytes {
    match form.format.shape {
        Shape::Object => whole(kind, object),
        Shape::Metadata => {
            let value: Value = serde_json::from_slice(&object.json).unwrap_or_default();
            table::metadata(&value, form.format).to_string().into()
        }
        Shape::Table => one_row(kind, object, form, now, true),
    }
}

/// The object as its kind shows it: mostly the stored bytes.
fn whole(kind: &dyn Strategy, object: &Object) -> Bytes {
    match kind.shown(&object.json, object.revision) {
        Some(shown) => shown.to_string().into(),
        None => object.json.clone(),
    }
}

fn one_row(kind: &dyn Strategy, object: &Object, form: Form, now: &str, columns: bool) -> Bytes {
    let metadata = json!({ "resourceVersion": object.revision.to_string() });
    let row = table::row(kind, object, form, now);
    format!("{}{row}]}}", table::head(kind, form.format, &metadata, columns)).into()
}

/// One object in protobuf, straight from its JSON; `None` if its kind has none.
fn object_protobuf(kind: &dyn Strategy, object: &Object, shape: Shape) -> Option<Bytes> {
    match shape {
        Shape::Metadata => protobuf::body_as("meta.k8s.io/v1", "PartialObjectMetadata", &object.json),
        _ => protobuf::body(&whole(kind, object)),
    }
}

/// One object as an answer.
pub(crate) fn object(status: u16, kind: &dyn Strategy, object: &Object, form: Form, now: &str) -> Answer {
    if form.format.encoding == Encoding::Protobuf
        && let Some(body) = object_protobuf(kind, object, form.format.shape)
    {
        return answer::compressed(answer::bytes(status, protobuf::CONTENT_TYPE, body.clone()), form.format, body);
    }
    answer::text(status, form.format, form.pretty, object_json(kind, object, form, now))
}

/// The JSON of a list, made piece by piece.
struct Pieces {
    kind: Arc<dyn Strategy>,
    form: Form,
    now: String,
    items: std::vec::IntoIter<Arc<Object>>,
    head: Option<String>,
    first: bool,
    ended: bool,
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.ended {
            return None;
        }
        let most = if self.form.format.shape == Shape::Object { PIECE } else { DECODED };
        let mut out = BytesMut::with_capacity(most + most / 4);
        out.extend_from_slice(self.head.take().unwrap_or_default().as_bytes());
        while out.len() < most {
            let Some(object) = self.items.next() else {
                out.extend_from_slice(b"]}\n");
                self.ended = true;
                break;
            };
            if !std::mem::take(&mut self.first) {
                out.extend_from_slice(b",");
            }
            match self.form.format.shape {
                Shape::Table => {
                    let row = table::row(&*self.kind, &object, self.form, &self.now);
                    out.extend_from_slice(row.to_string().as_bytes());
                }
                _ => out.extend_from_slice(&object_json(&*self.kind, &object, self.form, &self.now)),
            }
        }
        Some(out.freeze())
    }
}

/// A page as an answer.
pub(crate) async fn list(target: &Target, listing: Listing, form: Form, now: String) -> Answer {
    let info = target.info();
    let mut metadata = json!({ "resourceVersion": listing.revision.to_string() });
    if let Some(token) = listing.token {
        metadata["continue"] = token.into();
    }
    if let Some(remaining) = listing.remaining {
        metadata["remainingItemCount"] = remaining.into();
    }
    let (kind, api_version) = match form.format.shape {
        Shape::Metadata => ("PartialObjectMetadataList".to_owned(), form.format.meta().to_owned()),
        _ => (target.kind.list_kind(), info.api_version()),
    };
    if form.format.encoding == Encoding::Protobuf {
        let item = match form.format.shape {
            Shape::Metadata => "PartialObjectMetadata",
            _ => info.kind,
        };
        let items = messages(&*target.kind, (&api_version, item), &listing.items).await;
        if let Some(all) = items.and_then(|items| protobuf::list(&api_version, &kind, &metadata, items)) {
            let size: usize = all.iter().map(Bytes::len).sum();
            return streamed(
                joined(all.into_iter(), PIECE),
                protobuf::CONTENT_TYPE,
                form.format.gzip && size >= GZIP_FROM,
            );
        }
    }
    let size: usize = listing.items.iter().map(|object| object.json.len()).sum();
    let gzip = form.format.gzip && size >= GZIP_FROM;
    if form.format.encoding == Encoding::Cbor {
        let head = cbor::list_head(&api_version, &kind, &metadata, listing.items.len());
        let of = target.kind.clone();
        let items = listing.items.into_iter().map(move |object| cbor::item(&object_json(&*of, &object, form, &now)));
        return streamed(joined(std::iter::once(head).chain(items), DECODED), cbor::CONTENT_TYPE, gzip);
    }
    let head = match form.format.shape {
        Shape::Table => table::head(&*target.kind, form.format, &metadata, true),
        _ => format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata},\"items\":["),
    };
    let pieces = Pieces {
        kind: target.kind.clone(),
        form,
        now,
        items: listing.items.into_iter(),
        head: Some(head),
        first: true,
        ended: false,
    };
    if form.format.encoding == Encoding::Yaml || form.pretty {
        let all: Vec<u8> = pieces.flatten().collect();
        return answer::text(200, form.format, form.pretty, all.into());
    }
    if size < PIECE {
        let all: Vec<u8> = pieces.flatten().collect();
        return answer::bytes(200, "application/json", all);
    }
    streamed(pieces, "application/json", gzip)
}

/// All objects in protobuf; `None` if their kind has none.
async fn messages(
    kind: &dyn Strategy,
    (api_version, item): (&str, &str),
    objects: &[Arc<Object>],
) -> Option<Vec<Bytes>> {
    let mut messages = Vec::with_capacity(objects.len());
    for some in objects.chunks(WRITTEN) {
        if !messages.is_empty() {
            turn().await;
        }
        for object in some {
            messages.push(protobuf::message(api_version, item, &whole(kind, object))?.into());
        }
    }
    Some(messages)
}

/// The same bytes in pieces that are worth a turn: of about so many.
fn joined(mut source: impl Iterator<Item = Bytes>, most: usize) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let mut out = BytesMut::with_capacity(most + most / 4);
        while out.len() < most
            && let Some(bytes) = source.next()
        {
            out.extend_from_slice(&bytes);
        }
        (!out.is_empty()).then(|| out.freeze())
    })
}

/// Makes a piece whenever the last one was taken and other tasks had their turn.
fn in_turns(source: impl Iterator<Item = Bytes> + Send + 'static) -> impl Stream<Item = Bytes> + Send + 'static {
    stream::unfold((source, false), |(mut source, mut begun)| async move {
        loop {
            if std::mem::replace(&mut begun, true) {
                turn().await;
            }
            let piece = source.next()?;
            if !piece.is_empty() {
                return Some((piece, (source, begun)));
            }
        }
    })
}

fn streamed(source: impl Iterator<Item = Bytes> + Send + 'static, content_type: &'static str, gzip: bool) -> Answer {
    let body = if gzip { pieces(in_turns(packed(source))) } else { pieces(in_turns(source)) };
    let mut answer = Response::new(body);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if gzip {
        answer.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    answer
}

/// The same bytes in gzip, a piece for each. Some are empty: it gathers before it writes.
fn packed(mut source: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    let mut encoder = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    std::iter::from_fn(move || {
        let mut packing = encoder.take()?;
        match source.next() {
            // Writing to a vector does not fail.
            Some(bytes) => {
                let _ = packing.write_all(&bytes);
                let ready = std::mem::take(packing.get_mut());
                encoder = Some(packing);
                Some(Bytes::from(ready))
            }
            None => packing.finish().ok().map(Bytes::from),
        }
    })
}

/// A line of a watch. `columns`: a table's line names them, which the first of a watch does.
pub(crate) fn event_line(kind: &dyn Strategy, event: &Event, form: Form, now: &str, columns: bool) -> Bytes {
    let object = match form.format.shape {
        _ if form.format.encoding == Encoding::Protobuf => {
            return frame(event.kind.word(), object_protobuf(kind, &event.object, form.format.shape));
        }
        Shape::Table => one_row(kind, &event.object, form, now, columns),
        _ => object_json(kind, &event.object, form, now),
    };
    line(event.kind.word(), &object, form.format)
}

/// An event in protobuf. All kinds that are watched have one: an object without is an error of this server.
fn frame(word: &str, object: Option<Bytes>) -> Bytes {
    if let Some(object) = object {
        return protobuf::event(word, &object);
    }
    let status = Status::internal("the object cannot be written as protobuf: ask for JSON").to_json().to_string();
    protobuf::event("ERROR", &protobuf::body(status.as_bytes()).unwrap_or_default())
}

/// A line of a watch, or what stands for it in a binary encoding: any event, of the object's JSON.
pub(crate) fn line(word: &str, object: &[u8], format: Format) -> Bytes {
    match format.encoding {
        Encoding::Protobuf => return frame(word, protobuf::body(object)),
        Encoding::Cbor => return cbor::event(word, &cbor::body(object)),
        Encoding::Json | Encoding::Yaml => {}
    }
    let mut out = BytesMut::with_capacity(object.len() + 40);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(word.as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
    out.freeze()
}

/// A bookmark's line.
pub(crate) fn bookmark(kind: &dyn Strategy, revision: u64, initial_end: bool, form: Form) -> Bytes {
    let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
    if initial_end {
        metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
    }
    let info = kind.info();
    let object = match form.format.shape {
        Shape::Table => format!("{}]}}", table::head(kind, form.format, &metadata, false)),
        Shape::Metadata => {
            json!({ "kind": "PartialObjectMetadata", "apiVersion": form.format.meta(), "metadata": metadata })
                .to_string()
        }
        Shape::Object => {
            json!({ "kind": info.kind, "apiVersion": info.api_version(), "metadata": metadata }).to_string()
        }
    };
    line("BOOKMARK", object.as_bytes(), form.format)
}
