//! Reads ingress-nginx annotations and records which were read, so that every other one can be reported.

use crate::plan::annotations::{Unsupported, is_disabled};
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;

const PREFIX: &str = "nginx.ingress.kubernetes.io/";
/// Every route of an Ingress may hold a copy.
pub const MAX_URL_BYTES: usize = 4096;
const LIST_ITEM_BYTES: usize = 64;

pub struct Reader<'a> {
    /// By full key.
    unread: BTreeMap<&'a str, &'a str>,
    ignored: Vec<&'a str>,
    /// Errors of annotations without which the Ingress is still served.
    pub invalid: Vec<String>,
}

impl<'a> Reader<'a> {
    pub fn new(annotations: Option<&'a BTreeMap<String, String>>) -> Self {
        let unread = annotations.into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        Self { unread, ignored: Vec::new(), invalid: Vec::new() }
    }

    /// Estimates the memory of the unread annotations once they are parsed.
    pub fn parsed_bytes(&self) -> usize {
        let supported = self.unread.iter().filter(|(key, _)| key.starts_with(PREFIX));
        supported.map(|(_, value)| value.len() + list(value).count() * LIST_ITEM_BYTES).sum()
    }

    fn take(&mut self, name: &str) -> Option<(&'a str, &'a str)> {
        if self.unread.is_empty() {
            return None;
        }
        self.unread.remove_entry(format!("{PREFIX}{name}").as_str())
    }

    /// Each annotation can be read once. An empty value counts as absent.
    pub fn text(&mut self, name: &str) -> Option<&'a str> {
        self.take(name).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    }

    /// Reads an annotation that enables a restriction. `false`, `off` and `none` count as absent.
    pub fn restriction(&mut self, name: &str) -> Option<&'a str> {
        self.text(name).filter(|value| !is_disabled(&value.to_ascii_lowercase()))
    }

    /// Leaves an invalid value to the caller.
    pub fn strict<T>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&'a str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.text(name).map(parse).transpose().map_err(|error| format!("{name}: {error}"))
    }

    /// Reports an invalid value, and treats it as absent.
    pub fn lenient<T>(&mut self, name: &str, parse: impl FnOnce(&'a str) -> Result<T, String>) -> Option<T> {
        self.strict(name, parse).unwrap_or_else(|error| {
            self.invalid.push(error);
            None
        })
    }

    /// Reports an annotation as having no effect, although its name suggests that it restricts access.
    pub fn ignore(&mut self, name: &str) {
        if let Some((key, _)) = self.take(name) {
            self.ignored.push(key);
        }
    }

    /// Drops the annotations whose names start with `group`, without reporting them.
    pub fn skip(&mut self, group: &str) {
        self.unread.retain(|key, _| !key.strip_prefix(PREFIX).is_some_and(|name| name.starts_with(group)));
    }

    pub fn unsupported(&self) -> Unsupported<'a> {
        let mut annotations = Unsupported::find(self.unread.iter().map(|(key, value)| (*key, *value)));
        annotations.ignored.extend(&self.ignored);
        annotations
    }
}

pub fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "on" => Ok(true),
        "false" | "f" | "0" | "off" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

pub fn number(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("expected a whole number of at most {}", u32::MAX))
}

/// The non-empty items of a comma-separated list.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Parses a list of CIDRs and addresses.
pub fn ranges(text: &str) -> Result<Vec<IpNet>, String> {
    let range = |item: &str| {
        let plain = raftsman_apimachinery::format::without_leading_zeros(item);
        let parsed = plain.parse::<IpNet>().or_else(|_| plain.parse::<IpAddr>().map(IpNet::from));
        parsed.map_err(|_| format!("{:?} is neither a CIDR nor an IP address", item.get(..64).unwrap_or(item)))
    };
    list(text).map(range).collect()
}

/// Rejects text that cannot be part of a URL in a header.
pub fn url_text(text: &str) -> Result<&str, String> {
    if text.len() > MAX_URL_BYTES {
        return Err(format!("is longer than {MAX_URL_BYTES} bytes"));
    }
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("spaces, control characters and non-ASCII characters must be percent-encoded".to_owned());
    }
    Ok(text)
}

/// An HTTP or HTTPS URL whose parts may contain nginx variables.
pub struct Url<'a> {
    pub tls: bool,
    /// The host and port as written.
    pub authority: &'a str,
    pub host: &'a str,
    pub port: Option<u16>,
    /// The path and query. Starts with a slash.
    pub path: String,
}

impl<'a> Url<'a> {
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let (tls, rest) = match url_text(text)?.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            _ => return Err("expected a URL that starts with http:// or https://".to_owned()),
        };

        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port.parse::<u16>().map_err(|_| "the URL's host or port is invalid")?)),
            None => (authority, None),
        };
        if host.is_empty() || host.contains('@') {
            return Err("the URL must have a host and no user name".to_owned());
        }

        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(Self { tls, authority, host, port, path })
    }
}

pub fn is_host_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_may_have_leading_zeros() {
        assert_eq!(ranges("192.168.001.0/24, 2001:0db8::/32"), ranges("192.168.1.0/24,2001:db8::/32"));
    }
}
