//! Passes on HTTP/1 request targets that nginx accepts and `http::Uri` does not, such as `?query=up{job="node"}`.
//!
//! [`EncodingStream`] percent-encodes the target before hyper parses it, and keeps the original in a header. Rules and
//! policies see the encoded form. An HTTP/1 backend gets the original from [`RestoringStream`].

mod encoding;
mod restoring;

pub use encoding::EncodingStream;
pub use restoring::{RestoringStream, TargetRestorer};

use http::{HeaderName, HeaderValue, Request};

const HEADER: HeaderName = HeaderName::from_static("raftsman-raw-target");

/// A request extension with the target as the client sent it.
#[derive(Debug, Clone)]
struct RawTarget(HeaderValue);

/// Moves the original target out of the headers.
pub fn extract<T>(request: &mut Request<T>) {
    if let Some(target) = request.headers_mut().remove(HEADER) {
        request.extensions_mut().insert(RawTarget(target));
    }
}

/// `None` unless the original is a spelling of the request's target: a route may have rewritten that, and a client may
/// have sent the header itself.
fn original<T>(request: &Request<T>) -> Option<&[u8]> {
    let RawTarget(target) = request.extensions().get()?;
    let encoded = encode(target.as_bytes())?;

    (encoded == request.uri().to_string().into_bytes()).then_some(target.as_bytes())
}

/// `None` if nothing needs encoding. Spaces and control characters stay, so that hyper rejects them.
fn encode(target: &[u8]) -> Option<Vec<u8>> {
    let query_start = target.iter().position(|byte| *byte == b'?').unwrap_or(target.len());
    let is_utf8 = str::from_utf8(target).is_ok();
    let is_rejected = |(index, byte): (usize, &u8)| match byte {
        b'<' | b'>' => true,
        b'"' => index > query_start,
        b'`' => index < query_start,
        _ => !is_utf8 && !byte.is_ascii(),
    };
    if !target.iter().enumerate().any(is_rejected) {
        return None;
    }

    let mut encoded = Vec::new();
    for (index, byte) in target.iter().enumerate() {
        if is_rejected((index, byte)) {
            encoded.extend_from_slice(percent_encoding::percent_encode_byte(*byte).as_bytes());
        } else {
            encoded.push(*byte);
        }
    }
    Some(encoded)
}
