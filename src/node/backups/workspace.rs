//! A job's temporary directory, and its restic commands.

use crate::error::JobError;
use crate::on_path;
use raftsman_proto::v1::JobVolume;
use raftsman_restic::{Backend, RestServer, ResticError};
use raftsman_runtime::{Bind, jailed_command};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::process::Command;

/// The path of a volume's files in restic's jail, and therefore in every snapshot.
pub(crate) const VOLUME: &str = "/volume";
/// The path of [`Workspace::scratch`] in the jail.
pub(crate) const SCRATCH: &str = "/scratch";

const JOBS: &str = "jobs";

pub(crate) struct Workspace {
    directory: PathBuf,
    program: PathBuf,
    server: RestServer,
}

impl Workspace {
    pub(crate) async fn open(work_dir: &Path, backend: Arc<dyn Backend>) -> Result<Self, JobError> {
        let program = raftsman_restic::locate()?;
        let server = RestServer::start(backend).await.map_err(ResticError::from)?;

        let jobs = work_dir.join(JOBS);
        let directory = on_path(&jobs, |jobs| {
            DirBuilder::new().recursive(true).mode(0o700).create(jobs)?;
            let directory = tempfile::tempdir_in(jobs)?.keep();
            ["root", "scratch"].iter().try_for_each(|name| std::fs::create_dir(directory.join(name)))?;
            Ok(directory)
        });

        Ok(Self { directory: directory.await?, program, server })
    }

    /// The directory that restic can always write to. It is on the file system of the local-path volumes.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.directory.join("scratch")
    }

    /// Where `restic restore` puts a volume's files in [`Self::scratch`].
    pub(crate) fn staged(&self) -> PathBuf {
        self.scratch().join(VOLUME.trim_start_matches('/'))
    }

    /// A restic command for the repository of the job's volume with this index. It sees `source` as [`VOLUME`].
    pub(crate) fn restic(&self, index: usize, volume: &JobVolume, source: Option<&Path>) -> Result<Command, JobError> {
        self.jail(
            index,
            volume,
            source.map(|source| Bind { source: source.into(), target: VOLUME.into(), is_writable: false }),
        )
    }

    /// A restic command for the job's only volume that can write to `target`, as [`VOLUME`].
    pub(crate) fn restic_into(&self, volume: &JobVolume, target: &Path) -> Result<Command, JobError> {
        self.jail(0, volume, Some(Bind { source: target.into(), target: VOLUME.into(), is_writable: true }))
    }

    fn jail(&self, index: usize, volume: &JobVolume, files: Option<Bind>) -> Result<Command, JobError> {
        let mut binds = vec![Bind { source: self.scratch(), target: SCRATCH.into(), is_writable: true }];
        binds.extend(files);

        let command = jailed_command(&self.program, &self.directory.join("root"), &binds);
        let mut command = command.map_err(ResticError::from)?;
        raftsman_restic::configure(&mut command, &self.server.url(index), Path::new(SCRATCH));
        command.env("RESTIC_PASSWORD", &volume.password);
        Ok(command)
    }

    pub(crate) async fn close(self) {
        remove(&self.directory).await;
    }
}

/// Removes what the jobs of an earlier agent have left, such as half a restored volume. No job may be running.
pub(crate) async fn remove_leftovers(work_dir: &Path) {
    remove(&work_dir.join(JOBS)).await;
}

async fn remove(directory: &Path) {
    let removed = on_path(directory, |directory| match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    });

    if let Err(error) = removed.await {
        tracing::warn!(%error, "failed to remove the temporary files of a backup or restore");
    }
}
