//! Serializes objects and watch events in the negotiated format. Full objects are sent as stored; only tables
//! and partial metadata require decoding.

use super::negotiate::{Encoding, Format, Shape};
use super::response::{self, HttpResponse};
use super::table::{self, Columns, Include};
use crate::read::Event;
use crate::write::request_time;
use bytes::{Bytes, BytesMut};
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::Strategy;
use raftsman_resources::{cbor, protobuf};
use raftsman_state::Object;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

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
        if self.format.shape == Shape::Table { request_time().now } else { String::new() }
    }
}

/// Renders one object as JSON in the requested shape.
pub(crate) fn object_json(kind: &dyn Strategy, object: &Object, options: RenderOptions, now: &str) -> Bytes {
    match options.format.shape {
        Shape::Object => full_object(kind, object),
        Shape::Metadata => partial_metadata(&object.json(), options.format),
        Shape::Table => single_row_table(kind, object, options, now, Columns::Included),
    }
}

/// Builds a `PartialObjectMetadata` without decoding the metadata.
fn partial_metadata(json: &[u8], format: Format) -> Bytes {
    #[derive(Deserialize)]
    struct Partial<'a> {
        #[serde(borrow)]
        metadata: &'a RawValue,
    }
    let metadata = serde_json::from_slice::<Partial<'_>>(json).map_or("null", |partial| partial.metadata.get());
    let version = format.meta_api_version();
    format!(r#"{{"apiVersion":"{version}","kind":"PartialObjectMetadata","metadata":{metadata}}}"#).into()
}

/// Returns the object as its kind presents it; usually the stored bytes.
pub(super) fn full_object(kind: &dyn Strategy, object: &Object) -> Bytes {
    let json = object.json();
    match kind.convert_stored(&json, object.revision) {
        Some(shown) => shown.to_string().into(),
        None => json,
    }
}

fn single_row_table(
    kind: &dyn Strategy,
    object: &Object,
    options: RenderOptions,
    now: &str,
    columns: Columns,
) -> Bytes {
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

/// Encodes one watch event. `columns` matters only for a table.
pub(crate) fn event_line(
    kind: &dyn Strategy,
    event: &Event,
    options: RenderOptions,
    now: &str,
    columns: Columns,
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

/// What a `BOOKMARK` event tells the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bookmark {
    /// It has all events up to the revision.
    Progress,
    /// Also that the initial events are complete.
    InitialEventsEnd,
}

/// Encodes a `BOOKMARK` event.
pub(crate) fn bookmark(kind: &dyn Strategy, revision: u64, bookmark: Bookmark, options: RenderOptions) -> Bytes {
    let initial_end = bookmark == Bookmark::InitialEventsEnd;
    let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
    if initial_end {
        metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
    }

    let info = kind.info();
    let object = match options.format.shape {
        Shape::Table => {
            // Clients look for the annotation in a row.
            let row = initial_end.then(|| table::blank_row(kind, &metadata, options.format).to_string());
            format!("{}{}]}}", table::head(kind, options.format, &metadata, Columns::Omitted), row.unwrap_or_default())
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
    use raftsman_resources::registry;
    use serde_json::Value;

    #[test]
    fn table_bookmark_marks_the_end_of_initial_events_in_a_row() {
        let secrets = registry::by_kind("", "v1", "Secret").unwrap();
        let format = Format { shape: Shape::Table, ..Format::default() };
        let rows = |meaning: Bookmark| {
            let line = bookmark(&**secrets, 7, meaning, RenderOptions { format, ..RenderOptions::default() });
            serde_json::from_slice::<Value>(&line).unwrap()["object"]["rows"].clone()
        };
        assert_eq!(
            rows(Bookmark::InitialEventsEnd)[0]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"],
            "true"
        );
        assert_eq!(rows(Bookmark::Progress), json!([]));
    }
}
