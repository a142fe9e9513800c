//! Header and URI handling required of a proxy (RFC 9110, "Message Forwarding").

use crate::serve::client::Client;
use crate::serve::header_list;
use crate::serve::sender::HttpVersion;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::InvalidUri;
use http::{Request, Uri, Version};
use std::borrow::Cow;
use std::net::Ipv6Addr;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// Other headers that backends trust for the client's identity and scheme. This proxy does not set them, so they can
/// only come from the client.
const TRUSTED_PROXY_HEADERS: [&str; 10] = [
    "x-scheme",
    "x-original-forwarded-for",
    "x-original-forwarded-host",
    "forwarded",
    "x-real-ip",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-scheme",
    "x-forwarded-ssl",
    "x-forwarded-client-cert",
];

/// The request's host, lowercase and without the port.
pub fn host<T>(request: &Request<T>) -> Option<Cow<'_, str>> {
    let text = match request.uri().host() {
        Some(host) => host,
        None => without_port(request.headers().get(header::HOST)?.to_str().ok()?),
    };
    let text = text.strip_suffix('.').unwrap_or(text);
    let has_upper = text.bytes().any(|byte| byte.is_ascii_uppercase());
    Some(if has_upper { text.to_ascii_lowercase().into() } else { text.into() })
}

/// Whether the request names a host that is not `HOST[:PORT]` (RFC 9112, 3.2). It would match only catch-all rules,
/// while a backend might read it as a restricted host.
pub fn has_invalid_host<T>(request: &Request<T>) -> bool {
    // A proxy in front of the gateway might have checked a different one.
    if request.headers().get_all(header::HOST).iter().count() > 1 {
        return true;
    }

    match request.uri().authority() {
        Some(authority) => !is_valid_authority(authority.as_str()),
        None => request.headers().get(header::HOST).is_some_and(|host| !host.to_str().is_ok_and(is_valid_authority)),
    }
}

fn is_valid_authority(authority: &str) -> bool {
    let host = without_port(authority);
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }

    !host.contains("..") && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

pub fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Resolves `.` and `..` segments, even if written as `%2e`, so that the backend sees the path that the rule matched.
/// Returns `None` if there are none.
pub fn remove_dot_segments(path: &str) -> Option<String> {
    if !path.contains("/.") && !path.contains("/%2") {
        return None;
    }

    let mut segments: Vec<&str> = Vec::new();
    let mut ends_in_directory = false;
    let mut changed = false;
    for segment in path.split('/').skip(1) {
        let dots = if segment.len() <= 6 { segment.to_ascii_lowercase().replace("%2e", ".") } else { String::new() };
        ends_in_directory = matches!(dots.as_str(), "." | "..");
        match dots.as_str() {
            "." => {}
            ".." => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
        changed |= ends_in_directory;
    }

    if ends_in_directory {
        segments.push("");
    }
    changed.then(|| format!("/{}", segments.join("/")))
}

/// Whether the content type is that of gRPC, which needs HTTP/2. gRPC-Web does not.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let suffix = content_type.and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));

    matches!(suffix, Some([] | [b'+' | b';' | b' ', ..]))
}

/// Whether the body has a transfer coding that hyper does not decode. The backend would get it encoded, without the header.
pub fn has_unknown_transfer_coding(headers: &HeaderMap) -> bool {
    let is_known = |coding: &str| ["chunked", "identity"].iter().any(|known| coding.eq_ignore_ascii_case(known));

    !header_list::all_items(headers, header::TRANSFER_ENCODING).all(is_known)
}

/// Removes hop-by-hop headers.
pub fn strip_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.keys().any(is_hop_by_hop) {
        return;
    }

    let named: Vec<HeaderName> =
        header_list::all_items(headers, header::CONNECTION).filter_map(|name| name.parse().ok()).collect();
    for name in named {
        headers.remove(name);
    }

    if headers.contains_key(header::TRANSFER_ENCODING) {
        // `Transfer-Encoding` overrode `Content-Length`, which may be wrong (RFC 9112, 6.3).
        headers.remove(header::CONTENT_LENGTH);
    }
    remove_matching(headers, is_hop_by_hop);
}

/// Gives each value its own memory. One from an HTTP/1 backend shares that connection's whole read buffer, which the
/// compression table of an HTTP/2 client would keep allocated.
pub fn unshare_values(headers: &mut HeaderMap) {
    for value in headers.values_mut() {
        if let Ok(mut copy) = HeaderValue::from_bytes(value.as_bytes()) {
            copy.set_sensitive(value.is_sensitive());
            *value = copy;
        }
    }
}

fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(name.as_str(), "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade")
}

/// Whether a header from the client must not reach the backend, although it is not hop-by-hop.
fn is_withheld(name: &HeaderName, behind_proxy: bool) -> bool {
    match name.as_str() {
        // CGI backends would take `Proxy` for the environment variable `HTTP_PROXY`.
        "expect" | "proxy" | "te" => true,
        // CGI and WSGI backends cannot tell `X_Forwarded_For` from `X-Forwarded-For`.
        name if name.contains('_') => {
            let name = name.replace('_', "-");
            name.starts_with("x-forwarded-") || TRUSTED_PROXY_HEADERS.contains(&name.as_str())
        }
        name => !behind_proxy && TRUSTED_PROXY_HEADERS.contains(&name),
    }
}

/// One pass over the headers that are present costs less than a lookup for each that may be.
fn remove_matching(headers: &mut HeaderMap, matches: impl Fn(&HeaderName) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| matches(name)).cloned().collect();

    for name in names {
        headers.remove(name);
    }
}

/// Prepares a client request for a backend: sets `X-Forwarded-*`, `Host` and the HTTP version.
pub fn prepare_request(parts: &mut http::request::Parts, client: &Client, behind_proxy: bool, version: HttpVersion) {
    let original_host = match parts.uri.authority() {
        Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
        None => parts.headers.get(header::HOST).cloned(),
    };

    let headers = &mut parts.headers;
    let te = headers.get(header::TE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"trailers"));
    strip_hop_by_hop(headers);
    remove_matching(headers, |name| is_withheld(name, behind_proxy));
    if te {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }

    if behind_proxy && headers.contains_key(FORWARDED_FOR) {
        headers.append(FORWARDED_FOR, client.forwarded_for.clone());
    } else {
        headers.insert(FORWARDED_FOR, client.forwarded_for.clone());
    }
    if !(behind_proxy && headers.contains_key(FORWARDED_PROTO)) {
        headers.insert(FORWARDED_PROTO, HeaderValue::from_static(client.scheme));
    }
    if let Some(host) = original_host {
        if !(behind_proxy && headers.contains_key(FORWARDED_HOST)) {
            headers.insert(FORWARDED_HOST, host.clone());
        }
        headers.insert(header::HOST, host);
    } else {
        headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    }

    if parts.version == Version::HTTP_2 && version == HttpVersion::Http1 {
        join_cookies(headers);
    }
    parts.version = match version {
        HttpVersion::Http1 => Version::HTTP_11,
        HttpVersion::Http2 => Version::HTTP_2,
    };
}

/// HTTP/2 allows several `Cookie` headers; HTTP/1.1 does not (RFC 9113, 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    let all: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if all.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
}

/// Sets the upstream URI: only path and query for HTTP/1.1, the absolute form for HTTP/2.
pub fn set_uri(parts: &mut http::request::Parts, path: Option<&str>, version: HttpVersion) -> Result<(), InvalidUri> {
    if path.is_none() && version == HttpVersion::Http1 && parts.uri.authority().is_none() {
        return Ok(());
    }

    let before = std::mem::take(&mut parts.uri).into_parts();
    let mut new = http::uri::Parts::default();
    new.path_and_query = match path {
        Some(path) => Some(match before.path_and_query.as_ref().and_then(|before| before.query()) {
            Some(query) if path.contains('?') => format!("{path}&{query}").parse()?,
            Some(query) => format!("{path}?{query}").parse()?,
            None => path.parse()?,
        }),
        None => before.path_and_query,
    };
    if new.path_and_query.is_none() {
        new.path_and_query = Some(http::uri::PathAndQuery::from_static("/"));
    }

    if version == HttpVersion::Http2 {
        let host = parts.headers.remove(header::HOST).and_then(|host| host.to_str().ok()?.parse().ok());
        new.authority = Some(host.unwrap_or_else(|| http::uri::Authority::from_static("localhost")));
        new.scheme = Some(http::uri::Scheme::HTTP);
    }

    parts.uri = Uri::from_parts(new).unwrap_or_default();
    Ok(())
}

