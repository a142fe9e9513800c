//! Text with nginx variables, such as `https://$host$request_uri`.

use http::{HeaderMap, HeaderName, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::net::IpAddr;

/// Everything but the unreserved characters of RFC 3986.
pub(super) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The request that a template is rendered for.
#[derive(Debug, Clone, Copy)]
pub struct Variables<'a> {
    pub scheme: &'a str,
    /// Lowercase, without the port.
    pub host: &'a str,
    /// The host and port as the client sent them.
    pub authority: &'a str,
    /// Without dot segments.
    pub path: &'a str,
    pub query: Option<&'a str>,
    pub method: &'a Method,
    pub headers: &'a HeaderMap,
    pub client: IpAddr,
}

impl<'a> Variables<'a> {
    pub fn request_uri(&self) -> String {
        self.query.map_or_else(|| self.path.to_owned(), |query| format!("{}?{query}", self.path))
    }

    pub fn cookie(&self, name: &str) -> Option<&'a str> {
        let lines = self.headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
        lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
    }

    fn argument(&self, name: &str) -> Option<&'a str> {
        self.query?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Scheme,
    Host,
    Authority,
    RequestUri,
    EscapedRequestUri,
    Path,
    Query,
    QuerySeparator,
    Method,
    Client,
    Header(HeaderName),
    Cookie(String),
    Argument(String),
}

impl Part {
    fn variable(name: &str) -> Option<Self> {
        Some(match name {
            "scheme" | "pass_access_scheme" => Self::Scheme,
            "host" | "server_name" => Self::Host,
            "http_host" | "best_http_host" => Self::Authority,
            "request_uri" => Self::RequestUri,
            "escaped_request_uri" => Self::EscapedRequestUri,
            "uri" => Self::Path,
            "args" | "query_string" => Self::Query,
            "is_args" => Self::QuerySeparator,
            "request_method" => Self::Method,
            "remote_addr" | "binary_remote_addr" => Self::Client,
            _ => match name.split_once('_')? {
                ("http", header) => Self::Header(header.replace('_', "-").parse().ok()?),
                ("cookie", cookie) => Self::Cookie(cookie.to_owned()),
                ("arg", argument) => Self::Argument(argument.to_owned()),
                _ => return None,
            },
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Template(Vec<Part>);

impl Template {
    /// Each can expand to a whole URL or header.
    pub const MAX_VARIABLES: usize = 16;

    /// Parses text with `$name` and `${name}`.
    ///
    /// # Errors
    ///
    /// A user-facing message that names the unsupported variable.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.matches('$').count() > Self::MAX_VARIABLES {
            return Err(format!("has more than {} variables", Self::MAX_VARIABLES));
        }

        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            let (name, tail) = match after.strip_prefix('{') {
                Some(braced) => braced.split_once('}').ok_or("a variable lacks its closing brace")?,
                None => {
                    let end = after.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
                    after.split_at(end.unwrap_or(after.len()))
                }
            };

            let unsupported = || format!("the variable ${} is not supported", name.escape_debug());
            parts.extend([Part::Text(before.to_owned()), Part::variable(name).ok_or_else(unsupported)?]);
            rest = tail;
        }

        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    pub fn render(&self, request: &Variables<'_>) -> String {
        let mut text = String::new();
        for part in &self.0 {
            match part {
                Part::Text(literal) => text.push_str(literal),
                Part::Scheme => text.push_str(request.scheme),
                Part::Host => text.push_str(request.host),
                Part::Authority => text.push_str(request.authority),
                Part::RequestUri => text.push_str(&request.request_uri()),
                Part::EscapedRequestUri => text.extend(utf8_percent_encode(&request.request_uri(), ESCAPED)),
                Part::Path => text.push_str(request.path),
                Part::Query => text.push_str(request.query.unwrap_or_default()),
                Part::QuerySeparator => text.push_str(request.query.map_or("", |_| "?")),
                Part::Method => text.push_str(request.method.as_str()),
                Part::Client => text.push_str(&request.client.to_string()),
                Part::Header(name) => {
                    text.push_str(request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default());
                }
                Part::Cookie(name) => text.push_str(request.cookie(name).unwrap_or_default()),
                Part::Argument(name) => text.push_str(request.argument(name).unwrap_or_default()),
            }
        }

        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_known_variables_and_rejects_others() {
        let mut headers = HeaderMap::new();
        headers.insert("cookie", "idx=1; id=2".parse().unwrap());
        headers.insert("x-user", "ann".parse().unwrap());
        let request = Variables {
            scheme: "https",
            host: "a.com",
            authority: "a.com:444",
            path: "/x",
            query: Some("a=1&b=2"),
            method: &Method::GET,
            headers: &headers,
            client: [192, 0, 2, 1].into(),
        };

        let render = |text: &str| Template::parse(text).unwrap().render(&request);
        assert_eq!(render("$scheme://$http_host$request_uri"), "https://a.com:444/x?a=1&b=2");
        assert_eq!(render("${host}x?rd=$escaped_request_uri"), "a.comx?rd=%2Fx%3Fa%3D1%26b%3D2");
        assert_eq!(render("$cookie_id $arg_b $http_x_user $remote_addr $arg_c"), "2 2 ann 192.0.2.1 ");

        assert_eq!(Template::parse("$secret"), Err("the variable $secret is not supported".to_owned()));
        assert!(Template::parse("${host").is_err());
    }
}
