//! Finds, downloads and uploads backups at `s3://BUCKET/KEY`, where the key may be a prefix.

use anyhow::{Context, bail};
use clap::Args;
use jiff::Timestamp;
use raftsman_apimachinery::duration;
use raftsman_backup::{UploadedBackup, newest_first, verify_checksums};
use raftsman_client::output::{columns, escape};
use raftsman_config::S3Config;
use raftsman_s3::{Bucket, Object, PART_BYTES, Timeouts};
use std::collections::BTreeMap;
use std::io::{BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::NamedTempFile;

/// S3 rejects requests from a clock that is off by more than this.
const CLOCK_SKEW: Duration = Duration::from_secs(900);

/// How to reach the object store of an `s3://` URL.
#[derive(Debug, Clone, Default, Args)]
pub struct S3Options {
    /// URL of the object store [default: $AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL", help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// Region of the bucket [default: $AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", help_heading = "S3")]
    s3_region: Option<String>,
    /// Name the bucket in the path instead of the host name [default: true with an endpoint]
    #[arg(long, value_name = "BOOL", help_heading = "S3", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    s3_path_style: Option<bool>,
    /// CA certificates of the object store [default: $AWS_CA_BUNDLE, or the system's]
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_ca_file: Option<PathBuf>,
    /// File in the format of ~/.aws/credentials [default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    s3_credentials_file: Option<PathBuf>,
}

/// The text after `s3://`, if the argument is such a URL.
pub(super) fn strip_scheme(argument: &Path) -> Option<&str> {
    argument.to_str()?.strip_prefix("s3://")
}

/// A key or prefix in a bucket.
pub(super) struct Location {
    bucket: Bucket,
    bucket_name: String,
    key: String,
}

/// A scheduled backup in the bucket.
pub(super) struct Entry {
    object: Object,
    time: Timestamp,
    cluster_prefix: String,
}

/// The object or backups at an S3 location.
pub(super) enum Found {
    Object,
    /// The backups below a prefix, newest first; at least one.
    Backups(Vec<Entry>),
}

/// A backup in a temporary file.
pub(super) struct Downloaded {
    pub(super) url: String,
    pub(super) file: NamedTempFile,
}

impl Location {
    /// Returns `None` unless the argument is an `s3://` URL. Flags take precedence over `defaults`.
    pub(super) fn parse(
        argument: &Path,
        options: &S3Options,
        defaults: Option<&S3Config>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(rest) = strip_scheme(argument) else { return Ok(None) };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));

        let options = options.clone();
        let defaults = defaults.cloned().unwrap_or_default();
        let config = S3Config {
            bucket: bucket.to_owned(),
            endpoint: options.s3_endpoint.or(defaults.endpoint),
            region: options.s3_region.or(defaults.region),
            path_style: options.s3_path_style.or(defaults.path_style),
            ca_file: options.s3_ca_file.or(defaults.ca_file),
            credentials_file: options.s3_credentials_file.or(defaults.credentials_file),
            ..S3Config::default()
        };

        let bucket = Bucket::open(&config, Timeouts::default())?;
        Ok(Some(Self { bucket, bucket_name: config.bucket, key: key.to_owned() }))
    }

    fn url(&self, key: &str) -> String {
        format!("s3://{}/{key}", self.bucket_name)
    }

    pub(super) async fn find(&self) -> anyhow::Result<Found> {
        let key = &self.key;
        // This needs no permission to list.
        if key.ends_with(".backup") {
            return Ok(Found::Object);
        }

        let is_candidate = |object: &Object| object.key == *key || UploadedBackup::parse(&object.key).is_some();
        let objects = self.bucket.list_matching(key, is_candidate).await?;
        if objects.iter().any(|object| object.key == *key && object.bytes > 0) {
            return Ok(Found::Object);
        }

        // `prod` must not match `prod2/`. A trailing hyphen selects among files in one directory.
        let prefix = if key.is_empty() || key.ends_with(['/', '-']) { key.clone() } else { format!("{key}/") };
        let entry = |object: Object| {
            let backup = UploadedBackup::parse(&object.key).filter(|_| object.key.starts_with(&prefix))?;
            let time = backup.time;
            let cluster_prefix = backup.cluster_prefix.to_owned();
            Some(Entry { object, time, cluster_prefix })
        };

        let mut entries: Vec<Entry> = objects.into_iter().filter_map(entry).collect();
        if entries.is_empty() {
            bail!("no such object, and no scheduled backups below this prefix");
        }

        let now = Timestamp::now();
        entries.sort_by_key(|entry| newest_first(entry.time, now, CLOCK_SKEW));
        Ok(Found::Backups(entries))
    }

    /// The key of a new backup. Below a prefix, its name is one that the masters' retention ignores.
    pub(super) fn new_key(&self) -> String {
        if self.key.ends_with(".backup") {
            return self.key.clone();
        }

        let separator = if self.key.is_empty() || self.key.ends_with('/') { "" } else { "/" };
        format!("{}{separator}{}-manual.backup", self.key, Timestamp::now().strftime("%Y%m%dT%H%M%SZ"))
    }

    pub(super) async fn exists(&self, key: &str) -> anyhow::Result<bool> {
        Ok(self.bucket.list(key).await?.iter().any(|object| object.key == key))
    }

    /// Returns the URL of the object, which appears only once it is complete.
    pub(super) async fn upload(&self, key: &str, path: &Path) -> anyhow::Result<String> {
        let file = std::fs::File::open(path)?;
        let (sender, parts) = tokio::sync::mpsc::channel(1);

        let reader = tokio::task::spawn_blocking(move || -> std::io::Result<()> {
            loop {
                let mut part = Vec::new();
                let length = (&file).take(PART_BYTES as u64).read_to_end(&mut part)?;

                if sender.blocking_send(bytes::Bytes::from(part)).is_err() || length < PART_BYTES {
                    return Ok(());
                }
            }
        });

        let uploaded = self.bucket.upload(key, parts).await;
        reader.await??;
        uploaded?;

        Ok(self.url(key))
    }

    /// A table of backups.
    pub(super) fn table<'a>(&self, entries: impl IntoIterator<Item = &'a Entry>) -> String {
        let rows = entries.into_iter().map(|entry| (entry, entry.object.key.as_str()));
        self.columns(["CREATED", "AGE", "BYTES", "URL"], rows)
    }

    fn columns<'a>(&self, head: [&str; 4], rows: impl Iterator<Item = (&'a Entry, &'a str)>) -> String {
        let now = Timestamp::now().as_second();
        let rows = rows.map(|(entry, key)| {
            let age = duration::human(now - entry.time.as_second());
            [entry.time.to_string(), age, entry.object.bytes.to_string(), self.url(key)]
        });
        columns(&std::iter::once(head.map(str::to_owned)).chain(rows).collect::<Vec<_>>())
    }

    /// Downloads the object, or the newest backup below the prefix whose checksums are valid.
    pub(super) async fn download(&self, lookup: Found) -> anyhow::Result<Downloaded> {
        let Found::Backups(entries) = lookup else { return self.download_object(&self.key).await };

        let mut clusters = BTreeMap::new();
        for entry in &entries {
            clusters.entry(entry.cluster_prefix.as_str()).or_insert(entry);
        }

        // The newest may be that of an empty cluster that formed after the loss of all masters.
        if clusters.len() > 1 {
            let rows = clusters.iter().map(|(prefix, entry)| (*entry, *prefix));
            let table = self.columns(["NEWEST BACKUP", "AGE", "BYTES", "PREFIX"], rows);
            bail!(
                "this prefix holds backups of {} clusters; specify one of them:\n{}",
                clusters.len(),
                table.trim_end()
            );
        }

        for entry in &entries {
            // A failed download is no reason to settle for an older backup.
            let downloaded = self.download_object(&entry.object.key).await?;
            match verify_checksums(BufReader::new(downloaded.file.reopen()?)) {
                Ok(_) => return Ok(downloaded),
                Err(error) if error.is_damage() => eprintln!("Warning: skipping {}: {error}", escape(&downloaded.url)),
                Err(error) => return Err(error).context(downloaded.url),
            }
        }

        bail!("all {} backups below this prefix are damaged", entries.len())
    }

    async fn download_object(&self, key: &str) -> anyhow::Result<Downloaded> {
        let context = || {
            format!("failed to save the backup in {}; set TMPDIR to another directory", std::env::temp_dir().display())
        };
        let mut download = self.bucket.get(key).await?;
        let mut file = NamedTempFile::with_prefix("raftsman-backup-").with_context(context)?;
        while let Some(chunk) = download.chunk().await? {
            file.write_all(&chunk).with_context(context)?;
        }
        Ok(Downloaded { url: self.url(key), file })
    }
}
