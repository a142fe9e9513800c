//! Writes scheduled backups to this master's directory.

use super::content::Content;
use super::directory::{Directory, GuardedWriter};
use super::identity::ClusterIdentity;
use super::plan::{Plan, Policy, Stored, elapsed, plan};
use super::status::Destination;
use super::{Context, QUORUM_RETRY_DELAY, blocking};
use jiff::Timestamp;
use raftsman_backup::{BackupFile, BackupNames, Reader, write_file, write_view};
use raftsman_state::View;
use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Maximum time between directory scans, because files and the clock can change.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// In a directory that may be shared, a partial file counts as another master's backup in progress for this long.
const WRITE_TIME: Duration = Duration::from_secs(600);
/// There, it counts as abandoned after this long.
const PARTIAL_FILE_TTL: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone)]
pub(super) struct LocalBackups {
    context: Context,
    content: Content,
    directory: Directory,
    names: BackupNames,
    policy: Policy,
    /// The files that this process wrote and that still exist.
    written: BTreeSet<String>,
    /// Whether the newest backup is known to match the configured encryption.
    is_key_checked: bool,
    /// Monotonic time of this process's last backup.
    last_write: Option<Duration>,
    /// Monotonic time since which a follower has left a due backup to the leader.
    yielding_since: Option<Duration>,
}

/// The state of the directory.
struct Scan {
    plan: Plan,
    /// Partial files that nobody is writing.
    abandoned: Vec<String>,
    /// Another master may be writing a backup.
    is_busy: bool,
}

impl LocalBackups {
    pub(super) fn new(context: Context, content: Content, directory: Directory, policy: Policy) -> Self {
        context.status.watch(Destination::Local);
        let names = BackupNames::new(&content.source.cluster);
        let written = BTreeSet::new();
        Self {
            context,
            content,
            directory,
            names,
            policy,
            written,
            is_key_checked: false,
            last_write: None,
            yielding_since: None,
        }
    }

