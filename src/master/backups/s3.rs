//! Uploads scheduled backups to an S3 bucket while this master is the leader.
//!
//! A backup is streamed from the view, so it needs no disk space. It counts only after it has been downloaded again and
//! verified, and only then does retention delete older ones of the same series.

use crate::content::{Content, KeyMaterial};
use crate::error::{BucketError, Defect, VerifyError};
use crate::lease::Holder;
use crate::plan::{Plan, Policy, Stored, plan};
use crate::status::Destination;
use crate::volumes::{KnownRun, Root, runs_changed};
use crate::{Context, QUORUM_RETRY_DELAY, blocking};
use bytes::Bytes;
use jiff::Timestamp;
use raftsman_backup::{BackupError, BackupFile, BackupNames, BackupSeries, Reader, write_view};
use raftsman_config::S3Config;
use raftsman_master_base::ClusterIdentity;
use raftsman_s3::{Bucket, PART_BYTES, S3Error, Timeouts};
use raftsman_state::View;
use std::collections::BTreeSet;
use std::io::{self, BufReader, Write};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_util::io::SyncIoBridge;

const TASK: &str = "the backup to S3";

/// Maximum time between listings, because objects and the clock can change. Also the longest wait after a failure.
const POLL_INTERVAL: Duration = Duration::from_secs(600);
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The limit for one upload or download. An upload keeps its view's objects in memory.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

const DOWNLOAD_BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct S3Backups {
    context: Context,
    content: Content,
    config: S3Config,
    names: BackupNames,
    policy: Policy,
    /// The key of the last backup that passed verification.
    verified: Option<String>,
    /// That of the newest backup, once it is known in this term.
    key_material: Option<KeyMaterial>,
    volume_run: KnownRun,
    /// The keys of damaged objects that may still exist. Retention does not count them.
    damaged: BTreeSet<String>,
}

impl S3Backups {
    pub(crate) fn new(context: Context, content: Content, config: S3Config, policy: Policy) -> Self {
        let names = BackupNames::new(&content.source.cluster);
        let policy = Policy { keep: config.keep.unwrap_or(policy.keep), ..policy };
        Self {
            context,
            content,
            config,
            names,
            policy,
            verified: None,
            key_material: None,
            volume_run: KnownRun::default(),
            damaged: BTreeSet::new(),
        }
    }

    /// A backup in progress is completed even if leadership ends, since it remains valid.
    pub(crate) async fn run(mut self) {
        ClusterIdentity::wait_until_known(&*self.context.store).await;

        let mut leadership = self.context.store.leadership();
        let mut retry_delay = FIRST_RETRY_DELAY;
        let store = self.context.store.clone();
        while leadership.wait_for(|now| now.leading.is_some()).await.is_ok() {
            self.context.status.watch(Destination::S3);
            let location = format!("s3://{}/{}", self.config.bucket, self.config.key_prefix());
            let volumes_changed = runs_changed(&*store);
            let result = self.run_once().await;
            self.context.tasks.report(TASK, result.as_ref().err().map(|error| format!("{location}: {error}")));

            let wait = match result {
                Ok(wait) => {
                    retry_delay = FIRST_RETRY_DELAY;
                    wait.min(POLL_INTERVAL)
                }
                Err(error) => {
                    let reason = error.to_string();
                    tracing::error!(location, reason, ?retry_delay, "backup to S3 failed; retrying");
                    let next = (retry_delay * 2).min(POLL_INTERVAL);
                    std::mem::replace(&mut retry_delay, next)
                }
            };

            let is_deposed = tokio::select! {
                _ = leadership.wait_for(|now| now.leading.is_none()) => true,
                _ = tokio::time::timeout(wait, volumes_changed) => false,
            };
            if is_deposed {
                self.context.status.forget(Destination::S3);
                self.context.tasks.report(TASK, None);
                self.verified = None;
                self.key_material = None;
            }
        }
    }