/// Marks an HTTP/2 request as sent over TLS.
pub fn set_https_scheme(parts: &mut http::request::Parts) {
    let mut uri = std::mem::take(&mut parts.uri).into_parts();
    uri.scheme = Some(http::uri::Scheme::HTTPS);
    parts.uri = Uri::from_parts(uri).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_without_port_and_case() {
        let host = |value: &str| host(&Request::get("/").header("host", value).body(()).unwrap()).map(Cow::into_owned);
        assert_eq!(host("A.com:8080").as_deref(), Some("a.com"));
        assert_eq!(host("a.com.").as_deref(), Some("a.com"));
        assert_eq!(host("[::1]:80").as_deref(), Some("[::1]"));
        assert_eq!(host("[::1]").as_deref(), Some("[::1]"));
        let request = Request::get("http://b.com:81/x").header("host", "a.com").body(()).unwrap();
        assert_eq!(super::host(&request).as_deref(), Some("b.com"));
    }

    #[test]
    fn removes_dot_segments() {
        let table = [
            ("/a/b", None),
            ("/a/.well-known/x", None),
            ("/a/%20", None),
            ("/a/../b", Some("/b")),
            ("/a/%2E%2e/b", Some("/b")),
            ("/a/.%2e/%2E/b", Some("/b")),
            ("/../../b", Some("/b")),
            ("/a/b/..", Some("/a/")),
            ("/a/.", Some("/a/")),
            ("/..", Some("/")),
        ];
        for (path, expected) in table {
            assert_eq!(remove_dot_segments(path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn strips_hop_by_hop_headers() {
        let client = Client::new("192.0.2.1:5".parse().unwrap(), 80.into(), None, 0);
        let request = Request::get("/x")
            .header("host", "a.com")
            .header("connection", "close, x-mine")
            .header("x-mine", "1")
            .header("keep-alive", "1")
            .header("proxy-connection", "1")
            .header("upgrade", "1")
            .header("expect", "100-continue")
            .header("te", "gzip")
            .header("x-forwarded-for", "10.0.0.1")
            .header("x_forwarded_for", "10.0.0.1")
            .header("x-forwarded-client-cert", "Subject=admin")
            .header("proxy", "forged")
            .header("x-scheme", "forged")
            .header("x_scheme", "forged")
            .header("x-original-forwarded-for", "forged")
            .header("x-original-forwarded-host", "forged")
            .header("x-other", "1");
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let mut trusting = parts.clone();

        prepare_request(&mut parts, &client, false, HttpVersion::Http1);
        let mut names: Vec<&str> = parts.headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["host", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-other"]);
        assert_eq!(parts.headers["x-forwarded-for"], "192.0.2.1");

        prepare_request(&mut trusting, &client, true, HttpVersion::Http1);
        let all: Vec<_> = trusting.headers.get_all("x-forwarded-for").iter().collect();
        assert_eq!(all, ["10.0.0.1", "192.0.2.1"]);
    }

    #[test]
    fn chunked_encoding_removes_content_length() {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("5"));
        strip_hop_by_hop(&mut headers);
        assert!(headers.contains_key(header::CONTENT_LENGTH));
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        strip_hop_by_hop(&mut headers);
        assert!(headers.is_empty());
    }

    #[test]
    fn forwarded_headers_are_trusted_only_behind_proxy() {
        let client = Client::new("192.0.2.1:5".parse().unwrap(), 80.into(), None, 0);
        let request = Request::get("/").header("forwarded", "for=10.0.0.1;proto=https").header("x-real-ip", "10.0.0.1");
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let present = |behind_proxy| {
            let mut parts = parts.clone();
            prepare_request(&mut parts, &client, behind_proxy, HttpVersion::Http1);
            ["forwarded", "x-real-ip"].map(|name| parts.headers.contains_key(name))
        };
        assert_eq!((present(false), present(true)), ([false; 2], [true; 2]));
    }

    #[test]
    fn uri_form_matches_backend_http_version() {
        let request = Request::get("http://a.com/x?y=1").header("host", "a.com").version(Version::HTTP_2);
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let with = |path: Option<&str>, version: HttpVersion| {
            let mut parts = parts.clone();
            set_uri(&mut parts, path, version).unwrap();
            parts.uri.to_string()
        };
        assert_eq!(with(None, HttpVersion::Http1), "/x?y=1");
        assert_eq!(with(Some("/z"), HttpVersion::Http1), "/z?y=1");
        assert_eq!(with(Some("/z?w=2"), HttpVersion::Http1), "/z?w=2&y=1");
        assert_eq!(with(Some("/z"), HttpVersion::Http2), "http://a.com/z?y=1");
    }

    #[test]
    fn unshared_values_release_the_read_buffer() {
        let buffer = bytes::Bytes::from(b"server: a".to_vec());
        let mut headers = HeaderMap::new();
        headers.insert(header::SERVER, HeaderValue::from_maybe_shared(buffer.slice(8..)).unwrap());
        assert!(!buffer.is_unique());

        unshare_values(&mut headers);

        assert!(buffer.is_unique());
        assert_eq!(headers[header::SERVER], "a");
    }
}
