//! What a request must have, beside its host and path.

use http::{HeaderMap, HeaderName, Method};
use regex::Regex;

/// What routes look at.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// In lower case, without port.
    pub host: &'a str,
    /// The path without dot segments, in its canonical form.
    pub path: &'a str,
    /// What follows `?`.
    pub query: Option<&'a str>,
    /// The method.
    pub method: &'a Method,
    /// The headers.
    pub headers: &'a HeaderMap,
}

/// How a value has to be.
#[derive(Debug, Clone)]
pub enum TextMatch {
    /// This.
    Exact(String),
    /// As a whole like this.
    Pattern(Regex),
}

impl TextMatch {
    fn is(&self, text: &str) -> bool {
        match self {
            Self::Exact(wanted) => wanted == text,
            Self::Pattern(pattern) => pattern.is_match(text),
        }
    }
}

/// All of these.
#[derive(Debug, Clone, Default)]
pub struct Conditions {
    /// The method.
    pub method: Option<Method>,
    /// Headers, each of its own name.
    pub headers: Vec<(HeaderName, TextMatch)>,
    /// Query parameters, each of its own name.
    pub queries: Vec<(String, TextMatch)>,
    /// The host is one label below this domain: so an Ingress means `*.DOMAIN`.
    pub directly_below: Option<String>,
}

impl Conditions {
    /// Whether a request has them.
    pub fn hold(&self, asked: &Asked<'_>) -> bool {
        self.method.as_ref().is_none_or(|method| method == asked.method)
            && self
                .directly_below
                .as_ref()
                .is_none_or(|domain| asked.host.split_once('.').is_some_and(|(_, above)| above == domain))
            && self.headers.iter().all(|(name, wanted)| {
                asked.headers.get(name).and_then(|value| value.to_str().ok()).is_some_and(|value| wanted.is(value))
            })
            && self.queries.iter().all(|(name, wanted)| {
                let mut pairs = url::form_urlencoded::parse(asked.query.unwrap_or_default().as_bytes());
                pairs.find(|(key, _)| key == name).is_some_and(|(_, value)| wanted.is(&value))
            })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn all_must_hold() {
        let mut headers = HeaderMap::new();
        headers.insert("version", "v2".parse().unwrap());
        let asked = Asked {
            host: "a.b.example.com",
            path: "/",
            query: Some("animal=wh%61le&animal=dolphin"),
            method: &Method::GET,
            headers: &headers,
        };
        let exact = |text: &str| TextMatch::Exact(text.to_owned());
        let pattern = |text: &str| TextMatch::Pattern(Regex::new(text).unwrap());
        let whole = Conditions {
            method: Some(Method::GET),
            headers: vec![(HeaderName::from_static("version"), pattern("^(?:v[0-9])$"))],
            queries: vec![("animal".to_owned(), exact("whale"))],
            directly_below: Some("b.example.com".to_owned()),
        };
        assert!(whole.hold(&asked));
        assert!(!Conditions { method: Some(Method::POST), ..whole.clone() }.hold(&asked));
        assert!(!Conditions { directly_below: Some("example.com".to_owned()), ..whole.clone() }.hold(&asked));
        let second = vec![("animal".to_owned(), exact("dolphin"))];
        assert!(!Conditions { queries: second, ..whole.clone() }.hold(&asked), "the first one counts");
        let other = vec![(HeaderName::from_static("other"), exact(""))];
        assert!(!Conditions { headers: other, ..whole }.hold(&asked));
    }
}