    /// Uploads a backup if one is due, then applies retention. Returns the time until the next call.
    pub(crate) async fn run_once(&mut self) -> Result<Duration, BucketError> {
        let Some((directory, created)) = self.series().await else { return Ok(QUORUM_RETRY_DELAY) };
        let holder = Holder::of(&self.context.store.view());
        let wait = holder.time_until_writable(&Root::S3(self.config.clone()), self.context.clock.time()).await;
        let wait = wait.map_err(|error| BucketError::Lease(Box::new(error)))?;
        if !wait.is_zero() {
            return Ok(wait);
        }

        let config = self.config.clone();
        let bucket = blocking(move || Bucket::open(&config, Timeouts::default()).map_err(BucketError::Open)).await?;

        let mut plan = self.plan(&bucket, &directory, created).await?;
        let is_due = match &plan.newest {
            Some(newest) if self.verified.as_ref() == Some(&newest.name) => plan.wait.is_zero(),
            // Another leader uploaded it, and may have stopped before it verified it.
            Some(newest) => match self.verify(&bucket, &newest.name, newest.time).await {
                Ok(defect) => defect.is_some() || plan.wait.is_zero(),
                // An unreadable object, such as an archived one, must not block further backups.
                Err(_) if plan.wait.is_zero() => true,
                Err(error) => return Err(error),
            },
            None => {
                self.context.status.record(Destination::S3, None);
                true
            }
        };

        let material = self.content.key_material().await?;
        let volume_run = KnownRun::latest(&self.context.store.view());
        let is_due = is_due || volume_run.is_missing_from(&plan, &self.volume_run);
        if is_due || self.key_material.as_ref().is_some_and(|previous| *previous != material) {
            let Some(view) = self.context.linearizable_view().await else { return Ok(QUORUM_RETRY_DELAY) };
            let now = self.context.clock.time();
            let key = format!("{directory}{}", self.names.at(now));
            self.upload(&bucket, &key, view, material.clone()).await?;

            // If the download fails, the next call must verify this upload rather than add another.
            let previous = self.key_material.take();
            if let Some(defect) = self.verify(&bucket, &key, now).await? {
                self.key_material = previous;
                // Should this fail, the next successful backup deletes it.
                let _ = bucket.delete(&key).await;
                return Err(BucketError::ReadBack(defect));
            }

            tracing::info!(bucket = self.config.bucket, key, "uploaded and verified a scheduled backup");
            plan = self.plan(&bucket, &directory, created).await?;
        }

        self.key_material = Some(material);
        self.volume_run = volume_run;
        for key in plan.delete.iter().chain(&self.damaged).filter(|key| self.verified.as_ref() != Some(*key)) {
            let deleted = bucket.delete(key).await;
            deleted.map_err(|source| BucketError::Delete { key: key.clone(), source: Box::new(source) })?;
            tracing::info!(bucket = self.config.bucket, key, "removed an old scheduled backup");
        }
        self.damaged.clear();

        // A listing that lags behind must not cause one upload after another.
        Ok(if plan.wait.is_zero() { self.policy.interval } else { plan.wait })
    }

    /// The directory of this cluster's current series, and the cluster's creation time. `None` without quorum.
    async fn series(&self) -> Option<(String, Timestamp)> {
        let view = self.context.linearizable_view().await?;
        let identity = ClusterIdentity::of(&view)?;
        let source = &self.content.source;
        let series = BackupSeries {
            cluster: &source.cluster,
            cluster_id: &source.cluster_id,
            uid: &identity.uid,
            epoch: view.epoch(),
        };
        Some((format!("{}{}", self.config.key_prefix(), series.directory()), identity.created))
    }

    async fn plan(&mut self, bucket: &Bucket, directory: &str, created: Timestamp) -> Result<Plan, BucketError> {
        let objects = bucket.list(directory).await.map_err(BucketError::List)?;
        self.damaged.retain(|key| objects.iter().any(|object| object.key == *key));
        let backups = objects.into_iter().filter(|object| !self.damaged.contains(&object.key)).filter_map(|object| {
            let BackupFile::Complete(time) = self.names.parse(object.key.strip_prefix(directory)?)? else {
                return None;
            };
            Some(Stored { name: object.key, time, bytes: object.bytes })
        });
        Ok(plan(backups.collect(), created, self.context.clock.time(), self.policy))
    }

