//! What is done with a request once its rule is known.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::time::Duration;

/// One rule of an Ingress or HTTPRoute.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// For people: `Ingress default/web`.
    pub name: String,
    /// Its object restricts access in a way that is not implemented, so every request is refused.
    pub denied: bool,
    /// The answer is sent from here.
    pub redirect: Option<Redirect>,
    /// Path and host as backends see them.
    pub rewrite: Rewrite,
    /// On the way to backends.
    pub request_headers: Vec<HeaderChange>,
    /// On the way back.
    pub response_headers: Vec<HeaderChange>,
    /// Where it goes.
    pub backends: Vec<Weighted>,
    /// Backends that get a copy, whose answers nobody reads; by their numbers in the table.
    pub mirrors: Vec<usize>,
    /// For the whole answer, with all attempts.
    pub timeout: Option<Duration>,
    /// For one attempt.
    pub attempt_timeout: Option<Duration>,
}

/// A backend with its share.
#[derive(Debug, Clone, Default)]
pub struct Weighted {
    /// Its number in the table. `None`: what the route names is not there, which is the answer.
    pub backend: Option<usize>,
    /// Its part of the sum of all.
    pub weight: u32,
    /// For this one alone.
    pub request_headers: Vec<HeaderChange>,
    /// From this one alone.
    pub response_headers: Vec<HeaderChange>,
}

/// A change of headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeaderChange {
    /// Instead of what there is.
    Set(HeaderName, HeaderValue),
    /// Beside what there is.
    Add(HeaderName, HeaderValue),
    /// Away with it.
    Remove(HeaderName),
}

impl HeaderChange {
    /// Makes all of them, in their order.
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

/// A new path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathChange {
    /// This one.
    Full(String),
    /// This instead of the prefix that matched.
    Prefix(String),
}

impl PathChange {
    /// The path that comes of one whose first `matched` bytes are the prefix.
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

/// Another URL for the backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// Its host.
    pub host: Option<HeaderValue>,
    /// Its path.
    pub path: Option<PathChange>,
}

/// The client is told to ask elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// `http` or `https`, or as it was.
    pub scheme: Option<String>,
    /// Another host.
    pub host: Option<String>,
    /// Another port.
    pub port: Option<u16>,
    /// Another path.
    pub path: Option<PathChange>,
    /// 301, 302, 303, 307 or 308.
    pub status: StatusCode,
}

impl Redirect {
    /// Where to, for a request that came by `scheme` to `port`.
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
        let usual = if new_scheme == "https" { 443 } else { 80 };
        let port = self.port.unwrap_or(if self.scheme.is_some() { usual } else { port });
        let port = if port == usual { String::new() } else { format!(":{port}") };
        let path = self.path.as_ref().map_or_else(|| path.to_owned(), |change| change.apply(path, matched));
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{new_scheme}://{new_host}{port}{path}{query}")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    /// The table of `ReplacePrefixMatch` in the Gateway API.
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
        for (path, prefix, by, wanted) in table {
            let new = PathChange::Prefix(by.to_owned()).apply(path, prefix.len());
            assert_eq!(new, wanted, "{path}: {prefix} by {by:?}");
        }
        assert_eq!(PathChange::Full("/one".to_owned()).apply("/a/b", 2), "/one");
    }

    #[test]
    fn a_redirect_keeps_what_it_does_not_change() {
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
