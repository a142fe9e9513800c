//! The web dashboard: a single-page application that calls the Kubernetes API as the signed-in user.
//!
//! This crate holds the sources (`web`: TypeScript and Preact), the build output (`built`, committed so that building
//! raftsman does not need Node.js), and the code that serves those files. The dashboard must not get API paths or
//! permissions of its own: it sees only what its user may see.
//!
//! To change the dashboard, work in `src/addons/dashboard/web`: `npm ci`; `npm run dev` serves the sources against a running
//! cluster (chosen in `vite.config.ts`); `npm test`; `npm run build` writes `built`, which is committed with the
//! sources.

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderMap,
    HeaderName, HeaderValue, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::{Response, StatusCode};
use std::io::Read as _;

/// File names and gzip-compressed contents.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The file served at `/`.
const INDEX_FILE: &str = "index.html";

/// Content Security Policy: the page runs only its own scripts and talks only to its own master, whatever an object
/// name or log line contains.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Serves the index page.
pub fn page(request_headers: &HeaderMap) -> Option<Response<Bytes>> {
    file(INDEX_FILE, request_headers)
}

/// Serves a static file. Returns `None` if there is no such file, for example because another version of the page
/// requested it.
pub fn file(name: &str, request_headers: &HeaderMap) -> Option<Response<Bytes>> {
    let (name, compressed) = FILES.iter().find(|(file_name, _)| *file_name == name)?;

    let mut response = Response::new(Bytes::new());
    let headers = response.headers_mut();
    let mut set_header = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    };

    // A weak ETag, because the compressed and the plain response are the same file.
    let tag = format!("W/\"{:08x}-{:x}\"", checksum(compressed), compressed.len());
    set_header(CONTENT_TYPE, content_type(name));
    set_header(ETAG, &tag);
    set_header(VARY, "Accept, Accept-Encoding");
    set_header(X_CONTENT_TYPE_OPTIONS, "nosniff");
    set_header(REFERRER_POLICY, "no-referrer");
    set_header(CONTENT_SECURITY_POLICY, POLICY);

    // These files get a new name when their content changes. The index page and the text files beside it do not.
    let is_immutable = name.ends_with(".js") || name.ends_with(".css") || name.ends_with(".svg");
    set_header(CACHE_CONTROL, if is_immutable { "public, max-age=31536000, immutable" } else { "no-cache" });

    if header_contains(request_headers, &IF_NONE_MATCH, &tag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        return Some(response);
    }

    if header_contains(request_headers, &ACCEPT_ENCODING, "gzip") {
        set_header(CONTENT_ENCODING, "gzip");
        *response.body_mut() = Bytes::from_static(compressed);
    } else {
        let mut plain = Vec::new();
        GzDecoder::new(*compressed).read_to_end(&mut plain).ok()?;
        *response.body_mut() = plain.into();
    }

    Some(response)
}

/// Whether a comma-separated header lists `wanted`, ignoring parameters after a semicolon.
fn header_contains(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    let values =
        headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    values.into_iter().any(|value| value.split(';').next().is_some_and(|value| value.trim() == wanted))
}

/// The CRC-32 of the uncompressed content, from gzip's eight-byte trailer.
fn checksum(compressed: &[u8]) -> u32 {
    let sum = compressed.len().checked_sub(8).and_then(|at| compressed.get(at..at + 4)?.try_into().ok());
    u32::from_le_bytes(sum.unwrap_or_default())
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_str(value).unwrap())])
    }

    #[test]
    fn index_references_only_embedded_files() {
        let page = page(&HeaderMap::new()).unwrap();
        let text = std::str::from_utf8(page.body()).unwrap();
        let referenced: Vec<&str> =
            text.split("\"/dashboard/").skip(1).filter_map(|rest| rest.split('"').next()).collect();

        assert!(
            referenced.iter().any(|name| name.ends_with(".js")) && referenced.iter().any(|name| name.ends_with(".css")),
            "{text}"
        );

        for name in referenced {
            let file = file(name, &HeaderMap::new()).unwrap();
            assert!(file.headers()[CACHE_CONTROL].to_str().unwrap().ends_with("immutable"), "{name}");
        }

        // The Content Security Policy would block these.
        assert!(!text.contains("<style") && !text.contains("://") && text.matches("<script").count() == 1, "{text}");
        assert!(file("../lib.rs", &HeaderMap::new()).is_none());
    }

    #[test]
    fn matching_etag_returns_not_modified() {
        let compressed = page(&headers(ACCEPT_ENCODING, "br, gzip;q=0.8")).unwrap();
        assert_eq!(compressed.headers()[CONTENT_ENCODING], "gzip");
        let plain = page(&HeaderMap::new()).unwrap();
        assert!(!plain.headers().contains_key(CONTENT_ENCODING) && plain.body().len() > compressed.body().len());
        let tag = compressed.headers()[ETAG].to_str().unwrap();
        let cached = page(&headers(IF_NONE_MATCH, tag)).unwrap();
        assert_eq!((cached.status(), cached.body().len()), (StatusCode::NOT_MODIFIED, 0));
        assert_eq!(page(&headers(IF_NONE_MATCH, "W/\"other\"")).unwrap().status(), StatusCode::OK);
    }

    #[test]
    fn bundle_stays_small() {
        let size: usize = FILES.iter().map(|(_, compressed)| compressed.len()).sum();
        assert!(size < 200 * 1024, "{size} bytes, compressed");
    }
}
