//! Verifies Signature Version 4, independently of the library that raftsman signs with.

use crate::{ACCESS_KEY, SECRET_KEY};
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use ring::{digest, hmac};
use std::collections::BTreeMap;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(crate) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

pub(crate) fn query(request: &Parts) -> BTreeMap<String, String> {
    let pairs = request.uri.query().unwrap_or_default().split_terminator('&');
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Whether the signature covers the body, the host and all `x-amz-` headers, for the region `us-east-1`.
pub(crate) fn is_valid(request: &Parts, body: &[u8]) -> bool {
    let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();

    let names = request.headers.keys().map(|name| name.as_str());
    let mut signed: Vec<&str> = names.filter(|name| *name == "host" || name.starts_with("x-amz-")).collect();
    signed.sort_unstable();

    let path: Vec<String> = decode(request.uri.path()).split('/').map(encode).collect();
    let query: Vec<String> = query(request).iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    let headers: Vec<String> = signed.iter().map(|name| format!("{name}:{}\n", header(name))).collect();

    let signed = signed.join(";");
    let payload = sha256(body);
    let path = path.join("/");
    let query = query.join("&");
    let headers = headers.concat();
    let canonical = format!("{}\n{path}\n{query}\n{headers}\n{signed}\n{payload}", request.method);

    let time = header("x-amz-date");
    let scope = format!("{}/us-east-1/s3/aws4_request", time.get(..8).unwrap_or_default());
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(canonical.as_bytes()));
    let signature =
        scope.split('/').chain([text.as_str()]).fold(format!("AWS4{SECRET_KEY}").into_bytes(), |key, data| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), data.as_bytes()).as_ref().to_vec()
        });

    let expected = format!(
        "AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={signed}, Signature={}",
        hex(&signature)
    );
    header("authorization") == expected && header("x-amz-content-sha256") == payload
}