    async fn upload(&self, bucket: &Bucket, key: &str, view: View, material: KeyMaterial) -> Result<(), BucketError> {
        let (sender, parts) = mpsc::channel(1);
        let manifest = self.content.source.manifest(&*self.context.store);

        let write = blocking(move || {
            let out = PartWriter { parts: sender, pending: Vec::new(), started: Instant::now() };
            let written = write_view(out, manifest, &view, &material.keys, material.passphrase.as_ref());
            let (mut out, _) = written.map_err(BucketError::Write)?;
            out.send().map_err(BucketError::LastPart)
        });

        match tokio::join!(write, bucket.upload(key, parts)) {
            (written, Ok(())) | (written @ Err(_), Err(S3Error::Cancelled)) => written,
            (_, Err(error)) => Err(BucketError::Upload(error)),
        }
    }

    /// Verifies an object and records the result. Returns what is wrong with it, if anything.
    async fn verify(&mut self, bucket: &Bucket, key: &str, time: Timestamp) -> Result<Option<Defect>, BucketError> {
        let verdict = tokio::time::timeout(TRANSFER_TIMEOUT, self.read_back(bucket, key)).await;
        let verdict = verdict.unwrap_or(Err(VerifyError::TimedOut));
        let defect = verdict.map_err(|source| BucketError::Verify { key: key.to_owned(), source: Box::new(source) })?;

        match &defect {
            None => {
                self.damaged.remove(key);
                self.verified = Some(key.to_owned());
                self.context.status.record(Destination::S3, Some(time));
            }
            Some(Defect::Damaged(error)) => {
                let reason = error.to_string();
                tracing::warn!(bucket = self.config.bucket, key, reason, "a backup in the bucket is damaged");
                self.damaged.insert(key.to_owned());
            }
            Some(Defect::Outdated(_) | Defect::NotEncrypted) => {}
        }

        Ok(defect)
    }

    async fn read_back(&self, bucket: &Bucket, key: &str) -> Result<Option<Defect>, VerifyError> {
        let (mut pipe, input) = tokio::io::duplex(DOWNLOAD_BUFFER_BYTES);
        let content = self.content.clone();
        let input = BufReader::new(SyncIoBridge::new(input));

        let read = blocking(move || {
            let passphrase = content.passphrase()?;
            let result = Reader::open(input, passphrase.as_ref())
                .and_then(|mut reader| reader.drain().map(|_| reader.is_encrypted() == passphrase.is_some()));
            match result {
                Ok(true) => Ok(None),
                Ok(false) => Ok(Some(Defect::NotEncrypted)),
                Err(error) if error.is_damage() => Ok(Some(Defect::Damaged(error))),
                Err(error @ BackupError::Io { .. }) => Err(VerifyError::Read(error)),
                Err(error) => Ok(Some(Defect::Outdated(error))),
            }
        });

        let download = async move {
            let mut download = bucket.get(key).await?;
            // The pipe breaks if the reader has reached its verdict early.
            while let Some(chunk) = download.chunk().await?
                && pipe.write_all(&chunk).await.is_ok()
            {}
            Ok::<(), S3Error>(())
        };

        let (verdict, downloaded) = tokio::join!(read, download);
        // A failed download looks like a truncated backup to the reader.
        downloaded.map_err(VerifyError::Download).and(verdict)
    }
}

/// Cuts a backup into the parts of an upload.
struct PartWriter {
    parts: mpsc::Sender<Bytes>,
    pending: Vec<u8>,
    started: Instant,
}

impl PartWriter {
    /// Sends the pending bytes. Fewer than a whole part end the upload.
    fn send(&mut self) -> io::Result<()> {
        if self.started.elapsed() > TRANSFER_TIMEOUT {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the upload took too long"));
        }
        self.parts.blocking_send(std::mem::take(&mut self.pending).into()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(PART_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..length]);
        if self.pending.len() == PART_BYTES {
            self.send()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
