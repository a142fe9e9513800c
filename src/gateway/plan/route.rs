//! Routes: the actions applied to a request after a rule has matched.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::time::Duration;

/// One rule of an Ingress or HTTPRoute.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// Display name, such as `Ingress default/web`.
    pub name: String,
    /// The object restricts access in a way that is not implemented, so every request is rejected.
    pub denied: bool,
    /// If set, the proxy responds with a redirect instead of forwarding.
    pub redirect: Option<Redirect>,
    pub rewrite: Rewrite,
    pub request_headers: Vec<HeaderChange>,
    pub response_headers: Vec<HeaderChange>,
    pub backends: Vec<WeightedBackend>,
    /// Table indexes of backends that receive a copy of each request. Their responses are discarded.
    pub mirrors: Vec<usize>,
    /// Timeout for the whole response, including retries.
    pub timeout: Option<Duration>,
    /// Timeout for one attempt.
    pub attempt_timeout: Option<Duration>,
}

/// A backend and its share of the route's traffic.
#[derive(Debug, Clone, Default)]
pub struct WeightedBackend {
    /// Index in the table. `None` if the backend could not be resolved; its requests get an error.
    pub backend: Option<usize>,
    /// Relative to the sum of the route's weights.
    pub weight: u32,
    /// Applied only to requests to this backend.
    pub request_headers: Vec<HeaderChange>,
    /// Applied only to responses from this backend.
    pub response_headers: Vec<HeaderChange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeaderChange {
    /// Replaces existing values.
    Set(HeaderName, HeaderValue),
    /// Appends to existing values.
    Add(HeaderName, HeaderValue),
    Remove(HeaderName),
}

impl HeaderChange {
    /// Applies the changes in order.
    pub fn apply(changes: &[Self], headers: &mut HeaderMap) {
        for change in changes {
            match change {
                Self::Set(name, value) => {
                    headers.insert(name, value.clone());
                }
                Self::Add(name, value) => {
                    headers.append(name, value.clone());
                }
                Self::Remove(name) => {
                    headers.remove(name);
                }
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathChange {
    Full(String),
    /// Replaces the matched prefix.
    Prefix(String),
}

impl PathChange {
    /// Rewrites `path`, whose first `matched` bytes are the matched prefix.
    pub fn apply(&self, path: &str, matched: usize) -> String {
        let new = match self {
            Self::Full(path) => path.clone(),
            Self::Prefix(prefix) => {
                let rest = path.get(matched..).unwrap_or_default();
                match rest.strip_prefix('/') {
                    None if rest.is_empty() => prefix.clone(),
                    rest => format!("{}/{}", prefix.trim_end_matches('/'), rest.unwrap_or_default()),
                }
            }
        };
        if new.starts_with('/') { new } else { format!("/{new}") }
    }
}

/// Changes the URL that the backend sees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rewrite {
    pub host: Option<HeaderValue>,
    pub path: Option<PathChange>,
}

/// An HTTP redirect. Unset fields keep the request's values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathChange>,
    /// 301, 302, 303, 307 or 308.
    pub status: StatusCode,
}

impl Redirect {
    /// Builds the `Location` for a request that arrived with `scheme` on `port`.
    pub fn location(
        &self,
        scheme: &str,
        host: &str,
        port: u16,
        path: &str,
        matched: usize,
        query: Option<&str>,
    ) -> String {
        let (new_scheme, new_host) = (self.scheme.as_deref().unwrap_or(scheme), self.host.as_deref().unwrap_or(host));
        let default_port = if new_scheme == "https" { 443 } else { 80 };
        let port = self.port.unwrap_or(if self.scheme.is_some() { default_port } else { port });
        let port = if port == default_port { String::new() } else { format!(":{port}") };
        let path = self.path.as_ref().map_or_else(|| path.to_owned(), |change| change.apply(path, matched));
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{new_scheme}://{new_host}{port}{path}{query}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `ReplacePrefixMatch` examples from the Gateway API.
    #[test]
    fn prefixes_are_replaced_as_the_gateway_api_says() {
        let table = [
            ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
            ("/foo", "/foo", "/xyz", "/xyz"),
            ("/foo/", "/foo", "/xyz", "/xyz/"),
            ("/foo/bar", "/foo", "", "/bar"),
            ("/foo/", "/foo", "", "/"),
            ("/foo", "/foo", "", "/"),
            ("/foo/", "/foo", "/", "/"),
            ("/foo", "/foo", "/", "/"),
            ("/bar", "", "/xyz", "/xyz/bar"),
        ];
        for (path, prefix, replacement, expected) in table {
            let new = PathChange::Prefix(replacement.to_owned()).apply(path, prefix.len());
            assert_eq!(new, expected, "{path}: {prefix} by {replacement:?}");
        }
        assert_eq!(PathChange::Full("/one".to_owned()).apply("/a/b", 2), "/one");
    }

    #[test]
    fn redirect_keeps_unset_parts() {
        let status = StatusCode::FOUND;
        let same = Redirect { scheme: None, host: None, port: None, path: None, status };
        assert_eq!(same.location("http", "a.com", 8080, "/x", 0, Some("y=1")), "http://a.com:8080/x?y=1");
        let https = Redirect { scheme: Some("https".to_owned()), ..same.clone() };
        assert_eq!(https.location("http", "a.com", 80, "/x", 0, None), "https://a.com/x");
        let other = Redirect {
            host: Some("b.com".to_owned()),
            port: Some(81),
            path: Some(PathChange::Prefix("/new".to_owned())),
            ..same
        };
        assert_eq!(other.location("http", "a.com", 80, "/old/x", 4, None), "http://b.com:81/new/x");
    }

    #[test]
    fn headers_change_in_order() {
        let name = HeaderName::from_static("x");
        let value = HeaderValue::from_static;
        let mut headers = HeaderMap::new();
        headers.append(&name, value("1"));
        let add = HeaderChange::Add(name.clone(), value("3"));
        HeaderChange::apply(&[HeaderChange::Set(name.clone(), value("2")), add], &mut headers);
        assert_eq!(headers.get_all(&name).iter().collect::<Vec<_>>(), ["2", "3"]);
        HeaderChange::apply(&[HeaderChange::Remove(name)], &mut headers);
        assert!(headers.is_empty());
    }
}
