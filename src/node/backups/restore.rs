//! Restores a snapshot as a volume's directory.
//!
//! The files are written elsewhere, synced, and then renamed into place, so a directory is either absent or whole. Pods
//! wait while it is absent, as they do for any directory that is known to have existed.

use crate::error::JobError;
use crate::workspace::{SCRATCH, Workspace};
use crate::{Node, on_path, sparse};
use raftsman_node_volumes::DirectoryState;
use raftsman_proto::v1::volume_restore_result::Outcome;
use raftsman_proto::v1::{JobVolume, VolumeRestoreJob};
use raftsman_restic::Process;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use tokio_util::sync::CancellationToken;

pub(crate) struct Job {
    pub(crate) volume: JobVolume,
    has_sparse_files: bool,
    token: String,
    is_ordered: bool,
    disk_bytes: u64,
}

/// Where the files of a snapshot go.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    /// [`Workspace::staged`].
    Staged,
    /// The root of a file system.
    Mounted(&'a Path),
}

impl Job {
    pub(crate) fn new(job: VolumeRestoreJob) -> Option<Self> {
        let VolumeRestoreJob { volume, has_sparse_files, token, is_ordered, disk_bytes } = job;
        Some(Self { volume: volume?, has_sparse_files, token, is_ordered, disk_bytes })
    }

    /// The outcome, if nothing is to be written.
    fn settled(&self, state: DirectoryState, last_token: Option<&str>) -> Option<Outcome> {
        match state {
            DirectoryState::Present if last_token == Some(self.token.as_str()) => Some(Outcome::Restored),
            DirectoryState::Present | DirectoryState::NotCreated => Some(Outcome::Kept),
            DirectoryState::Lost if !self.is_ordered => Some(Outcome::NeedsOrder),
            DirectoryState::Lost | DirectoryState::Absent => None,
        }
    }
}

pub(crate) async fn run(
    node: &Node,
    workspace: &Workspace,
    job: &Job,
    cancel: &CancellationToken,
) -> Result<Outcome, JobError> {
    if let Some(volume) = node.find_replicated(&job.volume) {
        return cancel.run_until_cancelled(volume.restore(workspace, job)).await.unwrap_or(Err(JobError::Cancelled));
    }

    let local = node.find(&job.volume).await?;
    let token_file = node.volumes.restore_token_file(&local.directory);
    let last_token = tokio::fs::read_to_string(&token_file).await.ok();
    if let Some(outcome) = job.settled(local.state, last_token.as_deref()) {
        return Ok(outcome);
    }

    let restoring = node.volumes.begin_restore(&local.object);
    let scratch = workspace.scratch();
    node.reserve.check(&scratch, job.disk_bytes).await?;
    tokio::select! {
        downloaded = download(workspace, job, Target::Staged) => downloaded?,
        error = node.reserve.reached(&scratch) => return Err(error),
        () = cancel.cancelled() => return Err(JobError::Cancelled),
    }

    let staged = workspace.staged();
    on_path(&staged, sync_directory).await?;

    // Meanwhile someone may have mounted the volume's disk, or accepted its loss.
    if let Some(outcome) = job.settled(node.find(&job.volume).await?.state, None) {
        return Ok(outcome);
    }

    let token = job.token.clone();
    on_path(&local.directory, move |directory| {
        fs::create_dir_all(token_file.parent().unwrap_or(directory))?;
        atomic_file::write(&token_file, token.as_bytes(), PRIVATE_MODE, Durability::Durable)?;

        publish(&staged, directory).inspect_err(|_| drop(fs::remove_file(&token_file)))?;
        restoring.finish();
        Ok(Outcome::Restored)
    })
    .await
}

pub(crate) async fn download(workspace: &Workspace, job: &Job, target: Target<'_>) -> Result<(), JobError> {
    let (root, mut command, parent_in_jail) = match target {
        Target::Staged => (workspace.staged(), workspace.restic(0, &job.volume, None)?, SCRATCH),
        Target::Mounted(root) => (root.to_owned(), workspace.restic_into(&job.volume, root)?, "/"),
    };

    // Before the rest, so that restic sets the times of their directories afterwards.
    let written = if job.has_sparse_files { sparse::restore(workspace, &job.volume, &root).await? } else { Vec::new() };

    command.args(["restore", "--no-lock", "--quiet", "--target", parent_in_jail, &job.volume.snapshot]);
    for path in &written {
        command.arg(sparse::exclusion(path));
    }

    match Process::spawn(&mut command)?.finish().await?.incompleteness {
        None => Ok(()),
        Some(_) => Err(JobError::Output("restore")),
    }
}

/// The snapshot came from a node, which could have saved a link to anywhere in place of the volume.
fn sync_directory(staged: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(staged)?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    raftsman_sys::sync_file_system(&File::open(staged)?)
}

/// Replaces nothing but an empty directory.
fn publish(staged: &Path, directory: &Path) -> io::Result<()> {
    match fs::remove_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => other?,
    }

    renameat_with(CWD, staged, CWD, directory, RenameFlags::NOREPLACE)?;
    File::open(directory.parent().unwrap_or(directory))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_without_data_is_written_and_a_lost_one_only_on_an_order() {
        let job = |is_ordered| Job {
            volume: JobVolume::default(),
            has_sparse_files: false,
            token: "t".into(),
            is_ordered,
            disk_bytes: 0,
        };

        for job in [job(false), job(true)] {
            assert_eq!(job.settled(DirectoryState::Absent, Some("t")), None);
            assert_eq!(job.settled(DirectoryState::Present, Some("t")), Some(Outcome::Restored));
            assert_eq!(job.settled(DirectoryState::Present, Some("earlier")), Some(Outcome::Kept));
            assert_eq!(job.settled(DirectoryState::NotCreated, None), Some(Outcome::Kept));
        }

        assert_eq!(job(false).settled(DirectoryState::Lost, None), Some(Outcome::NeedsOrder));
        assert_eq!(job(true).settled(DirectoryState::Lost, None), None);
    }

    #[test]
    fn publishing_never_replaces_files() {
        let root = tempfile::tempdir().unwrap();
        let [staged, directory] = ["staged", "volume"].map(|name| root.path().join(name));
        for (path, content) in [(&staged, "restored"), (&directory, "existing")] {
            fs::create_dir(path).unwrap();
            fs::write(path.join("file"), content).unwrap();
        }

        assert!(publish(&staged, &directory).is_err());
        assert_eq!(fs::read_to_string(directory.join("file")).unwrap(), "existing");

        fs::remove_file(directory.join("file")).unwrap();
        publish(&staged, &directory).unwrap();
        assert_eq!(fs::read_to_string(directory.join("file")).unwrap(), "restored");
    }

    #[test]
    fn a_link_is_not_taken_for_a_restored_volume() {
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(root.path(), root.path().join("volume")).unwrap();

        assert_eq!(sync_directory(&root.path().join("volume")).unwrap_err().kind(), io::ErrorKind::NotADirectory);
    }
}
