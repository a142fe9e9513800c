//! External destinations of logs.
//!
//! Credentials are only ever named by path, so the configuration can be logged, bundled and sent to joining hosts.

use crate::is_dns_label;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use url::Url;

const DEFAULT_INDEX_PREFIX: &str = "raftsman-logs";

/// Each sink has its own buffers on every host.
const MAX_SINKS: usize = 8;

/// An element of `logs.sinks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogSink {
    /// Identifies the sink's cursors and metrics. A new name ships everything that is retained again.
    pub name: String,
    #[serde(rename = "type")]
    pub kind: LogSinkKind,
    /// `http://` or `https://`; for syslog, `tcp://` or `tls://`.
    pub url: String,
    /// OpenSearch only: the prefix of the daily indices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    /// The log sources to ship. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<LogSourceKind>,
    /// Ship only these namespaces, and no host logs unless `sources` lists them. A trailing `*` matches any suffix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// Takes precedence over `namespaces`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_namespaces: Vec<String>,
    /// A regular expression. A container's line that matches it is joined to the previous line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multiline: Option<String>,
    /// Compress HTTP requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gzip: bool,
    /// The CAs to trust instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// A file that contains `USER:PASSWORD`, for HTTP basic authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// A file with one `Name: value` HTTP header per line, such as a token or a tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSinkKind {
    /// The bulk API of OpenSearch and Elasticsearch.
    #[serde(alias = "elasticsearch")]
    OpenSearch,
    /// OTLP/HTTP with protobuf.
    Otlp,
    /// RFC 5424 over TCP or TLS.
    Syslog,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSourceKind {
    Containers,
    Events,
    Hosts,
}

