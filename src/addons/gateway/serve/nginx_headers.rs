//! The request headers that ingress-nginx sends besides `X-Forwarded-For`, `-Host` and `-Proto`.

use crate::serve::client::Client;
use crate::serve::header_list;
use http::{HeaderMap, HeaderName, HeaderValue};

/// Call this after `prepare_request`. That has removed the client's own values, except for its request ID and for those
/// of a trusted proxy, which are kept.
pub fn add(headers: &mut HeaderMap, client: &Client) {
    let items = |name: &'static str| header_list::all_items(headers, HeaderName::from_static(name));

    // The last item is the peer's address. If there are others, the peer is a trusted proxy.
    let addresses: Vec<&str> = items("x-forwarded-for").collect();
    let address = addresses.iter().rev().take(2).next_back().copied().unwrap_or_default();

    let scheme = items("x-forwarded-proto").last().unwrap_or(client.scheme);
    let port = match scheme {
        _ if scheme == client.scheme => client.listener.port,
        "https" => 443,
        _ => 80,
    };

    for (name, value) in [
        ("x-real-ip", address.to_owned()),
        ("x-forwarded-port", port.to_string()),
        ("x-forwarded-scheme", scheme.to_owned()),
        ("x-scheme", scheme.to_owned()),
        ("x-request-id", format!("{:032x}", rand::random::<u128>())),
    ] {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.entry(name).or_insert(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::headers::prepare_request;
    use crate::serve::sender::HttpVersion;
    use http::Request;

    #[test]
    fn headers_describe_the_client_or_what_a_trusted_proxy_reports() {
        let client = Client::new("192.0.2.1:5".parse().unwrap(), 8080.into(), None, 0);

        for (behind_proxy, expected) in
            [(false, ["192.0.2.1", "8080", "http", "http"]), (true, ["198.51.100.2", "443", "https", "https"])]
        {
            let request = Request::get("/").header("x-forwarded-for", "forged, 198.51.100.2");
            let (mut parts, ()) = request.header("x-forwarded-proto", "https").body(()).unwrap().into_parts();

            prepare_request(&mut parts, &client, behind_proxy, HttpVersion::Http1);
            add(&mut parts.headers, &client);

            let names = ["x-real-ip", "x-forwarded-port", "x-forwarded-scheme", "x-scheme"];
            assert_eq!(names.map(|name| parts.headers[name].to_str().unwrap()), expected);
            assert_eq!(parts.headers["x-request-id"].len(), 32);
        }
    }
}
