//! Scheduled backups, which every master writes unless they are disabled.

use raftsman_apimachinery::duration;
use serde::{Deserialize, Serialize};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const DEFAULT_KEPT_BACKUPS: usize = 12;

/// More frequent backups cost more than they are worth.
const MIN_BACKUP_INTERVAL: Duration = Duration::from_secs(60);

const MAX_KEPT_BACKUPS: usize = 10_000;

const DEFAULT_FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const FREEZE_TIMEOUTS: std::ops::RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(600);

/// `backup`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupConfig {
    /// `false` disables scheduled backups, those to S3 included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Interval between backups, such as `6h`, `1d` or `1h30m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Interval>,
    /// Number of backups to keep. Older ones are removed after a new one has been written and verified. Other files in
    /// the directory are left alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<usize>,
    /// The backup directory, created if missing; masters may share it. Defaults to `backups` in `dataDir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// A file with the passphrase for encrypting backups, which then also include the cluster's keys and certificates.
    /// Without it, backups in the default directory are encrypted with the master's own key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase_file: Option<PathBuf>,
    /// Permits `dir` without `passphraseFile`. Those backups are unencrypted and contain no keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_unencrypted: bool,
    /// The leader also uploads backups to this object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Config>,
    /// Also back up the data of `local-path` and replicated volumes, to `s3` or else to `dir`, which all masters must then
    /// share. Needs `passphraseFile`, and `restic` on every host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub volumes: bool,
    /// The longest time for which a backup of volumes freezes a pod. Defaults to `10s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze_timeout: Option<Interval>,
}

/// `backup.s3`: a bucket in an S3-compatible object store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct S3Config {
    pub bucket: String,
    /// The directory within the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The store's URL. Defaults to the standard environment variables, then to Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Defaults to the standard environment variables, then to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Whether the bucket is named in the path rather than the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<bool>,
    /// The CAs to trust instead of the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// A file in the format of `~/.aws/credentials`. Defaults to the standard environment variables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_file: Option<PathBuf>,
    /// Number of backups to keep in the bucket. Defaults to `backup.keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<usize>,
    /// Permits uploads without `backup.passphraseFile`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_unencrypted: bool,
}

impl BackupConfig {
    pub fn is_enabled(&self) -> bool {
        self.enabled.unwrap_or(true)
    }

    pub fn interval(&self) -> Duration {
        self.every.map_or(DEFAULT_INTERVAL, |every| every.0)
    }

    pub fn kept_backups(&self) -> usize {
        self.keep.unwrap_or(DEFAULT_KEPT_BACKUPS)
    }

    pub fn covers_volumes(&self) -> bool {
        self.is_enabled() && self.volumes
    }

    pub fn freeze_timeout(&self) -> Duration {
        self.freeze_timeout.map_or(DEFAULT_FREEZE_TIMEOUT, |timeout| timeout.0)
    }

    /// Returns the validation errors of the settings for volumes, each prefixed with its field.
    pub fn validate_volumes(&self, data_dir: &Path) -> Vec<String> {
        let mut problems = Vec::new();
        if !FREEZE_TIMEOUTS.contains(&self.freeze_timeout()) {
            problems.push("backup.freezeTimeout: must be between 2s and 10m".to_owned());
        }
        if !self.covers_volumes() {
            return problems;
        }

        if self.passphrase_file.is_none() {
            problems
                .push("backup.volumes: needs backup.passphraseFile, because volume data is always encrypted".into());
        }

        let is_outside =
            |dir: &PathBuf| !dir.starts_with(data_dir) && dir.components().all(|part| part != Component::ParentDir);
        if self.s3.is_none() && !self.dir.as_ref().is_some_and(is_outside) {
            problems.push(format!(
                "backup.volumes: needs backup.s3, or a backup.dir outside dataDir ({}) that all masters share",
                data_dir.display()
            ));
        }

        problems
    }

