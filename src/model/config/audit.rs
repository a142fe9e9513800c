//! API audit configuration, modelled on kube-apiserver's `--audit-*` flags.

use crate::Interval;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// `audit`: which requests are recorded, and where events go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditConfig {
    /// Path of an `audit.k8s.io/v1` Policy.
    pub policy_file: PathBuf,
    /// Writes each event to a file as one line of JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<AuditLogConfig>,
    /// Sends events to a server in batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<AuditWebhookConfig>,
}

/// `audit.log`: the log file and its rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditLogConfig {
    /// Path of the log file. Its directory is created if missing.
    pub path: PathBuf,
    /// Size in megabytes above which the file is rotated. 0 disables rotation.
    #[serde(default = "default_log_limit")]
    pub max_size: u32,
    /// Days to keep rotated files. 0 means no age limit.
    #[serde(default = "default_max_age")]
    pub max_age: u32,
    /// Maximum number of rotated files. 0 means no limit.
    #[serde(default = "default_log_limit")]
    pub max_backups: u32,
}

/// `audit.webhook`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditWebhookConfig {
    /// A kubeconfig with the server's address, its CA and the client credentials.
    pub config_file: PathBuf,
    /// Maximum number of events per batch.
    #[serde(default = "default_batch_max_size")]
    pub batch_max_size: u32,
    /// Maximum time that an event waits for its batch to fill.
    #[serde(default = "default_batch_max_wait")]
    pub batch_max_wait: Interval,
}

fn default_log_limit() -> u32 {
    100
}

fn default_max_age() -> u32 {
    366
}

fn default_batch_max_size() -> u32 {
    400
}

fn default_batch_max_wait() -> Interval {
    Interval(Duration::from_secs(30))
}

impl AuditConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        let paths = [
            ("policyFile", Some(&self.policy_file)),
            ("log.path", self.log.as_ref().map(|log| &log.path)),
            ("webhook.configFile", self.webhook.as_ref().map(|webhook| &webhook.config_file)),
        ];
        for (name, path) in paths.into_iter().filter_map(|(name, path)| Some((name, path?))) {
            if !path.is_absolute() {
                problems.push(format!("audit.{name}: {} must be an absolute path", path.display()));
            }
        }

        if self.log.is_none() && self.webhook.is_none() {
            problems.push("audit: log or webhook is required".to_owned());
        }
        if self.webhook.as_ref().is_some_and(|webhook| !(1..=10_000).contains(&webhook.batch_max_size)) {
            problems.push("audit.webhook.batchMaxSize: must be between 1 and 10000".to_owned());
        }

        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_upstream() {
        let parse = |text: &str| serde_yaml::from_str::<AuditConfig>(text).unwrap();
        let config = parse("{ policyFile: /p, log: { path: /l }, webhook: { configFile: /w } }");
        assert_eq!(config.validate(), Vec::<String>::new());
        let log = config.log.clone().unwrap();
        assert_eq!((log.max_size, log.max_age, log.max_backups), (100, 366, 100));
        assert_eq!(parse(&serde_yaml::to_string(&config).unwrap()), config);
        assert_eq!(parse("{ policyFile: p }").validate().len(), 2);
        let config = parse("{ policyFile: /p, webhook: { configFile: w, batchMaxSize: 0, batchMaxWait: 1m } }");
        assert_eq!(config.validate().len(), 2, "{:?}", config.validate());
    }
}
