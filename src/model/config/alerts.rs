//! Who is told about a cluster's problems.
//!
//! Whoever knows the URL of a chat's webhook or of a heartbeat can post to it. Such URLs are only ever named by path, so
//! the configuration can be logged, bundled and sent to joining hosts.

use crate::is_dns_label;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use url::Url;

const MAX_RECEIVERS: usize = 8;

/// An element of `alerts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AlertReceiver {
    /// Identifies what the receiver was told. A new name is told about all open problems again.
    pub name: String,
    #[serde(rename = "type")]
    pub kind: AlertReceiverKind,
    /// Only for an Alertmanager that needs no password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A file that contains the URL, which may have a user and a password. It is read for each request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_file: Option<PathBuf>,
    /// The CAs to trust instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Send only the cluster's own problems.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclude_workloads: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertReceiverKind {
    /// The base URL of an Alertmanager, whose `/api/v2/alerts` gets the open problems.
    Alertmanager,
    /// A chat's incoming webhook, in Slack's format.
    Slack,
    /// Gets a request every minute while the cluster has a leader.
    Heartbeat,
}

impl AlertReceiver {
    /// Returns the validation errors of `alerts`, each prefixed with its field.
    pub fn validate_all(receivers: &[Self]) -> Vec<String> {
        if receivers.len() > MAX_RECEIVERS {
            return vec![format!("alerts: {} receivers exceed the limit of {MAX_RECEIVERS}", receivers.len())];
        }

        let mut problems = Vec::new();
        for (position, receiver) in receivers.iter().enumerate() {
            let mut own = receiver.problems();
            if receivers[..position].iter().any(|earlier| earlier.name == receiver.name) {
                own.push(format!("name: {:?} is used by another receiver", receiver.name));
            }
            problems.extend(own.into_iter().map(|problem| format!("alerts[{position}].{problem}")));
        }

        problems
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if !is_dns_label(&self.name) {
            problems.push(format!("name: {:?} must be a DNS label (a-z, 0-9 and '-')", self.name));
        }
        problems.extend(self.url_problem().map(str::to_owned));

        for (field, path) in [("urlFile", &self.url_file), ("caFile", &self.ca_file)] {
            // Not quoted, because a URL is easily written here by mistake.
            if path.as_ref().is_some_and(|path| !path.is_absolute()) {
                problems.push(format!("{field}: must be the absolute path of a file"));
            }
        }
        if self.exclude_workloads && self.kind == AlertReceiverKind::Heartbeat {
            problems.push("excludeWorkloads: requires type alertmanager or slack".to_owned());
        }

        problems
    }

    fn url_problem(&self) -> Option<&'static str> {
        let url = match (&self.url, &self.url_file) {
            (None, Some(_)) => return None,
            (None, None) => return Some("urlFile: is required; an Alertmanager can have a url instead"),
            (Some(_), Some(_)) => return Some("url: set either url or urlFile"),
            (Some(_), None) if self.kind != AlertReceiverKind::Alertmanager => {
                return Some("url: this URL is a secret; write it to a file, and name that in urlFile");
            }
            (Some(url), None) => url,
        };

        let is_valid = Url::parse(url).is_ok_and(|url| {
            matches!(url.scheme(), "http" | "https") && url.query().is_none() && !url.authority().contains('@')
        });
        (!is_valid)
            .then_some("url: must be like http://alerts.example.com:9093; one with a user or query needs urlFile")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(fields: &str) -> AlertReceiver {
        serde_yaml::from_str(&format!("{{ name: a, {fields} }}")).unwrap()
    }

    #[test]
    fn a_secret_url_is_refused_and_not_quoted() {
        for (field, fields) in [
            ("url", "type: slack, url: 'https://chat/hunter2'"),
            ("url", "type: heartbeat, url: 'https://ping/hunter2'"),
            ("url", "type: alertmanager, url: 'https://me:hunter2@host'"),
            ("url", "type: alertmanager, url: 'https://host?token=hunter2'"),
            ("url", "type: alertmanager, url: 'host:9093'"),
            ("url", "type: alertmanager, url: 'http://host', urlFile: /a"),
            ("urlFile", "type: slack, urlFile: 'https://chat/hunter2'"),
            ("urlFile", "type: slack"),
            ("excludeWorkloads", "type: heartbeat, urlFile: /a, excludeWorkloads: true"),
        ] {
            let problems = AlertReceiver::validate_all(&[parse(fields)]);

            let prefix = format!("alerts[0].{field}: ");
            assert!(problems.len() == 1 && problems[0].starts_with(&prefix), "{fields}: {problems:?}");
            assert!(!problems[0].contains("hunter2"));
        }
    }

    #[test]
    fn names_are_unique() {
        let receiver = parse("type: alertmanager, url: 'http://host:9093'");

        assert_eq!(AlertReceiver::validate_all(std::slice::from_ref(&receiver)), Vec::<String>::new());
        assert!(AlertReceiver::validate_all(&[receiver.clone(), receiver])[0].starts_with("alerts[1].name: "));
    }
}
