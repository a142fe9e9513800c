//! Content negotiation by the `Accept` header.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/negotiation/negotiate.go`.

use super::Params;
use http::HeaderMap;
use http::header::{ACCEPT, ACCEPT_ENCODING, USER_AGENT};
use raftsman_apimachinery::status::Status;
use raftsman_resources::{cbor, protobuf};

/// The requested representation of an object (`as=`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The whole object.
    #[default]
    Object,
    /// `meta.k8s.io/v1 Table`.
    Table,
    /// `meta.k8s.io/v1 PartialObjectMetadata` and its list.
    Metadata,
}

/// The serialization of a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    Json,
    Yaml,
    /// Kinds without a protobuf schema fall back to JSON.
    Protobuf,
    Cbor,
}

impl Encoding {
    pub(crate) fn is_binary(self) -> bool {
        matches!(self, Self::Protobuf | Self::Cbor)
    }
}

/// The negotiated format of a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Format {
    pub encoding: Encoding,
    pub shape: Shape,
    /// The client accepts gzip.
    pub gzip: bool,
    /// Tables and metadata are requested as `v1beta1`, which has the same fields.
    pub beta: bool,
}

impl Format {
    /// The `apiVersion` of tables and metadata.
    pub(crate) fn meta_api_version(self) -> &'static str {
        if self.beta { "meta.k8s.io/v1beta1" } else { "meta.k8s.io/v1" }
    }
}

/// One entry of `Accept`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct MediaRange {
    /// The media type, such as `application/json`.
    pub kind: String,
    params: Vec<(String, String)>,
    quality: f32,
}

impl MediaRange {
    /// A parameter's value; empty if it is absent.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.params.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }
}

/// The entries of `Accept`, most preferred first.
pub(crate) fn accepted(headers: &HeaderMap) -> Vec<MediaRange> {
    let values: Vec<&str> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let mut all: Vec<MediaRange> = values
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
            Some(MediaRange { kind, params, quality })
        })
        .filter(|media| media.quality > 0.0)
        .collect();

    all.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    if all.is_empty() && values.is_empty() {
        all.push(MediaRange { kind: "*/*".to_owned(), params: Vec::new(), quality: 1.0 });
    }

    all
}

/// Negotiates the format for an object.
///
/// # Errors
/// 406 if no acceptable format is supported.
pub(crate) fn format(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).next().ok_or_else(not_acceptable)
}

/// Negotiates the format for a response that is not a stored object and has no table form.
///
/// # Errors
/// 406 if no acceptable format is supported.
pub(crate) fn without_tables(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).find(|format| format.shape != Shape::Table).ok_or_else(not_acceptable)
}

/// Negotiates the format for an object without a protobuf schema.
///
/// # Errors
/// 406 if no acceptable format is supported.
pub(crate) fn without_protobuf(headers: &HeaderMap) -> Result<Format, Status> {
    formats(headers).find(|format| format.encoding != Encoding::Protobuf).ok_or_else(not_acceptable)
}

/// Protobuf or CBOR, if that is the client's first preference.
pub(super) fn preferred_binary(headers: &HeaderMap) -> Option<Encoding> {
    let mentions_binary = |text: &str| text.contains(protobuf::CONTENT_TYPE) || text.contains(cbor::CONTENT_TYPE);
    let is_mentioned = headers.get_all(ACCEPT).iter().any(|value| value.to_str().is_ok_and(mentions_binary));
    is_mentioned.then(|| formats(headers).next())?.map(|format| format.encoding).filter(|encoding| encoding.is_binary())
}

/// Whether to indent JSON. As upstream, that is the default for curl and Wget, whose users match lines of the response.
/// Unlike upstream, it is not for browsers, which would slow down the dashboard.
pub(super) fn is_pretty(headers: &HeaderMap, params: &Params) -> bool {
    let requested = params.text("pretty");
    if !requested.is_empty() {
        return matches!(requested, "true" | "True" | "TRUE" | "t" | "T" | "1");
    }

    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
    params.has("pretty") || agent.starts_with("curl") || agent.starts_with("Wget")
}

fn not_acceptable() -> Status {
    let message = "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf, application/cbor";
    Status::new(406, "NotAcceptable", message)
}

/// The supported formats that the client accepts, most preferred first.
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
        let is_meta = media.param("g") == "meta.k8s.io" && (beta || media.param("v") == "v1");
        let shape = match media.param("as") {
            "" => Shape::Object,
            // Tables exist only in text encodings, as in Kubernetes.
            "Table" if is_meta && !encoding.is_binary() => Shape::Table,
            "PartialObjectMetadata" | "PartialObjectMetadataList" if is_meta => Shape::Metadata,
            _ => return None,
        };

        Some(Format { encoding, shape, gzip, beta })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn negotiate(accept: &str) -> Result<Format, Status> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_str(accept).unwrap());
        format(&headers)
    }

    #[test]
    fn first_supported_format_wins() {
        let table = negotiate("application/json;as=Table;v=v1;g=meta.k8s.io,application/json").unwrap();
        assert_eq!(table.shape, Shape::Table);
        assert_eq!(
            negotiate("application/json;as=Table;v=v1beta1;g=meta.k8s.io").unwrap().meta_api_version(),
            "meta.k8s.io/v1beta1"
        );

        // An unknown version of the table falls back to the object.
        assert_eq!(
            negotiate("application/json;as=Table;v=v9;g=meta.k8s.io,application/json").unwrap().shape,
            Shape::Object
        );

        assert_eq!(negotiate("application/yaml").unwrap().encoding, Encoding::Yaml);
        assert_eq!(
            negotiate("application/vnd.kubernetes.protobuf,application/json").unwrap().encoding,
            Encoding::Protobuf
        );

        let table = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        assert_eq!(negotiate(table).unwrap_err().code, 406);
        assert_eq!(negotiate(&format!("{table},application/json")).unwrap().encoding, Encoding::Json);

        assert_eq!(negotiate("application/json;q=0.1,application/cbor").unwrap().encoding, Encoding::Cbor);
        assert_eq!(negotiate("application/xml").unwrap_err().code, 406);
        assert_eq!(format(&HeaderMap::new()).unwrap(), Format::default());

        let no_table_shape = |accept: &'static str| {
            without_tables(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]))
                .map(|format| format.shape)
        };
        assert_eq!(no_table_shape("application/json;as=Table;v=v1;g=meta.k8s.io").unwrap_err().code, 406);
        assert_eq!(
            no_table_shape("application/json;as=Table;v=v1;g=meta.k8s.io,application/json").unwrap(),
            Shape::Object
        );
    }
}
