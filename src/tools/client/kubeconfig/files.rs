//! Locates kubeconfig files: those that the user names, else the default locations.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/tools/clientcmd/loader.go`.

use crate::kubeconfig::AccessError;
use kube::config::{Kubeconfig, KubeconfigError};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Kubeconfig of the local cluster named `local`.
const LOCAL_KUBECONFIG: &str = "/var/lib/raftsman/local/admin.kubeconfig";

/// The kubeconfig files to use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubeconfigFiles {
    /// In order of precedence: the first file to set a value wins.
    pub paths: Vec<PathBuf>,
    /// Named by `--kubeconfig` or `KUBECONFIG`, rather than found in a default location.
    pub is_explicit: bool,
}

/// A deployed host belongs to a cluster already, so `raftsman up` would start a second one.
fn not_found_advice(host_config: &Path) -> &'static str {
    // The configuration's directory may be readable only by root.
    if host_config.try_exists().unwrap_or(true) {
        "this machine is a host of a deployed cluster: run the command where the administrator's kubeconfig is"
    } else {
        "start a cluster with `raftsman up`"
    }
}

impl KubeconfigFiles {
    /// Resolves the files from the flag, `KUBECONFIG` and `HOME`.
    ///
    /// # Errors
    /// Fails if none of the named files exists, or no kubeconfig is found at all.
    pub fn find(flag: Option<&Path>) -> Result<Self, AccessError> {
        let home = std::env::var_os("HOME").map(PathBuf::from);
        Self::resolve(flag, &std::env::var_os("KUBECONFIG").unwrap_or_default(), home.as_deref())
    }

    /// As in kubectl: only the flag's file; else the existing files in `KUBECONFIG`; else the one in the home
    /// directory. The local cluster's is the last fallback. Unlike in kubectl, it is an error if no named file exists,
    /// because a different cluster than intended would be used.
    pub(super) fn resolve(flag: Option<&Path>, environment: &OsStr, home: Option<&Path>) -> Result<Self, AccessError> {
        let listed: Vec<PathBuf> = match flag.filter(|flag| !flag.as_os_str().is_empty()) {
            Some(flag) => vec![flag.to_owned()],
            None => std::env::split_paths(environment).filter(|part| !part.as_os_str().is_empty()).collect(),
        };
        let existing = |files: &[PathBuf]| files.iter().filter(|file| file.exists()).cloned().collect::<Vec<_>>();

        if !listed.is_empty() {
            let paths = existing(&listed);
            if paths.is_empty() {
                let origin = if flag.is_some_and(|flag| listed[0] == flag) { "--kubeconfig" } else { "KUBECONFIG" };
                return Err(AccessError::NamedFilesMissing { origin, files: listed });
            }
            return Ok(Self { paths, is_explicit: true });
        }

        let defaults: Vec<PathBuf> =
            home.map(|home| home.join(".kube/config")).into_iter().chain([LOCAL_KUBECONFIG.into()]).collect();
        match existing(&defaults).into_iter().next() {
            Some(first) => Ok(Self { paths: vec![first], is_explicit: false }),
            None => Err(AccessError::NotFound {
                tried: join(&defaults),
                advice: not_found_advice(Path::new(raftsman_config::DEFAULT_CONFIG)),
            }),
        }
    }

    /// The paths, for error messages.
    pub fn names(&self) -> String {
        join(&self.paths)
    }

    /// Reads and merges the files.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn read(&self) -> Result<Kubeconfig, AccessError> {
        let mut merged = Kubeconfig::default();
        for file in &self.paths {
            let invalid = |error: KubeconfigError| AccessError::Invalid {
                file: file.display().to_string(),
                source: error.into(),
            };
            let mut next = Kubeconfig::read_from(file).map_err(invalid)?;
            // kubectl writes `current-context: ""` for none.
            next.current_context = next.current_context.filter(|name| !name.is_empty());
            merged = merged.merge(next).map_err(invalid)?;
        }

        Ok(merged)
    }
}

fn join(files: &[PathBuf]) -> String {
    files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, current: &str, cluster: &str) -> PathBuf {
        let path = dir.join(name);
        let text = format!(
            "current-context: {current}\nclusters:\n- {{name: {cluster}, cluster: {{server: 'https://{name}:1'}}}}\n"
        );
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn missing_named_file_is_an_error_without_fallback() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        std::fs::create_dir_all(home.join(".kube")).unwrap();
        let default_file = write(&home.join(".kube"), "config", "home", "home");

        for (flag, environment, origin) in
            [(None, "/nosuch:/nor/this", "KUBECONFIG"), (Some("/nosuch"), "", "--kubeconfig")]
        {
            let error = KubeconfigFiles::resolve(flag.map(Path::new), environment.as_ref(), Some(&home))
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(&format!("{origin}: ")) && error.contains("/nosuch"), "{error}");
        }

        // An empty `KUBECONFIG` or flag counts as unset.
        for (flag, environment) in [(None, ""), (None, ":"), (Some(""), "")] {
            let files = KubeconfigFiles::resolve(flag.map(Path::new), environment.as_ref(), Some(&home)).unwrap();
            assert_eq!(files, KubeconfigFiles { paths: vec![default_file.clone()], is_explicit: false });
        }
    }

    #[test]
    fn merges_files_with_first_taking_precedence() {
        let dir = tempfile::tempdir().unwrap();
        let a = write(dir.path(), "a", "''", "one");
        let b = write(dir.path(), "b", "two", "one");
        let listed = format!("/nosuch:{}:{}", a.display(), b.display());

        let files = KubeconfigFiles::resolve(None, listed.as_ref(), None).unwrap();
        assert_eq!(files, KubeconfigFiles { paths: vec![a, b], is_explicit: true });

        let merged = files.read().unwrap();
        assert_eq!(merged.current_context.as_deref(), Some("two"));
        let server = merged.clusters[0].cluster.as_ref().unwrap().server.as_deref();
        assert_eq!((merged.clusters.len(), server), (1, Some("https://a:1")));

        let none = KubeconfigFiles { paths: vec!["/dev/null".into()], is_explicit: true };
        assert!(none.read().unwrap().clusters.is_empty(), "an empty file is valid");
    }

    #[test]
    fn deployed_host_is_not_told_to_start_a_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("config.yaml");
        assert!(not_found_advice(&config).contains("raftsman up"));
        std::fs::write(&config, "").unwrap();
        assert!(!not_found_advice(&config).contains("raftsman up"));
    }
}
