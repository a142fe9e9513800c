//! `gitRepo` volumes: a one-time clone of a repository. The repository's author must gain nothing on the node, so git
//! runs as user `nobody`, with a fixed configuration and a timeout, and may use only network protocols.
//!
//! Mirrors Kubernetes' `pkg/volume/git_repo/git_repo.go`.

use crate::blocking::block_on;
use crate::content::clean_path;
use crate::{Content, InvalidVolume, Volume, VolumeContext, VolumeError};
use k8s_openapi::api::core::v1::{GitRepoVolumeSource, Pod};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_runtime::{EXIT_NOT_FOUND, confined_command};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const NOBODY: u32 = 65534;
const GIT_TIMEOUT: Duration = Duration::from_secs(600);
/// Settings that neither the repository nor the host may override.
const GIT_CONFIG: [&str; 4] =
    ["core.hooksPath=/dev/null", "core.fsmonitor=false", "core.symlinks=true", "protocol.ext.allow=never"];
/// Excludes `file`: repositories on the node's disk must not be reachable from a pod.
const PROTOCOLS: &str = "https:http:git:ssh";
const MAX_STDERR_CHARS: usize = 500;

// The ingress policies of local pods recognize git by its group.
const _: () = assert!(raftsman_runtime::CONFINED_GID == raftsman_network::interface::policy::CONFINED_GID);

/// Builds a command to run in a directory, paired with the protocols that git may use.
type GitRunner = (fn(&str, &Path) -> Command, &'static str);

/// A git command failed.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("gitRepo volumes require git: install it on the node")]
    NotInstalled,
    #[error("git {subcommand}: {source}")]
    Run { subcommand: String, source: std::io::Error },
    #[error("git {subcommand} timed out after {:?}", GIT_TIMEOUT)]
    Timeout { subcommand: String },
    #[error("git {subcommand} failed ({status}): {stderr}")]
    Failed { subcommand: String, status: std::process::ExitStatus, stderr: String },
}

pub(crate) struct GitRepo(pub GitRepoVolumeSource);

impl GitRepo {
    /// The checkout directory within the volume; empty means its root.
    fn directory(&self) -> Result<String, VolumeError> {
        let configured = self.0.directory.as_deref().unwrap_or_default();
        if configured == "." {
            return Ok(String::new());
        }
        if !configured.is_empty() {
            return clean_path(configured);
        }
        let last = self.0.repository.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default();
        clean_path(last.strip_suffix(".git").unwrap_or(last))
    }

    /// The git commands for a shallow checkout, run in order in the checkout directory.
    fn shallow_fetch_commands(&self) -> Result<Vec<Vec<String>>, VolumeError> {
        let GitRepoVolumeSource { repository, revision, .. } = &self.0;
        let revision = revision.as_deref().filter(|revision| !revision.is_empty()).unwrap_or("HEAD");
        for (field, text) in [("repository", repository.as_str()), ("revision", revision)] {
            if text.starts_with('-') || text.is_empty() {
                return Err(InvalidVolume::GitArgument { field, value: text.to_owned() }.into());
            }
        }

        let line = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect();
        Ok(vec![
            line(&["init", "--quiet"]),
            line(&["fetch", "--quiet", "--depth=1", "--no-tags", repository, revision]),
            line(&["checkout", "--quiet", "--detach", "FETCH_HEAD"]),
        ])
    }

    /// Fallback for when a shallow fetch is impossible: an abbreviated commit ID, or an old server.
    fn full_fetch_commands(&self) -> Vec<Vec<String>> {
        let GitRepoVolumeSource { repository, revision, .. } = &self.0;
        let line = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect();
        let revision = revision.as_deref().unwrap_or("HEAD");
        vec![
            line(&["fetch", "--quiet", repository, "+refs/heads/*:refs/remotes/origin/*", "+refs/tags/*:refs/tags/*"]),
            line(&["checkout", "--quiet", "--detach", revision]),
        ]
    }

    async fn run_all(&self, commands: Vec<Vec<String>>, work_dir: &Path, runner: GitRunner) -> Result<(), VolumeError> {
        for command in commands {
            git(&command, work_dir, runner).await?;
        }
        Ok(())
    }

    async fn clone_into_dir(&self, work_dir: &Path, runner: GitRunner) -> Result<(), VolumeError> {
        let Err(first) = self.run_all(self.shallow_fetch_commands()?, work_dir, runner).await else { return Ok(()) };
        if self.0.revision.as_deref().unwrap_or_default().is_empty() {
            return Err(first);
        }
        // If both fail, the first error is the more useful.
        self.run_all(self.full_fetch_commands(), work_dir, runner).await.map_err(|_| first)
    }

    fn set_up_with(&self, context: &VolumeContext, runner: GitRunner) -> Result<PathBuf, VolumeError> {
        let dir = &context.dir;
        if dir.exists() {
            return Ok(dir.clone());
        }

        let failed = |error: std::io::Error| VolumeError::io(dir, error);
        // Renamed into place only when complete.
        let staging = dir.with_file_name(format!(".new.{}", dir.file_name().unwrap_or_default().to_string_lossy()));
        match fs::remove_dir_all(&staging) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }

        let checkout = staging.join(self.directory()?);
        fs::create_dir_all(&checkout).map_err(failed)?;
        for created in checkout.ancestors().take_while(|ancestor| ancestor.starts_with(&staging)) {
            chown(created, Some(NOBODY), Some(NOBODY)).map_err(failed)?;
            fs::set_permissions(created, fs::Permissions::from_mode(0o755)).map_err(failed)?;
        }

