//! Writes scheduled backups to this master's directory.

use crate::content::{Content, KeyMaterial, MissingKey};
use crate::directory::{Directory, GuardedWriter};
use crate::error::{FileError, LocalError};
use crate::lease::Holder;
use crate::plan::{Plan, Policy, Stored, elapsed, plan};
use crate::status::Destination;
use crate::volumes::{KnownRun, Root, runs_changed};
use crate::{Context, QUORUM_RETRY_DELAY, blocking};
use raftsman_backup::{BackupFile, BackupNames, write_file, write_view};
use raftsman_master_base::ClusterIdentity;
use raftsman_state::View;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Maximum time between directory scans, because files and the clock can change.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// A master that does not become ready scans the directory after this time, to report the age of its newest backup.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// In a directory that may be shared, a partial file counts as another master's backup in progress for this long.
const WRITE_TIME: Duration = Duration::from_secs(600);
/// There, it counts as abandoned after this long.
const PARTIAL_FILE_TTL: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone)]
pub(crate) struct LocalBackups {
    context: Context,
    content: Content,
    directory: Directory,
    names: BackupNames,
    policy: Policy,
    /// Whether a file belongs to this cluster, for the existing ones that this process has written or examined.
    is_own: BTreeMap<String, bool>,
    /// That of the newest backup, once it is known.
    key_material: Option<KeyMaterial>,
    /// This process has read the cluster's keys, so their absence is a loss.
    had_keys: bool,
    /// The backups that retention would delete, but that may hold the last copies of the keys.
    spared: Vec<String>,
    volume_run: KnownRun,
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
    pub(crate) fn new(context: Context, content: Content, directory: Directory, policy: Policy) -> Self {
        context.status.watch(Destination::Local);
        let names = BackupNames::new(&content.source.cluster);
        Self {
            context,
            content,
            directory,
            names,
            policy,
            is_own: BTreeMap::new(),
            key_material: None,
            had_keys: false,
            spared: Vec::new(),
            volume_run: KnownRun::default(),
            last_write: None,
            yielding_since: None,
        }
    }