    /// Whether backups in `dir` would be unencrypted without consent.
    ///
    /// The master's own key is no substitute for a passphrase there: such backups are meant to outlive the masters, and
    /// the key would be lost with them.
    pub fn is_dir_unprotected(&self) -> bool {
        self.dir.is_some() && self.passphrase_file.is_none() && !self.allow_unencrypted
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if let Some(every) = self.every.filter(|every| every.0 < MIN_BACKUP_INTERVAL) {
            problems.push(format!("backup.every: {} is less than a minute", String::from(every)));
        }

        let s3 = self.s3.as_ref();
        for (name, keep) in [("keep", self.keep), ("s3.keep", s3.and_then(|s3| s3.keep))] {
            if let Some(keep) = keep.filter(|keep| !(1..=MAX_KEPT_BACKUPS).contains(keep)) {
                problems.push(format!("backup.{name}: {keep} must be between 1 and {MAX_KEPT_BACKUPS}"));
            }
        }

        let paths = [
            ("dir", self.dir.as_ref()),
            ("passphraseFile", self.passphrase_file.as_ref()),
            ("s3.caFile", s3.and_then(|s3| s3.ca_file.as_ref())),
            ("s3.credentialsFile", s3.and_then(|s3| s3.credentials_file.as_ref())),
        ];
        for (name, path) in paths.into_iter().filter_map(|(name, path)| Some((name, path?))) {
            if !path.is_absolute() {
                problems.push(format!("backup.{name}: {} must be an absolute path", path.display()));
            }
        }

        if self.is_enabled() && self.is_dir_unprotected() {
            problems.push(
                "backup.dir: backups contain all Secrets; set backup.passphraseFile to encrypt them, or \
                 backup.allowUnencrypted to write them unencrypted"
                    .to_owned(),
            );
        }

        if let Some(s3) = s3 {
            problems.extend(s3.problems().into_iter().map(|problem| format!("backup.s3.{problem}")));
            if self.passphrase_file.is_none() && !s3.allow_unencrypted {
                problems.push(
                    "backup.s3: backups contain all Secrets; set backup.passphraseFile to encrypt them, or \
                     backup.s3.allowUnencrypted to upload them unencrypted"
                        .to_owned(),
                );
            }
        }

        problems
    }
}

impl S3Config {
    /// `prefix` as the start of object keys: empty, or ending in a slash.
    pub fn key_prefix(&self) -> String {
        match self.prefix.as_deref().unwrap_or_default().trim_matches('/') {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        }
    }

