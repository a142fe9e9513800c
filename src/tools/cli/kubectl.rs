//! Delegates verbs that raftsman does not implement to an installed kubectl, with the same arguments and cluster.

use crate::flags::subcommand_index;
use anyhow::{Context, bail};
use raftsman_client::kubeconfig::{AccessError, KubeconfigFiles};
use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Verbs that only kubectl implements.
pub const VERBS: [&str; 31] = [
    "annotate",
    "api-resources",
    "api-versions",
    "attach",
    "auth",
    "autoscale",
    "certificate",
    "cluster-info",
    "config",
    "cordon",
    "cp",
    "debug",
    "diff",
    "drain",
    "edit",
    "events",
    "explain",
    "expose",
    "kustomize",
    "label",
    "patch",
    "plugin",
    "port-forward",
    "proxy",
    "replace",
    "rollout",
    "run",
    "set",
    "taint",
    "uncordon",
    "wait",
];
/// Subcommands of `create` that only kubectl implements.
const CREATE_SUBCOMMANDS: [&str; 12] = [
    "clusterrole",
    "clusterrolebinding",
    "cronjob",
    "cj",
    "ingress",
    "ing",
    "poddisruptionbudget",
    "pdb",
    "quota",
    "role",
    "rolebinding",
    "token",
];
/// Footer of `--help`.
pub const HELP: &str = "Other kubectl verbs (edit, patch, rollout, run, cp, wait, label, ...) are passed to kubectl, which must be installed\nseparately, with the same arguments and cluster.";

/// A command line to delegate to kubectl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubectlDelegation {
    verb: String,
}

impl KubectlDelegation {
    /// `args` starts with the binary's name. Returns `None` if raftsman handles the command.
    pub fn from_args(args: &[String]) -> Option<Self> {
        let at = subcommand_index(args)?;
        let next = args.get(at + 1).map_or("", String::as_str);
        match args[at].as_str() {
            verb if VERBS.contains(&verb) => Some(Self { verb: verb.to_owned() }),
            "create" if CREATE_SUBCOMMANDS.contains(&next) => Some(Self { verb: format!("create {next}") }),
            _ => None,
        }
    }

    /// Replaces this process with kubectl; returns only on error.
    ///
    /// # Errors
    ///
    /// Fails if kubectl is not installed or no cluster is configured.
    pub fn run(&self) -> anyhow::Result<Infallible> {
        let args: Vec<OsString> = std::env::args_os().skip(1).collect();
        let own_path = std::env::current_exe().and_then(std::fs::canonicalize).unwrap_or_default();
        let Some(kubectl) = find_kubectl(&std::env::var_os("PATH").unwrap_or_default(), &own_path) else {
            bail!(
                "`{}` is a kubectl command, and there is no kubectl on the PATH: install it (https://kubernetes.io/docs/tasks/tools) and run this command again",
                self.verb
            );
        };

        let mut command = Command::new(&kubectl);
        command.args(&args);

        let has_flag =
            |flag: &str| args.iter().take_while(|arg| *arg != "--").any(|arg| arg.to_string_lossy().starts_with(flag));
        if !has_flag("--kubeconfig") {
            match KubeconfigFiles::find(None) {
                // kubectl does not know where the local cluster's kubeconfig is.
                Ok(files) if !files.is_explicit => {
                    command.env("KUBECONFIG", files.names());
                }
                Ok(_) | Err(AccessError::NotFound { .. }) => {}
                // These need no existing kubeconfig; `kubectl config` creates one.
                Err(_) if self.verb == "config" || has_flag("--server") || has_flag("-s") => {}
                Err(error) => return Err(error.into()),
            }
        }

        Err(command.exec()).with_context(|| format!("failed to run {}", kubectl.display()))
    }
}

/// Finds the first kubectl on `path` that is not a link to this binary.
fn find_kubectl(path: &OsStr, own_path: &Path) -> Option<PathBuf> {
    let all = std::env::split_paths(path).map(|dir| dir.join("kubectl"));
    all.filter(|file| nix::unistd::access(file, nix::unistd::AccessFlags::X_OK).is_ok() && file.is_file())
        .find(|file| std::fs::canonicalize(file).is_ok_and(|real| real != own_path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn delegates_only_kubectl_verbs() {
        for (line, verb) in [
            ("x edit deploy/web", Some("edit")),
            ("x -n web rollout status deploy web", Some("rollout")),
            ("x --kubeconfig k cp a b:c", Some("cp")),
            ("x create role r --verb=get", Some("create role")),
            ("x create deployment edit", None),
            ("x get edit", None),
            ("x edti", None),
            ("x", None),
            ("x --odd edit", None),
        ] {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(
                KubectlDelegation::from_args(&args).map(|delegation| delegation.verb).as_deref(),
                verb,
                "{line}"
            );
        }

        let root = <crate::Command as clap::Subcommand>::augment_subcommands(clap::Command::new("x"));
        assert_eq!(
            VERBS.iter().find(|verb| root.find_subcommand(verb).is_some()),
            None,
            "raftsman now implements this verb"
        );
    }

    #[test]
    fn skips_kubectl_that_links_to_raftsman() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["ours", "none", "real"] {
            std::fs::create_dir(at(name)).unwrap();
        }

        let own_path = at("raftsman");
        for file in [&own_path, &at("real/kubectl"), &at("none/kubectl")] {
            std::fs::write(file, "").unwrap();
            let mode = if file.starts_with(at("none")) { 0o644 } else { 0o755 };
            std::fs::set_permissions(file, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        symlink(&own_path, at("ours/kubectl")).unwrap();

        let path = |names: &[&str]| std::env::join_paths(names.iter().map(|name| at(name))).unwrap();
        assert_eq!(find_kubectl(&path(&["ours", "none", "real"]), &own_path), Some(at("real/kubectl")));
        assert_eq!(find_kubectl(&path(&["ours", "none"]), &own_path), None);
    }
}