    pub(super) async fn run(mut self) {
        ClusterIdentity::wait_until_known(&*self.context.store).await;
        loop {
            let result = self.run_once().await;
            if let Err(reason) = &result {
                tracing::error!(directory = %self.directory.path.display(), reason, "scheduled backup failed; retrying");
            }
            self.context.tasks.report("the scheduled backup", result.as_ref().err().cloned());
            tokio::time::sleep(result.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)).await;
        }
    }

    /// Writes a backup if one is due, then applies retention. Returns the time until the next call.
    pub(super) async fn run_once(&mut self) -> Result<Duration, String> {
        let Some(identity) = ClusterIdentity::of(&self.context.store.view()) else { return Ok(QUORUM_RETRY_DELAY) };
        let mut scan = self.scan(identity.created).await?;
        if let Some(wait) = self.yield_to_leader(&scan) {
            return Ok(wait);
        }
        let Some(view) = self.context.linearizable_view().await else { return Ok(QUORUM_RETRY_DELAY) };
        // First, because they may take the space for the next backup.
        let removed = self.delete(std::mem::take(&mut scan.abandoned)).await;
        if scan.plan.wait.is_zero() || self.key_has_changed(&scan.plan).await? {
            let name = self.names.at(self.context.clock.time());
            let expected_bytes = scan.plan.newest.map_or(0, |newest| newest.bytes);
            let (this, file, cancel) = (self.clone(), name.clone(), CancellationToken::new());
            let _cancel_on_drop = cancel.clone().drop_guard();
            blocking(move || this.write(&file, &view, expected_bytes, cancel)).await?;
            self.written.insert(name);
            self.last_write = Some(self.context.clock.mono());
            scan = self.scan(identity.created).await?;
        }
        self.is_key_checked = true;
        self.delete(scan.plan.delete).await?;
        removed.map(|()| scan.plan.wait)
    }

    /// Whether this master has started with a key or passphrase that does not open its newest backup. The earlier one
    /// may be lost. A configured directory may hold the backups of other masters, and is not checked.
    async fn key_has_changed(&self, plan: &Plan) -> Result<bool, String> {
        let newest = plan.newest.as_ref().filter(|_| !self.is_key_checked && !self.directory.is_configured);
        let Some(newest) = newest else { return Ok(false) };
        let (content, path) = (self.content.clone(), self.directory.path.join(&newest.name));
        blocking(move || {
            let passphrase = content.passphrase()?;
            Ok(!File::open(path).is_ok_and(|file| Reader::open(file, passphrase.as_ref()).is_ok()))
        })
        .await
    }

    /// How long to leave the directory alone. Masters that share one must write one backup per interval in total, so a
    /// follower acts only if the leader's backup fails to appear, as it does in a directory that is not shared.
    fn yield_to_leader(&mut self, scan: &Scan) -> Option<Duration> {
        let since = self.yielding_since.take();
        if !self.directory.is_configured || self.context.store.leadership().borrow().leading.is_some() {
            return None;
        }
        let now = self.context.clock.mono();
        // With a wrong clock, a follower misjudges the leader's backups. It must not displace them in quick succession.
        let pause = self.last_write.map_or(Duration::ZERO, |last| (last + self.policy.interval).saturating_sub(now));
        let wait = scan.plan.wait.max(pause);
        if !wait.is_zero() {
            return Some(wait);
        }
        let delay = POLL_INTERVAL.min(self.policy.interval / 4);
        if scan.is_busy {
            return Some(delay);
        }
        let since = since.unwrap_or(now);
        let left = Some((since + delay).saturating_sub(now)).filter(|left| !left.is_zero());
        self.yielding_since = Some(since);
        left
    }

    async fn scan(&mut self, created: Timestamp) -> Result<Scan, String> {
        let mut this = self.clone();
        let (scan, written) = blocking(move || Ok((this.scan_blocking(created)?, this.written))).await?;
        self.written = written;
        self.context.status.record(Destination::Local, scan.plan.newest.as_ref().map(|newest| newest.time));
        Ok(scan)
    }

    fn scan_blocking(&mut self, created: Timestamp) -> Result<Scan, String> {
        let files = self.directory.list().map_err(|error| format!("{}: {error}", self.directory.path.display()))?;
        self.written.retain(|written| files.iter().any(|(name, _)| name == written));
        let now = self.context.clock.time();
        let (mut backups, mut abandoned, mut is_busy) = (Vec::new(), Vec::new(), false);
        for (name, bytes) in files {
            match self.names.parse(&name) {
                // A backup from before this cluster existed belongs to an earlier one, and may be all that is left of it.
                Some(BackupFile::Complete(time))
                    if time < created && !self.written.contains(&name) && self.directory.may_be_backup(&name) => {}
                Some(BackupFile::Complete(time)) => backups.push(Stored { name, time, bytes }),
                Some(BackupFile::Partial(time))
                    if !self.directory.is_configured || elapsed(time, now) >= PARTIAL_FILE_TTL =>
                {
                    abandoned.push(name)
                }
                Some(BackupFile::Partial(time)) => is_busy |= elapsed(time, now).max(elapsed(now, time)) < WRITE_TIME,
                None => {}
            }
        }
        let policy = Policy { max_bytes: self.directory.max_bytes(), ..self.policy };
        let count = backups.len();
        let plan = plan(backups, created, now, policy);
        let kept = count - plan.delete.len();
        if kept < count.min(policy.keep) {
            tracing::warn!(
                kept,
                "keeping fewer backups than backup.keep to limit disk usage; set backup.dir to keep all"
            );
        }
        Ok(Scan { plan, abandoned, is_busy })
    }

    fn write(&self, name: &str, view: &View, expected_bytes: u64, cancel: CancellationToken) -> Result<(), String> {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", self.directory.path.display());
        let floor = self.directory.free_space_floor(view.object_bytes() + view.history_bytes());
        floor.check(expected_bytes).map_err(|error| failed(&error))?;
        let (passphrase, keys) = (self.content.passphrase()?, self.content.keys()?);
        let manifest = self.content.source.manifest(&*self.context.store);
        let path = self.directory.path.join(name);
        let written = write_file(&path, passphrase.as_ref(), |out| {
            let out = GuardedWriter::new(out, floor, cancel);
            write_view(out, manifest, view, &keys, passphrase.as_ref()).map(|(out, totals)| (out.inner, totals))
        });
        let written = written.map_err(|error| failed(&error))?;
        tracing::info!(
            file = %path.display(),
            revision = written.manifest.revision,
            objects = written.totals.objects,
            bytes = written.bytes,
            "wrote and verified a scheduled backup"
        );
        Ok(())
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), String> {
        let directory = self.directory.clone();
        blocking(move || directory.delete(&names)).await
    }
}
