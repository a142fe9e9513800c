//! Serves `/openapi/v3` and `/openapi/v2`. Documents are built on first request and rebuilt when a CRD changes.

use super::etag::Tagged;
use super::negotiate::accepted;
use super::response::HttpResponse;
use crate::write::Api;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CACHE_CONTROL, HeaderValue};
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use raftsman_resources::crd::{CRDS, served_kinds};
use raftsman_resources::openapi::{self, Document};
use raftsman_state::{Resource, Table, View};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

const JSON: &str = "application/json";
const CACHE_IMMUTABLE: &str = "public, immutable, max-age=31536000";
/// The media type that Go clients request. `@` is not valid in a content type, so responses use [`PROTOBUF`].
const PROTOBUF_LEGACY: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

fn version() -> String {
    let version = super::version::version();
    version.get("gitVersion").and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// A serialized document and the hash under which the index lists it.
#[derive(Clone)]
struct EncodedDocument {
    hash: String,
    bytes: Bytes,
}

impl From<&Document> for EncodedDocument {
    fn from(document: &Document) -> Self {
        Self { hash: document.hash.clone(), bytes: document.value.to_string().into() }
    }
}

/// The documents of one set of kinds.
struct Documents {
    /// Revision of the latest change to any CRD.
    crd_revision: u64,
    index: Bytes,
    by_path: BTreeMap<String, EncodedDocument>,
    custom: Vec<Document>,
    /// Built on first request.
    v2: OnceLock<V2Document>,
}

/// The OpenAPI v2 document in both encodings.
struct V2Document {
    json: Bytes,
    protobuf: Bytes,
}

/// Cache of the OpenAPI documents.
#[derive(Default)]
pub(crate) struct OpenApi(Mutex<Option<Arc<Documents>>>);

/// Returns the documents of the built-in kinds by path, and their index. They never change, so they are built once.
fn built_in() -> &'static (BTreeMap<String, EncodedDocument>, Value) {
    static BUILT_IN: OnceLock<(BTreeMap<String, EncodedDocument>, Value)> = OnceLock::new();
    BUILT_IN.get_or_init(|| {
        let all = openapi::documents(&version());
        let index = openapi::index(&all);
        (all.iter().map(|document| (document.path.clone(), document.into())).collect(), index)
    })
}

impl OpenApi {
    fn documents(&self, api: &Api) -> Arc<Documents> {
        let view = api.store().view();
        let crds = view.table(&Resource::from(CRDS));
        let crd_revision = crds.map_or(0, Table::newest_revision);
        let mut cache = self.0.lock();
        if let Some(cache) = cache.as_ref().filter(|cache| cache.crd_revision == crd_revision) {
            return cache.clone();
        }
        let documents = Arc::new(build_documents(&view, crd_revision));
        *cache = Some(documents.clone());
        documents
    }

    pub(super) fn v3_index(&self, api: &Api, headers: &HeaderMap) -> HttpResponse {
        Tagged::new(self.documents(api).index.clone()).into_response(headers, JSON)
    }

    /// Returns the document of one group version, or `None` if it is not served. A document requested by its hash is
    /// immutable, so clients may cache it.
    pub(super) fn v3(&self, api: &Api, headers: &HeaderMap, path: &str, hash: &str) -> Option<HttpResponse> {
        let documents = self.documents(api);
        let text = documents.by_path.get(path)?;
        let mut response = Tagged::new(text.bytes.clone()).into_response(headers, JSON);
        if hash == text.hash {
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(CACHE_IMMUTABLE));
        }
        Some(response)
    }

    /// Returns the OpenAPI v2 document in the client's preferred encoding. kubectl 1.27 and 1.28 fetch it first; later
    /// versions fall back to it to validate kinds missing from v3.
    ///
    /// # Errors
    ///
    /// 406 if no supported media type is accepted.
    pub(super) fn v2(&self, api: &Api, headers: &HeaderMap) -> Result<HttpResponse, Status> {
        for media in accepted(headers) {
            let content_type = match media.kind.as_str() {
                "*/*" | "application/*" | JSON => JSON,
                PROTOBUF_LEGACY | PROTOBUF => PROTOBUF,
                _ => continue,
            };

            let documents = self.documents(api);
            let document = documents.v2.get_or_init(|| encode_v2(&documents.custom));
            let body = if content_type == JSON { &document.json } else { &document.protobuf };
            return Ok(Tagged::new(body.clone()).into_response(headers, content_type));
        }

        Err(Status::new(
            406,
            "NotAcceptable",
            format!("only the following media types are accepted: {JSON}, {PROTOBUF_LEGACY}"),
        ))
    }
}

fn build_documents(view: &View, crd_revision: u64) -> Documents {
    let kinds: Vec<_> = view
        .list(&Resource::from(CRDS), None)
        .flat_map(|object| {
            let crd: Arc<Value> = Arc::new(serde_json::from_slice(&object.json()).unwrap_or_default());
            served_kinds(&crd, object.revision).into_iter().map(move |kind| (kind, crd.clone()))
        })
        .collect();
    let custom = openapi::crd_documents(&kinds, &version());

    let (texts, index) = built_in();
    let mut by_path = texts.clone();
    let mut index = index.clone();
    by_path.extend(custom.iter().map(|document| (document.path.clone(), document.into())));
    if let (Some(paths), Value::Object(more)) =
        (index["paths"].as_object_mut(), openapi::index(&custom)["paths"].take())
    {
        paths.extend(more);
    }

    Documents { crd_revision, index: index.to_string().into(), by_path, custom, v2: OnceLock::new() }
}

fn encode_v2(custom: &[Document]) -> V2Document {
    let version = version();
    let mut all = openapi::documents(&version);
    all.extend(custom.iter().cloned());
    let document = openapi::swagger(&all, &version);

    V2Document { json: document.to_string().into(), protobuf: openapi::to_protobuf(&document).into() }
}
