//! Browser support: HTML negotiation, WebSocket bearer tokens and cross-site request (CSRF) protection.

use super::negotiate::accepted;
use crate::stream::is_websocket_upgrade;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::request::Parts;
use http::{HeaderMap, Method, Uri};

/// The prefix of the WebSocket subprotocol that carries a bearer token.
const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// Whether `Accept` ranks HTML before every media type that is served to API clients.
pub(super) fn prefers_html(headers: &HeaderMap) -> bool {
    let served = |kind: &str| kind == "text/html" || kind.starts_with("application/") || kind == "*/*";
    accepted(headers).iter().find(|media| served(&media.kind)).is_some_and(|media| media.kind == "text/html")
}

/// Moves a bearer token from the WebSocket subprotocols to the `Authorization` header, which a web page cannot set on a
/// WebSocket.
pub(super) fn extract_websocket_token(headers: &mut HeaderMap) {
    if headers.contains_key(AUTHORIZATION) || !is_websocket_upgrade(headers) {
        return;
    }

    let all = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let all = all.flat_map(|value| value.split(',')).map(str::trim);
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        all.partition(|protocol| protocol.starts_with(TOKEN_PROTOCOL_PREFIX));
    // The token is never echoed back, so another subprotocol is needed to negotiate.
    let (&[token], false) = (tokens.as_slice(), others.is_empty()) else { return };

    let token = URL_SAFE_NO_PAD.decode(token.trim_start_matches(TOKEN_PROTOCOL_PREFIX)).unwrap_or_default();
    let value = HeaderValue::from_bytes(&[b"Bearer ".as_slice(), &token].concat());
    let (Ok(mut value), Ok(others)) = (value, HeaderValue::from_str(&others.join(", "))) else { return };

    value.set_sensitive(true);
    headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
    headers.insert(AUTHORIZATION, value);
}

/// Whether a page of another site sent the request. A browser presents the user's client certificate to any server that
/// it was once selected for, whichever page makes the request, so such a request must not count as the user's.
pub(super) fn is_cross_site(parts: &Parts) -> bool {
    let text = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(site) = text(SEC_FETCH_SITE) {
        let follows_link = parts.method == Method::GET && text(SEC_FETCH_MODE) == Some("navigate");
        return matches!(site, "cross-site" | "same-site") && !follows_link;
    }

    // Not all browsers send `Sec-Fetch-Site` for WebSockets. A non-browser client that sets `Origin` names the server
    // or localhost.
    let Some(origin) = text(ORIGIN) else { return false };
    let server = parts.uri.authority().map(|authority| authority.as_str()).or(text(HOST));
    let Some(origin) = origin.parse::<Uri>().ok().and_then(|origin| origin.into_parts().authority) else { return true };

    let host = origin.host().trim_matches(['[', ']']);
    let local = host == "localhost" || host.parse().is_ok_and(|host: std::net::IpAddr| host.is_loopback());
    !local && server != Some(origin.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn request_head(method: &str, headers: &[(&str, &str)]) -> Parts {
        let request = headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
        request.method(method).uri("/").body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_browsers_prefer_html() {
        for (accept, expected) in [
            ("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", true),
            ("text/html", true),
            ("application/json, */*", false),
            ("*/*", false),
            ("text/html;q=0.5,application/json", false),
        ] {
            assert_eq!(prefers_html(&request_head("GET", &[("accept", accept)]).headers), expected, "{accept}");
        }
        assert!(!prefers_html(&HeaderMap::new()));
    }

    #[test]
    fn extracts_token_from_websocket_subprotocols() {
        let read = |protocols: &str, upgrade: &str| {
            let mut headers =
                request_head("GET", &[("sec-websocket-protocol", protocols), ("upgrade", upgrade)]).headers;
            extract_websocket_token(&mut headers);
            let text = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap().to_owned());
            (text(AUTHORIZATION), text(SEC_WEBSOCKET_PROTOCOL).unwrap())
        };

        let token = "base64url.bearer.authorization.k8s.io.YS5iLWM_";
        let both = format!("v5.channel.k8s.io, {token}");
        assert_eq!(read(&both, "websocket"), (Some("Bearer a.b-c?".to_owned()), "v5.channel.k8s.io".to_owned()));
        assert_eq!(read(&both, "h2c"), (None, both.clone()));
        assert_eq!(read(token, "websocket"), (None, token.to_owned()), "nothing else is offered");
        assert_eq!(read("v5.channel.k8s.io", "websocket").0, None);
    }

    #[test]
    fn detects_cross_site_requests() {
        let cross_site = |method: &str, headers: &[(&str, &str)]| is_cross_site(&request_head(method, headers));
        let host = ("host", "10.0.0.1:6443");

        assert!(!cross_site("POST", &[host]));
        assert!(!cross_site("POST", &[host, ("origin", "https://10.0.0.1:6443")]));
        // Through `kubectl proxy`.
        assert!(!cross_site("POST", &[host, ("origin", "http://127.0.0.1:8001"), ("sec-fetch-site", "same-origin")]));
        assert!(!cross_site("GET", &[host, ("origin", "http://127.0.0.1:8001")]));
        assert!(!cross_site("GET", &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")]));

        assert!(cross_site("POST", &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")]));
        assert!(cross_site("GET", &[("sec-fetch-site", "same-site"), ("sec-fetch-mode", "no-cors")]));
        for origin in ["https://elsewhere.example", "https://10.0.0.1", "null", "http://localhost.example"] {
            assert!(cross_site("GET", &[host, ("origin", origin)]), "{origin}");
        }
    }
}