        block_on(self.clone_into_dir(&checkout, runner))?;
        fs::set_permissions(&staging, fs::Permissions::from_mode(0o777)).map_err(failed)?;
        if let Some(group) = context.fs_group {
            crate::ownership::FsGroup { group, read_only: false }.apply(&staging)?;
        }

        fs::rename(&staging, dir).map_err(failed)?;
        Ok(dir.clone())
    }
}

/// Refuses a clone for a pod with an egress policy, which cannot apply to the node's address.
pub(crate) fn check_egress(pod: &Pod, cache: &ObjectCache) -> Result<(), VolumeError> {
    if cache.restrictions(pod).egress.is_some() {
        return Err(InvalidVolume::GitBypassesPolicy.into());
    }

    Ok(())
}

async fn git(args: &[String], work_dir: &Path, (program, protocols): GitRunner) -> Result<(), VolumeError> {
    let mut command = program("git", work_dir);
    for setting in GIT_CONFIG {
        command.args(["-c", setting]);
    }
    command.args(args).env("GIT_ALLOW_PROTOCOL", protocols).env("GIT_LFS_SKIP_SMUDGE", "1");
    command.env("GIT_TERMINAL_PROMPT", "0").env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.env("GIT_SSH_COMMAND", "ssh -oBatchMode=yes").stdout(Stdio::null()).stderr(Stdio::piped());

    let subcommand = args.first().map_or("", String::as_str);
    let output = match tokio::time::timeout(GIT_TIMEOUT, command.output()).await {
        Ok(output) => output.map_err(|source| GitError::Run { subcommand: subcommand.to_owned(), source })?,
        Err(_) => return Err(GitError::Timeout { subcommand: subcommand.to_owned() }.into()),
    };

    if output.status.success() {
        return Ok(());
    }
    if output.status.code() == Some(EXIT_NOT_FOUND) {
        return Err(GitError::NotInstalled.into());
    }

    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let stderr: String = stderr.chars().take(MAX_STDERR_CHARS).collect();
    Err(GitError::Failed { subcommand: subcommand.to_owned(), status: output.status, stderr }.into())
}

impl Volume for GitRepo {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        self.set_up_with(context, (confined_command, PROTOCOLS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repo(repository: &str, revision: Option<&str>, directory: Option<&str>) -> GitRepo {
        let text = |text: Option<&str>| text.map(str::to_owned);
        GitRepo(GitRepoVolumeSource {
            repository: repository.to_owned(),
            revision: text(revision),
            directory: text(directory),
        })
    }

    #[test]
    fn checkout_directory_defaults_to_repository_name() {
        for (repository, directory, expected) in [
            ("https://example.org/a/site.git", None, "site"),
            ("git@example.org:site/", None, "site"),
            ("https://example.org/a/site", Some("."), ""),
            ("https://example.org/a/site", Some("www/data"), "www/data"),
        ] {
            assert_eq!(repo(repository, None, directory).directory().unwrap(), expected, "{repository}");
        }
        for directory in ["../x", "/x", "a/../b"] {
            assert!(repo("https://example.org/x", None, Some(directory)).directory().is_err(), "{directory}");
        }
    }

    #[test]
    fn rejects_arguments_that_look_like_options() {
        for (repository, revision) in [("--upload-pack=x", None), ("https://example.org/x", Some("--force"))] {
            assert!(
                repo(repository, revision, None)
                    .shallow_fetch_commands()
                    .unwrap_err()
                    .to_string()
                    .contains("must not begin with")
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn clones_revision_as_user_nobody() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let origin = dir.path().join("site");
        fs::create_dir(&origin).unwrap();
        chown(&origin, Some(NOBODY), Some(NOBODY)).unwrap();

        fn nobody(program: &str, work_dir: &Path) -> Command {
            let mut command = Command::new(program);
            command.current_dir(work_dir).uid(NOBODY).gid(NOBODY);
            command
        }
        let runner: GitRunner = (nobody, "file");

        let split_args = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        git(&split_args("init --quiet"), &origin, runner).await.unwrap();
        for name in ["first", "second"] {
            fs::write(origin.join(name), name).unwrap();
            git(&split_args("add ."), &origin, runner).await.unwrap();
            let commit = format!("-c user.name=n -c user.email=e commit --quiet -m {name}");
            git(&split_args(&commit), &origin, runner).await.unwrap();
            git(&split_args(&format!("tag {name}")), &origin, runner).await.unwrap();
        }

        let set_up = |revision: Option<&str>, protocols: &'static str, name: &str| {
            let context = crate::tests::volumes::context(&dir.path().join("pod"), name);
            let volume = repo(&format!("file://{}", origin.display()), revision, None);
            tokio::task::spawn_blocking(move || volume.set_up_with(&context, (nobody, protocols)))
        };

        let newest = set_up(None, "file", "newest").await.unwrap().unwrap();
        assert!(newest.join("site/second").exists());

        let first = set_up(Some("first"), "file", "first").await.unwrap().unwrap();
        assert!(first.join("site/first").exists() && !first.join("site/second").exists());

        let error = set_up(None, PROTOCOLS, "refused").await.unwrap().unwrap_err().to_string();
        assert!(error.contains("not allowed"), "{error}");
        assert!(!dir.path().join("pod/volumes/refused").exists());
    }
}
