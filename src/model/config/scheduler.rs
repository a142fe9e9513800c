//! Scheduler configuration, in kube-scheduler's format.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;

/// `scheduler: { config: … }`, the same on all masters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SchedulerConfig {
    /// A `KubeSchedulerConfiguration`.
    pub config: SchedulerSource,
}

/// A `KubeSchedulerConfiguration`, by path or inline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SchedulerSource {
    /// A file that exists on every master.
    File(PathBuf),
    Inline(Value),
}

impl SchedulerConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        match &self.config {
            SchedulerSource::File(path) if !path.is_absolute() => {
                vec![format!("scheduler.config: {} must be an absolute path", path.display())]
            }
            SchedulerSource::Inline(value) if !value.is_object() => {
                vec!["scheduler.config: must be a file path or a KubeSchedulerConfiguration".to_owned()]
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_path_or_inline_config() {
        let parse = |text: &str| serde_yaml::from_str::<SchedulerConfig>(text).unwrap();
        let file = parse("config: /etc/raftsman/scheduler.yaml");
        assert_eq!(file.config, SchedulerSource::File("/etc/raftsman/scheduler.yaml".into()));
        let inline = parse("config: { kind: KubeSchedulerConfiguration, percentageOfNodesToScore: 5 }");
        assert_eq!(parse(&serde_yaml::to_string(&inline).unwrap()), inline);
        assert_eq!([file, inline].map(|config| config.validate().len()), [0, 0]);
        assert_eq!([parse("config: scheduler.yaml"), parse("config: 5")].map(|config| config.validate().len()), [1, 1]);
    }
}
