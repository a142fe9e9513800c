//! Routes: the actions applied to a request after a rule has matched.

use crate::plan::normalize::canonical;
use crate::serve::policy::Policies;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use regex::Regex;
use std::sync::Arc;
use std::time::Duration;

/// One rule of an Ingress or a Gateway API route.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// Display name, such as `Ingress default/web`.
    pub name: String,
    /// The object restricts access in a way that is not implemented, so every request is rejected.
    pub denied: bool,
    /// If set, the proxy responds with a redirect instead of forwarding.
    pub redirect: Option<Redirect>,
    pub rewrite: Rewrite,
    /// Backends also get `X-Real-IP`, `X-Request-ID` and the other headers of ingress-nginx.
    pub sends_nginx_headers: bool,
    pub request_headers: Vec<HeaderChange>,
    pub response_headers: Vec<HeaderChange>,
    pub backends: Vec<WeightedBackend>,
    pub mirrors: Vec<Mirror>,
    /// Routes of one object should share the allocation: only then may an ambiguous path match several of them.
    pub policies: Option<Arc<Policies>>,
    /// Timeout for the whole response, including retries.
    pub timeout: Option<Duration>,
    /// Timeout for one attempt.
    pub attempt_timeout: Option<Duration>,
}

impl Route {
    /// The namespace of the route's object.
    pub fn namespace(&self) -> &str {
        self.name.split([' ', '/']).nth(1).unwrap_or_default()
    }

    /// An estimate of the route's memory, without its policies.
    pub fn estimated_bytes(&self) -> usize {
        let backend_changes =
            self.backends.iter().flat_map(|backend| [&backend.request_headers, &backend.response_headers]);
        let changes = backend_changes.chain([&self.request_headers, &self.response_headers]).flatten();
        let change_bytes = changes.map(|change| match change {
            HeaderChange::Set(name, value) | HeaderChange::Add(name, value) => {
                size_of::<HeaderChange>() + name.as_str().len() + value.len()
            }
            HeaderChange::Remove(name) => size_of::<HeaderChange>() + name.as_str().len(),
        });

        let paths = self.redirect.iter().flat_map(|redirect| &redirect.path).chain(&self.rewrite.path);
        let path_bytes = paths.map(|path| match path {
            PathChange::Full(text) | PathChange::Prefix(text) => text.len(),
            PathChange::Regex(rewrite) => rewrite.replacement.len(),
        });

        let own_bytes = size_of::<Self>() + self.name.len() + size_of_val(self.backends.as_slice());
        own_bytes + change_bytes.chain(path_bytes).sum::<usize>()
    }

    /// Whether some clients are kept out.
    pub fn restricts_access(&self) -> bool {
        self.denied || self.policies.as_deref().is_some_and(Policies::restricts_access)
    }

    pub fn shares_policies(&self, other: &Self) -> bool {
        self.policies.as_ref().map(Arc::as_ptr) == other.policies.as_ref().map(Arc::as_ptr)
    }
}

/// A backend that receives copies of `numerator` in `denominator` requests. Its responses are discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mirror {
    /// Index in the table.
    pub backend: usize,
    pub numerator: u32,
    pub denominator: u32,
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
    /// Removes the client's values of a header that the backend trusts. CGI and WSGI backends read `_` as `-`.
    pub fn remove_spellings(headers: &HeaderMap, name: &HeaderName) -> Vec<Self> {
        let fold = |byte: u8| if byte == b'_' { b'-' } else { byte };
        let is_spelling = |other: &&HeaderName| other.as_str().bytes().map(fold).eq(name.as_str().bytes().map(fold));
        headers.keys().filter(is_spelling).chain([name]).cloned().map(Self::Remove).collect()
    }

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
    Regex(RegexRewrite),
}

/// Characters that URIs do not allow. nginx encodes them in a rewrite, and backends such as Tomcat reject them.
const ENCODED_IN_PATH: &AsciiSet = &CONTROLS.add(b'"').add(b'\\').add(b'^').add(b'{').add(b'|').add(b'}');
/// A path must not add parameters to a query.
const ENCODED_IN_QUERY: &AsciiSet = &ENCODED_IN_PATH.add(b'&').add(b'+').add(b';');

/// Replaces the whole path if `pattern` matches its canonical form.
#[derive(Debug, Clone)]
pub struct RegexRewrite {
    pub pattern: Regex,
    /// `$1` to `$9` stand for the groups, as in nginx. A query in it precedes the request's.
    pub replacement: String,
}

impl PartialEq for RegexRewrite {
    fn eq(&self, other: &Self) -> bool {
        self.pattern.as_str() == other.pattern.as_str() && self.replacement == other.replacement
    }
}

impl Eq for RegexRewrite {}

impl RegexRewrite {
    fn apply(&self, path: &str) -> String {
        let canonical = canonical(path);
        let Some(groups) = self.pattern.captures(&canonical) else { return path.to_owned() };

        let mut new = String::new();
        let mut in_query = false;
        let mut characters = self.replacement.chars().peekable();
        while let Some(character) = characters.next() {
            let digit = characters.next_if(|next| character == '$' && next.is_ascii_digit());
            let Some(index) = digit.and_then(|digit| digit.to_digit(10)) else {
                in_query |= character == '?';
                new.push(character);
                continue;
            };

            let group = groups.get(index as usize).map_or("", |group| group.as_str());
            new.extend(utf8_percent_encode(group, if in_query { ENCODED_IN_QUERY } else { ENCODED_IN_PATH }));
        }

        new
    }
}

impl PathChange {
    /// Rewrites `path`, whose first `matched` bytes are the matched prefix.
    pub fn apply(&self, path: &str, matched: usize) -> String {
        let new = match self {
            Self::Full(path) => path.clone(),
            Self::Regex(rewrite) => rewrite.apply(path),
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
        let new_scheme = self.scheme.as_deref().unwrap_or(scheme);
        let new_host = self.host.as_deref().unwrap_or(host);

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
    fn regex_rewrites_insert_groups() {
        let pattern = Regex::new("^/app(/|$)(.*)").unwrap();

        for (replacement, path, expected) in [
            ("/$2", "/app/a/b", "/a/b"),
            ("/$2", "/app", "/"),
            ("/$2x$7", "//%61pp/a%20b", "/a%20bx"),
            ("/?page=$2", "/app/a&admin=1", "/?page=a%26admin=1"),
            ("/?page=$2", "/app/\"a\";b", "/?page=%22a%22%3Bb"),
            ("/$2", "/app/{a|é};b", "/%7Ba%7C%C3%A9%7D;b"),
            ("/$2", "/other", "/other"),
        ] {
            let change =
                PathChange::Regex(RegexRewrite { pattern: pattern.clone(), replacement: replacement.to_owned() });
            assert_eq!(change.apply(path, 0), expected);
        }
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