    /// Returns errors in the bucket's address, each prefixed with its field.
    pub fn problems(&self) -> Vec<String> {
        let is_name = |text: &str, punctuation: &str| {
            text.starts_with(|c: char| c.is_ascii_alphanumeric())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
        };

        let mut problems = Vec::new();
        if !is_name(&self.bucket, "-._") {
            problems.push(format!("bucket: {:?} is not a bucket name; give it without s3:// or a path", self.bucket));
        }
        if let Some(region) = self.region.as_ref().filter(|region| !is_name(region, "-_")) {
            problems.push(format!("region: {region:?} is not a region such as eu-central-1"));
        }

        let prefix = self.key_prefix();
        if prefix.contains(char::is_control) || prefix.split_terminator('/').any(|part| matches!(part, "" | "." | ".."))
        {
            problems
                .push(format!("prefix: {prefix:?} must not contain //, control characters, or . or .. as a segment"));
        }

        let is_endpoint = |url: url::Url| {
            let has_extras = url.query().is_some() || url.fragment().is_some() || url.authority().contains('@');
            matches!(url.scheme(), "http" | "https") && !has_extras
        };
        if self.endpoint.as_ref().is_some_and(|endpoint| !url::Url::parse(endpoint).is_ok_and(is_endpoint)) {
            // Not quoted, because it may contain a password.
            problems.push("endpoint: must be a URL such as https://s3.example.com, without a user or query".to_owned());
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
        assert_eq!((config.interval(), config.kept_backups()), (Duration::from_secs(5_400), 7));
        assert_eq!(config.validate(), Vec::<String>::new());
        assert_eq!(parse(&serde_yaml::to_string(&config).unwrap()).unwrap(), config);
        for (text, seconds) in [("1d", 86_400), ("90s", 90), ("2d12h", 216_000)] {
            assert_eq!(Interval::try_from(text.to_owned()).unwrap().0.as_secs(), seconds);
            assert!(!String::from(Interval::try_from(text.to_owned()).unwrap()).is_empty());
        }
    }

    #[test]
    fn unset_fields_have_defaults_and_are_not_serialized() {
        let config = parse("{}").unwrap();
        assert!(config.is_enabled() && !parse("{ enabled: false }").unwrap().is_enabled());
        assert_eq!((config.interval().as_secs(), config.kept_backups()), (6 * 3600, 12));
        let released = parse("{ every: 6h, keep: 2, dir: /b }").unwrap();
        assert_eq!(serde_yaml::to_string(&released).unwrap(), "every: 6h\nkeep: 2\ndir: /b\n");
    }

    #[test]
    fn unencrypted_uploads_need_explicit_consent() {
        let problems = parse("{ s3: { bucket: b } }").unwrap().validate();
        assert!(problems.len() == 1 && problems[0].contains("allowUnencrypted"), "{problems:?}");
        for text in ["{ passphraseFile: /p, s3: { bucket: b } }", "{ s3: { bucket: b, allowUnencrypted: true } }"] {
            assert_eq!(parse(text).unwrap().validate(), Vec::<String>::new());
        }
    }

    #[test]
    fn unencrypted_directory_needs_explicit_consent() {
        for text in ["{ dir: /b }", "{ dir: /b, s3: { bucket: b, allowUnencrypted: true } }"] {
            let problems = parse(text).unwrap().validate();
            assert!(problems.len() == 1 && problems[0].contains("backup.allowUnencrypted"), "{problems:?}");
        }

        for text in
            ["{ dir: /b, passphraseFile: /p }", "{ dir: /b, allowUnencrypted: true }", "{ dir: /b, enabled: false }"]
        {
            assert_eq!(parse(text).unwrap().validate(), Vec::<String>::new());
        }
    }

    #[test]
    fn volumes_need_a_passphrase_and_a_destination_that_outlives_the_master() {
        let problems = |fields: &str| {
            parse(&format!("{{ volumes: true, {fields} }}")).unwrap().validate_volumes(Path::new("/data")).join("; ")
        };

        for accepted in ["passphraseFile: /p, dir: /data2", "passphraseFile: /p, s3: { bucket: b }", "enabled: false"] {
            assert_eq!(problems(accepted), "");
        }
        for (fields, expected) in [
            ("dir: /b, allowUnencrypted: true", "needs backup.passphraseFile"),
            ("passphraseFile: /p", "outside dataDir"),
            ("passphraseFile: /p, dir: /data/b", "outside dataDir"),
            ("passphraseFile: /p, dir: /b/../data", "outside dataDir"),
            ("passphraseFile: /p, dir: /b, freezeTimeout: 1h", "backup.freezeTimeout"),
        ] {
            assert!(problems(fields).contains(expected), "{fields}: {}", problems(fields));
        }
    }

    #[test]
    fn rejects_invalid_s3_fields() {
        for (field, text) in [
            ("bucket", "bucket: 's3://b'"),
            ("bucket", "bucket: ''"),
            ("region", "bucket: b, region: 'example.com/'"),
            ("prefix", "bucket: b, prefix: a/../b"),
            ("prefix", "bucket: b, prefix: a//b"),
            ("endpoint", "bucket: b, endpoint: 's3.example.com:9000'"),
            ("endpoint", "bucket: b, endpoint: 'https://id:hunter2@s3.example.com'"),
            ("keep", "bucket: b, keep: 0"),
            ("caFile", "bucket: b, caFile: ca.crt"),
        ] {
            let problems = parse(&format!("{{ passphraseFile: /p, s3: {{ {text} }} }}")).unwrap().validate();
            assert!(problems.len() == 1 && problems[0].starts_with(&format!("backup.s3.{field}: ")), "{problems:?}");
            assert!(!problems[0].contains("hunter2"));
        }

        assert_eq!(S3Config { prefix: Some("/a/b".into()), ..S3Config::default() }.key_prefix(), "a/b/");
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
