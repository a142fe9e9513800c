//! The form of the answer, by the header `Accept`.

use crate::{cbor, protobuf};
use http::HeaderMap;
use http::header::{ACCEPT, ACCEPT_ENCODING};
use raftsman_api::status::Status;

/// What of an object is wanted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Shape {
    /// All.
    #[default]
    Object,
    /// `meta.k8s.io/v1 Table`.
    Table,
    /// `meta.k8s.io/v1 PartialObjectMetadata` and its list.
    Metadata,
}

/// How an answer is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    Json,
    Yaml,
    /// Where the object's kind has it; others are JSON.
    Protobuf,
    Cbor,
}

impl Encoding {
    pub(crate) fn is_binary(self) -> bool {
        matches!(self, Self::Protobuf | Self::Cbor)
    }
}

/// The form of an answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Format {
    /// How it is written.
    pub encoding: Encoding,
    /// What of the object.
    pub shape: Shape,
    /// gzip may be used.
    pub gzip: bool,
    /// Tables and metadata are asked for in `v1beta1`, which has the same fields.
    pub beta: bool,
}

impl Format {
    /// The `apiVersion` of tables and metadata.
    pub(crate) fn meta(self) -> &'static str {
        if self.beta { "meta.k8s.io/v1beta1" } else { "meta.k8s.io/v1" }
    }
}

/// One entry of `Accept`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Media {
    /// `application/json`.
    pub kind: String,
    params: Vec<(String, String)>,
    quality: f32,
}

impl Media {
    /// A parameter, or empty.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(own, _)| own == name).map_or("", |(_, value)| value)
    }
}

/// The entries of `Accept`, the best first.
pub(crate) fn accepted(headers: &HeaderMap) -> Vec<Media> {
    let given: Vec<&str> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let mut all: Vec<Media> = given
        .iter()
        .flat_map(|value| value.split(','))
        .filter_map(|entry| {
            let mut parts = entry.split(';').map(str::trim);
            let kind = parts.next().filter(|kind| !kind.is_empty())?.to_ascii_lowercase();
            let params: Vec<(String, String)> = parts
                .filter_map(|part| part.split_once('='))
                .map(|(name, value)| (name.trim().to_owned(), value.trim().trim_matches('"').to_owned()))
                .collect();
            let quality = params.iter().find(|(name, _)| name == "q").and_then(|(_, q)| q.parse().ok()).unwrap_or(1.0);
            Some(Media { kind, params, quality })
        })
        .filter(|media| media.quality > 0.0)
        .collect();
    all.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    if all.is_empty() && given.is_empty() {
        all.push(Media { kind: "*/*".to_owned(), params: Vec::new(), quality: 1.0 });
    }
    all
}

/// The form that an object is given in.
///
/// # Errors
/// 406 when none of what the client takes is offered.
pub(crate) fn format(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).next().ok_or_else(not_acceptable)
}

/// The form of an answer that is no stored object, and has no rows.
///
/// # Errors
/// 406 when none of what the client takes is offered.
pub(crate) fn without_tables(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).find(|format| format.shape != Shape::Table).ok_or_else(not_acceptable)
}

/// The form of an object that has no protobuf.
///
/// # Errors
/// 406 when none of what the client takes is offered.
pub(crate) fn without_protobuf(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).find(|format| format.encoding != Encoding::Protobuf).ok_or_else(not_acceptable)
}

/// Protobuf or CBOR, if the client likes one of them best.
pub(super) fn preferred_binary(headers: &HeaderMap) -> Option<Encoding> {
    let names_one = |text: &str| text.contains(protobuf::CONTENT_TYPE) || text.contains(cbor::CONTENT_TYPE);
    let named = headers.get_all(ACCEPT).iter().any(|value| value.to_str().is_ok_and(names_one));
    named.then(|| formats(headers).next())?.map(|format| format.encoding).filter(|encoding| encoding.is_binary())
}

fn not_acceptable() -> Status {
    let message = "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf, application/cbor";
    Status::new(406, "NotAcceptable", message)
}

/// The forms that the client takes and that are offered, the best first.
fn formats(headers: &HeaderMap) -> impl Iterator<Item = Format> {
    let gzip = headers
        .get_all(ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|coding| coding.trim().split(';').next() == Some("gzip"));
    accepted(headers).into_iter().filter_map(move |media| {
        let encoding = match media.kind.as_str() {
            "*/*" | "application/*" | "application/json" => Encoding::Json,
            "application/yaml" => Encoding::Yaml,
            protobuf::CONTENT_TYPE => Encoding::Protobuf,
            cbor::CONTENT_TYPE => Encoding::Cbor,
            _ => return None,
        };
        let beta = media.param("v") == "v1beta1" && !encoding.is_binary();
        let known = media.param("g") == "meta.k8s.io" && (beta || media.param("v") == "v1");
        let shape = match media.param("as") {
            "" => Shape::Object,
            // A table is only text, for Kubernetes either.
            "Table" if known && !encoding.is_binary() => Shape::Table,
            "PartialObjectMetadata" | "PartialObjectMetadataList" if known => Shape::Metadata,
            _ => return None,
        };
        Some(Format { encoding, shape, gzip, beta })
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use http::HeaderValue;

    fn of(accept: &str) -> Result<Format, Status> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_str(accept).unwrap());
        format(&headers)
    }

    #[test]
    fn the_first_form_that_is_offered_wins() {
        let table = of("application/json;as=Table;v=v1;g=meta.k8s.io,application/json").unwrap();
        assert_eq!(table.shape, Shape::Table);
        assert_eq!(of("application/json;as=Table;v=v1beta1;g=meta.k8s.io").unwrap().meta(), "meta.k8s.io/v1beta1");
        // An unknown version of the table falls back to the object.
        assert_eq!(of("application/json;as=Table;v=v9;g=meta.k8s.io,application/json").unwrap().shape, Shape::Object);
        assert_eq!(of("application/yaml").unwrap().encoding, Encoding::Yaml);
        assert_eq!(of("application/vnd.kubernetes.protobuf,application/json").unwrap().encoding, Encoding::Protobuf);
        let table = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(of(table).unwrap_err().code, 406);
        assert_eq!(of(&format!("{table},application/json")).unwrap().encoding, Encoding::Json);
        assert_eq!(of("application/json;q=0.1,application/cbor").unwrap().encoding, Encoding::Cbor);
        assert_eq!(of("application/xml").unwrap_err().code, 406);
        assert_eq!(format(&HeaderMap::new()).unwrap(), Format::default());
        let rowless = |accept: &'static str| {
            without_tables(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]))
                .map(|format| format.shape)
        };
        assert_eq!(rowless("application/json;as=Table;v=v1;g=meta.k8s.io").unwrap_err().code, 406);
        assert_eq!(rowless("application/json;as=Table;v=v1;g=meta.k8s.io,application/json").unwrap(), Shape::Object);
    }
}
