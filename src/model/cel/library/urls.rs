//! The URL library. Parses like Go's `net/url`, which, unlike the WHATWG standard, does not normalize.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/urls.go`.

use super::{Declaration, Opaque};
use crate::evaluate::{EvalResult, Evaluator, failed, no_such_overload};
use crate::value::{Key, Map, Value};
use raftsman_apimachinery::quote::quote;
use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write;
use std::sync::Arc;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["url(string) URL"], url),
    (&["isURL(string) bool"], is_url),
    (&["URL.getScheme() string"], |_, args| component(args, |url| url.scheme.clone())),
    (&["URL.getHost() string"], |_, args| component(args, |url| url.host.clone())),
    (&["URL.getHostname() string"], |_, args| component(args, |url| url.host_and_port().0.to_owned())),
    (&["URL.getPort() string"], |_, args| component(args, |url| url.host_and_port().1.to_owned())),
    (&["URL.getEscapedPath() string"], |_, args| component(args, |url| url.path.clone())),
    (&["URL.getQuery() map(string, list(string))"], query),
];

/// An absolute URL or path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Url {
    text: String,
    scheme: String,
    /// Includes the port.
    host: String,
    /// Escaped.
    path: String,
    query: String,
}

impl Url {
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_components(text).map_err(|error| format!("parse {}: {error}", quote(text)))
    }

    fn parse_components(text: &str) -> Result<Self, String> {
        if text.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        if text.is_empty() {
            return Err("empty url".to_owned());
        }

        let (scheme, rest) = split_scheme(text)?;
        let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
        unescape(fragment, Plus::Literal)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));

        let mut url = Self {
            text: text.to_owned(),
            scheme: scheme.to_ascii_lowercase(),
            host: String::new(),
            path: String::new(),
            query: query.to_owned(),
        };

        if text == "*" {
            url.path = text.to_owned();
            return Ok(url);
        }
        if !rest.starts_with('/') {
            // An opaque URL such as `mailto:user` has no path.
            return if scheme.is_empty() { Err("invalid URI for request".to_owned()) } else { Ok(url) };
        }

        let mut path = rest;
        if let Some(authority) = rest.strip_prefix("//").filter(|_| !scheme.is_empty() || !rest.starts_with("///")) {
            let end = authority.find('/').unwrap_or(authority.len());
            let (authority, remainder) = authority.split_at(end);
            path = remainder;
            url.host = parse_host(authority)?;
        }

        let decoded = unescape(path, Plus::Literal)?;
        url.path = if path.bytes().all(|byte| is_path_safe(byte) || b"!'()*[]%".contains(&byte)) {
            path.to_owned()
        } else {
            escape(&decoded)
        };

        Ok(url)
    }

    fn host_and_port(&self) -> (&str, &str) {
        if let Some((host, remainder)) = self.host.strip_prefix('[').and_then(|host| host.split_once(']')) {
            return (host, remainder.strip_prefix(':').unwrap_or(""));
        }
        self.host.split_once(':').unwrap_or((&self.host, ""))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c)).unwrap_or(text.len());
    match text.split_at(end) {
        ("", rest) if rest.starts_with(':') => Err("missing protocol scheme".to_owned()),
        (name, rest) if rest.starts_with(':') && name.starts_with(|first: char| first.is_ascii_alphabetic()) => {
            Ok((name, rest.get(1..).unwrap_or("")))
        }
        _ => Ok(("", text)),
    }
}

fn parse_host(authority: &str) -> Result<String, String> {
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)) {
        return Err("net/url: invalid userinfo".to_owned());
    }

    let port = if host.starts_with('[') {
        host.rsplit_once(']').ok_or("missing ']' in host")?.1
    } else {
        host.rfind(':').and_then(|at| host.get(at..)).unwrap_or("")
    };
    let digits = port.strip_prefix(':').unwrap_or(port);
    if (!port.is_empty() && !port.starts_with(':')) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("invalid port {} after host", quote(port)));
    }

    let is_host_char =
        |byte: u8| byte >= 0x80 || byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"%".contains(&byte);
    // Only non-ASCII bytes may be percent-encoded in a host.
    if let Some(escape) = host
        .match_indices('%')
        .filter_map(|(at, _)| host.get(at..at + 3))
        .find(|escape| *escape != "%25" && escape.as_bytes().get(1).is_some_and(|digit| (b'0'..b'8').contains(digit)))
    {
        return Err(format!("invalid URL escape {}", quote(escape)));
    }

    match host.chars().find(|ch| ch.is_ascii() && !is_host_char(*ch as u8)) {
        Some(ch) => Err(format!("invalid character {} in host name", quote(&ch.to_string()))),
        None => unescape(host, Plus::Literal),
    }
}

/// Whether a byte may appear unescaped in a path.
fn is_path_safe(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte)
}

fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if is_path_safe(byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

/// The meaning of `+` in a component of a URL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plus {
    Literal,
    /// In the query.
    Space,
}

fn unescape(text: &str, plus: Plus) -> Result<String, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'%' => {
                let digits = text.as_bytes().get(at + 1..at + 3);
                let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
                let value = digits.and_then(|digits| std::str::from_utf8(digits).ok());
                let Some(value) = value.and_then(|digits| u8::from_str_radix(digits, 16).ok()) else {
                    let invalid: String = text.get(at..).unwrap_or("%").chars().take(3).collect();
                    return Err(format!("invalid URL escape {}", quote(&invalid)));
                };

                out.push(value);
                bytes.nth(1);
            }
            b'+' if plus == Plus::Space => out.push(b' '),
            _ => out.push(byte),
        }
    }

    Ok(String::from_utf8_lossy(&out).into_owned())
}

fn url<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    match Url::parse(text) {
        Ok(url) => Ok(Value::Opaque(Opaque::Url(Arc::new(url)))),
        Err(error) => failed(format!("URL parse error during conversion from string: {error}")),
    }
}

fn is_url<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Text(text)] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(text.len())?;
    Ok(Value::Bool(Url::parse(text).is_ok()))
}

fn component<'a>(arguments: &[Value<'a>], pick: fn(&Url) -> String) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Url(url))] = arguments else { return no_such_overload() };
    Ok(Value::text(pick(url)))
}

fn query<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Url(url))] = arguments else { return no_such_overload() };
    evaluator.budget.spend_bytes(url.query.len().saturating_mul(10))?;
    let mut out: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in url.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Ok(name), Ok(value)) = (unescape(name, Plus::Space), unescape(value, Plus::Space)) {
            out.entry(name).or_default().push(Value::text(value));
        }
    }
    let entries = out.into_iter().map(|(name, values)| (Key::Text(name.into()), Value::list(values)));
    Ok(Value::Map(Map::Built(Arc::new(entries.collect()))))
}