    pub(crate) async fn run(mut self) {
        // The first scan reads much of the newest backup, which would delay the log's replay and the election.
        let mut health = self.context.store.health();
        let _ = tokio::time::timeout(READY_TIMEOUT, health.wait_for(|health| health.ready)).await;
        ClusterIdentity::wait_until_known(&*self.context.store).await;

        let store = self.context.store.clone();
        loop {
            let volumes_changed = runs_changed(&*store);
            let result = self.run_once().await;
            let failure = result.as_ref().err().map(ToString::to_string);
            if let Some(reason) = &failure {
                tracing::error!(directory = %self.directory.path.display(), reason, "scheduled backup failed; retrying");
            }

            self.context.tasks.report("the scheduled backup", failure);
            let _ = tokio::time::timeout(result.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL), volumes_changed).await;
        }
    }

    /// Writes a backup if one is due, then applies retention. Returns the time until the next call.
    pub(crate) async fn run_once(&mut self) -> Result<Duration, LocalError> {
        let Some(identity) = ClusterIdentity::of(&self.context.store.view()) else { return Ok(QUORUM_RETRY_DELAY) };
        let mut scan = self.scan(&identity).await?;
        if let Some(wait) = self.yield_to_leader(&scan) {
            return Ok(wait);
        }

        let Some(view) = self.context.linearizable_view().await else { return Ok(QUORUM_RETRY_DELAY) };

        if self.directory.is_configured {
            let root = Root::Dir(self.directory.path.clone());
            let wait = Holder::of(&view).time_until_writable(&root, self.context.clock.time()).await;
            let wait = wait.map_err(|error| LocalError::Lease(Box::new(error)))?;
            if !wait.is_zero() {
                return Ok(wait);
            }
        }

        // First, because they may take the space for the next backup.
        let removed = self.delete(std::mem::take(&mut scan.abandoned)).await;

        let material = self.content.key_material().await?;
        let volume_run = KnownRun::latest(&view);
        let is_due = scan.plan.wait.is_zero() || volume_run.is_missing_from(&scan.plan, &self.volume_run);
        if is_due || self.keys_have_changed(&scan.plan, &material).await? {
            let name = self.names.at(self.context.clock.time());
            let expected_bytes = scan.plan.newest.map_or(0, |newest| newest.bytes);

            let this = self.clone();
            let file = name.clone();
            let cancel = CancellationToken::new();
            let _cancel_on_drop = cancel.clone().drop_guard();
            let used = material.clone();
            blocking(move || this.write(&file, &view, &used, expected_bytes, cancel)).await?;

            self.is_own.insert(name, true);
            self.last_write = Some(self.context.clock.mono());
            scan = self.scan(&identity).await?;
        }

        let missing_key = material.missing_key.clone();
        self.key_material = Some(material);
        self.volume_run = volume_run;

        match missing_key {
            Some(missing_key) => self.delete_only_without_keys(scan.plan.delete, missing_key).await?,
            None => {
                self.had_keys = true;
                self.spared.clear();
                self.delete(scan.plan.delete).await?;
            }
        }
        removed.map(|()| scan.plan.wait)
    }

    /// Applies retention while the cluster's keys cannot be read: a backup without them displaces none that has them.
    /// Reports the missing key, unless this master may just have joined.
    async fn delete_only_without_keys(&mut self, expired: Vec<String>, key: MissingKey) -> Result<(), LocalError> {
        let this = self.clone();
        let (spared, without_keys) = blocking(move || {
            let may_have_keys =
                |name: &String| this.spared.contains(name) || !this.content.lacks_keys(&this.directory.path.join(name));
            Ok::<(Vec<String>, Vec<String>), LocalError>(expired.into_iter().partition(may_have_keys))
        })
        .await?;

        self.spared = spared;
        self.delete(without_keys).await?;

        let is_expected = key.kind == io::ErrorKind::NotFound && !self.had_keys && self.spared.is_empty();
        if is_expected { Ok(()) } else { Err(LocalError::WithoutKeys { reason: key.reason }) }
    }

    /// Whether the newest backup was written with other key material. A configured directory may hold the backups of
    /// other masters, so there only a change while this master runs counts.
    async fn keys_have_changed(&self, plan: &Plan, material: &KeyMaterial) -> Result<bool, LocalError> {
        match (&self.key_material, &plan.newest) {
            (Some(previous), _) => Ok(previous != material),
            (None, Some(newest)) if !self.directory.is_configured => {
                let material = material.clone();
                let path = self.directory.path.join(&newest.name);
                blocking(move || Ok(!material.matches(&path))).await
            }
            (None, _) => Ok(false),
        }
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

    async fn scan(&mut self, cluster: &ClusterIdentity) -> Result<Scan, LocalError> {
        let mut this = self.clone();
        let cluster = cluster.clone();
        let (scan, is_own) = blocking(move || this.scan_blocking(&cluster).map(|scan| (scan, this.is_own))).await?;
        self.is_own = is_own;
        self.context.status.record(Destination::Local, scan.plan.newest.as_ref().map(|newest| newest.time));
        Ok(scan)
    }

    fn scan_blocking(&mut self, cluster: &ClusterIdentity) -> Result<Scan, LocalError> {
        let files = self.directory.list().map_err(|error| self.directory_error(error))?;
        self.is_own.retain(|known, _| files.iter().any(|(name, _)| name == known));

        let now = self.context.clock.time();
        let mut backups = Vec::new();
        let mut abandoned = Vec::new();
        let mut is_busy = false;
        for (name, bytes) in files {
            match self.names.parse(&name) {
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
        // An earlier cluster's backups may be all that is left of it. Examining a file is costly, so only those are
        // examined that predate this cluster or that the plan depends on.
        backups.retain(|backup| backup.time >= cluster.created || self.belongs_to(cluster, backup));

        let plan = loop {
            let planned = plan(backups.clone(), cluster.created, now, policy);
            let before = backups.len();
            backups.retain(|backup| {
                let is_decisive = planned.newest.as_ref() == Some(backup) || planned.delete.contains(&backup.name);
                let is_known = self.is_own.contains_key(&backup.name);
                !(is_decisive || is_known) || self.belongs_to(cluster, backup)
            });

            if backups.len() == before {
                break planned;
            }
        };

        let count = backups.len();
        let kept = count - plan.delete.len();
        if kept < count.min(policy.keep) {
            tracing::warn!(
                kept,
                "keeping fewer backups than backup.keep to limit disk usage; set backup.dir and backup.passphraseFile to keep all"
            );
        }

        Ok(Scan { plan, abandoned, is_busy })
    }

    /// The content decides. If it cannot be read, the time in the name does, although a clock may have been wrong.
    fn belongs_to(&mut self, cluster: &ClusterIdentity, backup: &Stored) -> bool {
        *self.is_own.entry(backup.name.clone()).or_insert_with(|| {
            match self.content.open(&self.directory.path.join(&backup.name)).and_then(ClusterIdentity::of_backup) {
                Some(identity) => identity.uid == cluster.uid,
                None => backup.time >= cluster.created || !self.directory.may_be_backup(&backup.name),
            }
        })
    }

    fn write(
        &self,
        name: &str,
        view: &View,
        material: &KeyMaterial,
        expected_bytes: u64,
        cancel: CancellationToken,
    ) -> Result<(), LocalError> {
        let floor = self.directory.free_space_floor(view.object_bytes() + view.history_bytes());
        floor.check(expected_bytes).map_err(|error| self.directory_error(error))?;

        let KeyMaterial { passphrase, keys, .. } = material;
        let manifest = self.content.source.manifest(&*self.context.store);
        let path = self.directory.path.join(name);
        let written = write_file(&path, passphrase.as_ref(), |out| {
            let out = GuardedWriter::new(out, floor, cancel);
            write_view(out, manifest, view, keys, passphrase.as_ref()).map(|(out, totals)| (out.inner, totals))
        });
        let written = written.map_err(|source| LocalError::Write { directory: self.directory.path.clone(), source })?;

        tracing::info!(
            file = %path.display(),
            revision = written.manifest.revision,
            objects = written.totals.objects,
            bytes = written.bytes,
            "wrote and verified a scheduled backup"
        );
        Ok(())
    }

    fn directory_error(&self, source: io::Error) -> LocalError {
        LocalError::Directory(FileError { path: self.directory.path.clone(), source })
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), LocalError> {
        let directory = self.directory.clone();
        blocking(move || directory.delete(&names)).await
    }
}
