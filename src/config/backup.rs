//! Scheduled backups, taken by the leader.

use raftsman_apimachinery::duration;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// More frequent backups cost more than they are worth.
const MIN_BACKUP_INTERVAL: Duration = Duration::from_secs(60);

const MAX_KEPT_BACKUPS: usize = 10_000;

/// `backup`. The current leader writes to its own directory, so every master needs this section. Masters may share one
/// directory (on a file server).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupConfig {
    /// Interval between backups, such as `6h`, `1d` or `1h30m`.
    pub every: Interval,
    /// Number of backups to keep. Older ones are removed after a new one has been written and verified. Other files in
    /// the directory are left alone.
    pub keep: usize,
    /// The backup directory, created if missing. Files are readable only by their owner, because they contain Secrets.
    pub dir: PathBuf,
    /// A file with the passphrase for encrypting backups, which then also include the cluster's keys and certificates.
    /// Without it, backups are unencrypted and contain no keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase_file: Option<PathBuf>,
}

impl BackupConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.every.0 < MIN_BACKUP_INTERVAL {
            problems.push(format!("backup.every: {} is less than a minute", String::from(self.every)));
        }
        if !(1..=MAX_KEPT_BACKUPS).contains(&self.keep) {
            problems.push(format!("backup.keep: {} must be between 1 and {MAX_KEPT_BACKUPS}", self.keep));
        }
        let paths = [("dir", Some(&self.dir)), ("passphraseFile", self.passphrase_file.as_ref())];
        for (name, path) in paths.into_iter().filter_map(|(name, path)| Some((name, path?))) {
            if !path.is_absolute() {
                problems.push(format!("backup.{name}: {} must be an absolute path", path.display()));
            }
        }
        problems
    }
}

/// A duration written as integers with the units `s`, `m`, `h` and `d`, in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Interval(pub Duration);

impl TryFrom<String> for Interval {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        duration::parse_interval(&text)
            .map(Self)
            .ok_or_else(|| format!("{text:?} is not a duration such as 6h, 1d or 1h30m"))
    }
}

impl From<Interval> for String {
    fn from(interval: Interval) -> Self {
        duration::format_interval(interval.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<BackupConfig, String> {
        serde_yaml::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn backup_config_round_trips() {
        let config =
            parse("{ every: 1h30m, keep: 7, dir: /backups, passphraseFile: /etc/raftsman/passphrase }").unwrap();
        assert_eq!((config.every.0, config.keep), (Duration::from_secs(5_400), 7));
        assert_eq!(config.validate(), Vec::<String>::new());
        assert_eq!(parse(&serde_yaml::to_string(&config).unwrap()).unwrap(), config);
        for (text, seconds) in [("1d", 86_400), ("90s", 90), ("2d12h", 216_000)] {
            assert_eq!(Interval::try_from(text.to_owned()).unwrap().0.as_secs(), seconds);
            assert!(!String::from(Interval::try_from(text.to_owned()).unwrap()).is_empty());
        }
    }

    #[test]
    fn rejects_invalid_backup_config() {
        for text in ["", "6", "h", "6w", "6 h", "99999999999999999999h", "999999999999999999d", "1hé"] {
            let error = Interval::try_from(text.to_owned()).unwrap_err();
            assert!(error.contains("not a duration"), "{text}: {error}");
        }
        assert!(parse("{ every: 1h, keep: 1, dir: /b, passphrase: secret }").unwrap_err().contains("passphrase"));
        let config = parse("{ every: 59s, keep: 0, dir: b, passphraseFile: p }").unwrap();
        let problems = config.validate();
        assert_eq!(problems.len(), 4, "{problems:?}");
        for (problem, field) in problems.iter().zip(["every", "keep", "dir", "passphraseFile"]) {
            assert!(problem.starts_with(&format!("backup.{field}: ")), "{problem}");
        }
    }
}