impl LogSink {
    /// A sink for all logs, without credentials.
    pub fn new(name: &str, kind: LogSinkKind, url: &str) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            url: url.to_owned(),
            index: None,
            sources: Vec::new(),
            namespaces: Vec::new(),
            exclude_namespaces: Vec::new(),
            multiline: None,
            gzip: false,
            ca_file: None,
            cert_file: None,
            key_file: None,
            credentials_file: None,
            headers_file: None,
        }
    }

    pub fn index_prefix(&self) -> &str {
        self.index.as_deref().unwrap_or(DEFAULT_INDEX_PREFIX)
    }

    /// Whether the filters let a source through. Host logs have no namespace.
    pub fn accepts(&self, source: LogSourceKind, namespace: Option<&str>) -> bool {
        let is_listed = self.sources.contains(&source);
        if !is_listed && !self.sources.is_empty() {
            return false;
        }
        let Some(namespace) = namespace else { return is_listed || self.namespaces.is_empty() };
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => namespace == pattern,
        };
        (self.namespaces.is_empty() || self.namespaces.iter().any(matches))
            && !self.exclude_namespaces.iter().any(matches)
    }

    /// Returns the validation errors of `logs.sinks`, each prefixed with its field.
    pub fn validate_all(sinks: &[Self]) -> Vec<String> {
        let mut problems = Vec::new();
        if sinks.len() > MAX_SINKS {
            problems.push(format!("logs.sinks: {} sinks exceed the limit of {MAX_SINKS}", sinks.len()));
            return problems;
        }

        for (position, sink) in sinks.iter().enumerate() {
            let mut sink_problems = sink.problems();
            if sinks[..position].iter().any(|earlier| earlier.name == sink.name) {
                sink_problems.push(format!("name: {:?} is used by another sink", sink.name));
            }
            problems.extend(sink_problems.into_iter().map(|problem| format!("logs.sinks[{position}].{problem}")));
        }

        problems
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if !is_dns_label(&self.name) {
            problems.push(format!("name: {:?} must be a DNS label (a-z, 0-9 and '-')", self.name));
        }
        problems.extend(self.url_problem());

        let is_index_character = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
        let index = self.index_prefix();
        if index.len() > 200 || !index.starts_with(char::is_alphanumeric) || !index.chars().all(is_index_character) {
            problems.push(format!(
                "index: {index:?} must be at most 200 of a-z, 0-9, '-', '_' and '.', starting with a letter or digit"
            ));
        }

        for (field, patterns) in [("namespaces", &self.namespaces), ("excludeNamespaces", &self.exclude_namespaces)] {
            for pattern in patterns {
                let example = pattern.strip_suffix('*').map_or_else(|| pattern.clone(), |prefix| format!("{prefix}a"));
                if !is_dns_label(&example) {
                    problems.push(format!("{field}: {pattern:?} is neither a namespace nor a prefix such as team-*"));
                }
            }
        }

        if let Some(Err(error)) = self.multiline.as_deref().map(regex::bytes::Regex::new) {
            problems.push(format!("multiline: not a valid regular expression: {error}"));
        }

        if self.cert_file.is_some() != self.key_file.is_some() {
            problems.push("certFile: certFile and keyFile must be set together".to_owned());
        }
        for (field, path) in [
            ("caFile", &self.ca_file),
            ("certFile", &self.cert_file),
            ("keyFile", &self.key_file),
            ("credentialsFile", &self.credentials_file),
            ("headersFile", &self.headers_file),
        ] {
            if let Some(path) = path.as_ref().filter(|path| !path.is_absolute()) {
                problems.push(format!("{field}: {} must be an absolute path", path.display()));
            }
        }

        let is_syslog = self.kind == LogSinkKind::Syslog;
        let is_plaintext = Url::parse(&self.url).is_ok_and(|url| matches!(url.scheme(), "http" | "tcp"));
        for (field, has_no_effect, requirement) in [
            ("index", self.index.is_some() && self.kind != LogSinkKind::OpenSearch, "type opensearch"),
            ("gzip", self.gzip && is_syslog, "type opensearch or otlp"),
            ("credentialsFile", self.credentials_file.is_some() && is_syslog, "type opensearch or otlp"),
            ("headersFile", self.headers_file.is_some() && is_syslog, "type opensearch or otlp"),
            ("caFile", self.ca_file.is_some() && is_plaintext, "an https:// or tls:// URL"),
            ("certFile", self.cert_file.is_some() && is_plaintext, "an https:// or tls:// URL"),
        ] {
            if has_no_effect {
                problems.push(format!("{field}: requires {requirement}"));
            }
        }

        problems
    }

    /// The URL is not quoted, because it may contain a password.
    fn url_problem(&self) -> Option<String> {
        let (schemes, example) = match self.kind {
            LogSinkKind::OpenSearch => (["http", "https"], "https://search.example.com:9200"),
            LogSinkKind::Otlp => (["http", "https"], "https://collector.example.com:4318/v1/logs"),
            LogSinkKind::Syslog => (["tcp", "tls"], "tls://syslog.example.com:6514 or tcp://syslog.example.com:514"),
        };

        let is_valid = Url::parse(&self.url).is_ok_and(|url| {
            let has_extras = url.query().is_some() || url.fragment().is_some() || url.authority().contains('@');
            let has_stray_path = self.kind == LogSinkKind::Syslog && !matches!(url.path(), "" | "/");
            let has_host = url.host_str().is_some_and(|host| !host.is_empty());
            schemes.contains(&url.scheme()) && has_host && !has_extras && !has_stray_path
        });

        (!is_valid).then(|| format!("url: must be a URL such as {example}, without a user or query"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(fields: &str) -> LogSink {
        serde_yaml::from_str(&format!("{{ name: a, {fields} }}")).unwrap()
    }

    #[test]
    fn unset_fields_are_not_serialized() {
        let sink = parse("type: elasticsearch, url: 'https://search:9200'");
        assert_eq!(serde_yaml::to_string(&sink).unwrap(), "name: a\ntype: opensearch\nurl: https://search:9200\n");
        assert_eq!(LogSink::validate_all(&[sink]), Vec::<String>::new());
    }

    #[test]
    fn validation_errors_name_their_field_and_no_password() {
        for (field, fields) in [
            ("url", "type: otlp, url: 'https://me:hunter2@host'"),
            ("url", "type: otlp, url: 'https://host?token=hunter2'"),
            ("url", "type: syslog, url: 'udp://host:514'"),
            ("url", "type: opensearch, url: 'host:9200'"),
            ("index", "type: opensearch, url: 'http://host', index: 'a,*'"),
            ("index", "type: otlp, url: 'http://host', index: a"),
            ("namespaces", "type: otlp, url: 'http://host', namespaces: ['*-a']"),
            ("multiline", "type: otlp, url: 'http://host', multiline: '('"),
            ("certFile", "type: otlp, url: 'https://host', certFile: /c"),
            ("caFile", "type: syslog, url: 'tcp://host', caFile: /ca"),
            ("headersFile", "type: otlp, url: 'https://host', headersFile: h"),
            ("credentialsFile", "type: syslog, url: 'tls://host', credentialsFile: /c"),
        ] {
            let problems = LogSink::validate_all(&[parse(fields)]);
            let prefix = format!("logs.sinks[0].{field}: ");
            assert!(problems.len() == 1 && problems[0].starts_with(&prefix), "{fields}: {problems:?}");
            assert!(!problems[0].contains("hunter2"));
        }

        let sink = parse("type: syslog, url: 'tcp://host'");
        assert!(LogSink::validate_all(&[sink.clone(), sink])[0].starts_with("logs.sinks[1].name: "));
    }

    #[test]
    fn filters_by_source_and_namespace() {
        use LogSourceKind::{Containers, Events, Hosts};
        let sink = |filters: &str| parse(&format!("type: otlp, url: 'http://host', {filters}"));
        let teams = sink("namespaces: [team-*, web], excludeNamespaces: [team-secret]");
        for (namespace, expected) in [("team-a", true), ("web", true), ("web2", false), ("team-secret", false)] {
            assert_eq!(teams.accepts(Containers, Some(namespace)), expected, "{namespace}");
        }
        assert!(!teams.accepts(Hosts, None));
        assert!(sink("excludeNamespaces: [web]").accepts(Hosts, None));
        let listed = sink("namespaces: [web], sources: [hosts, events]");
        assert!(listed.accepts(Hosts, None) && listed.accepts(Events, Some("web")));
        assert!(!listed.accepts(Containers, Some("web")));
    }
}
