//! Documents that are served with an `ETag`.

use super::response::{self, HttpResponse};
use bytes::Bytes;
use http::header::{ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderMap, HeaderValue};
use sha2::{Digest as _, Sha256};
use std::fmt::Write as _;

/// A serialized document and its entity tag. Cloning is O(1).
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Tagged {
    etag: Option<HeaderValue>,
    body: Bytes,
}

impl Tagged {
    /// Tags a document with the hash of its content.
    pub(crate) fn new(body: impl Into<Bytes>) -> Self {
        let body = body.into();
        Self::with_hash(&short_hash(Sha256::new().chain_update(&body)), body)
    }

    /// `hash` must change with the content.
    pub(crate) fn with_hash(hash: &str, body: impl Into<Bytes>) -> Self {
        Self { etag: HeaderValue::from_str(&format!("\"{hash}\"")).ok(), body: body.into() }
    }

    /// The document, or 304 if the client already has it.
    pub(super) fn into_response(self, headers: &HeaderMap, content_type: &'static str) -> HttpResponse {
        let is_cached = self.etag.is_some() && headers.get(IF_NONE_MATCH) == self.etag.as_ref();
        let mut response = if is_cached {
            response::bytes(304, content_type, Bytes::new())
        } else {
            response::bytes(200, content_type, self.body)
        };

        if let Some(etag) = self.etag {
            response.headers_mut().insert(ETAG, etag);
        }
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));

        response
    }
}

/// The first half of a hash, in hexadecimal.
pub(crate) fn short_hash(hasher: Sha256) -> String {
    hasher.finalize().iter().take(16).fold(String::new(), |mut out, byte| {
        let _ = write!(out, "{byte:02X}");
        out
    })
}
