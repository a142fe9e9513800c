//! Selects the local cluster for a command: by `--name` or `--dir`, or else by the user's kubeconfig.

use crate::command::cluster_dir;
use crate::plan::{LocalCluster, check_name};
use anyhow::{Context, bail};
use clap::Args;
use raftsman_client::kubeconfig::{AccessError, KubeconfigFiles, SelectedCluster, Target};
use raftsman_pki::CaBundle;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// The parent directory of local clusters, which each have a subdirectory of their name.
pub(super) const ROOT: &str = "/var/lib/raftsman";
/// The cluster that is used if none is selected.
const DEFAULT_NAME: &str = "local";

/// Selects a local cluster by name or directory.
#[derive(Debug, Clone, Default, Args)]
pub struct NameFlags {
    /// Name of the local cluster [default: the cluster of KUBECONFIG, otherwise local]
    #[arg(long, global = true, value_name = "NAME")]
    name: Option<String>,
    /// State directory of the local cluster [default: /var/lib/raftsman/NAME]
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Selects a cluster by name, directory or kubeconfig, for commands that have no other connection flags.
#[derive(Debug, Clone, Default, Args)]
pub struct ClusterFlags {
    #[command(flatten)]
    which: NameFlags,
    /// Kubeconfig file that selects the cluster if --name is not given [default: KUBECONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// The name and directory of a local cluster, which need not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterLocation {
    pub name: String,
    pub dir: PathBuf,
}

/// The cluster that the flags and the kubeconfig select.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// A cluster on this machine.
    Local(ClusterLocation),
    /// A cluster that is not on this machine.
    Remote(SelectedCluster),
    /// Neither the flags nor a kubeconfig select a cluster.
    Unspecified,
}

impl ClusterLocation {
    fn named(root: &Path, name: &str) -> Self {
        Self { name: name.to_owned(), dir: root.join(name) }
    }

    pub fn default_cluster() -> Self {
        Self::named(Path::new(ROOT), DEFAULT_NAME)
    }

    /// The flags that select this cluster, each with a leading space, for use in suggested commands.
    pub fn flags(&self) -> String {
        let name = if self.name == DEFAULT_NAME { String::new() } else { format!(" --name {}", self.name) };
        let is_custom_dir = self.dir != Path::new(ROOT).join(&self.name);
        name + &if is_custom_dir { format!(" --dir {}", self.dir.display()) } else { String::new() }
    }
}

impl ClusterFlags {
    pub(crate) fn given_dir(&self) -> Option<&std::path::Path> {
        self.which.dir.as_deref()
    }

    /// The selected cluster, local or remote.
    ///
    /// # Errors
    /// The name, directory or kubeconfig is invalid.
    pub fn resolve(&self) -> anyhow::Result<Selection> {
        self.which.resolve(self.kubeconfig.as_deref())
    }

    /// Whether `--dir` was given without `--name`.
    pub fn has_only_dir(&self) -> bool {
        self.which.dir.is_some() && self.which.name.is_none()
    }

    /// The value of `--kubeconfig`.
    pub fn kubeconfig(&self) -> Option<&Path> {
        self.kubeconfig.as_deref()
    }

    /// The local cluster to change or inspect.
    ///
    /// # Errors
    /// The kubeconfig is missing or selects a remote cluster. There is no fallback to another cluster.
    pub fn location(&self) -> anyhow::Result<ClusterLocation> {
        match self.which.resolve(self.kubeconfig.as_deref())? {
            Selection::Local(location) => Ok(location),
            Selection::Unspecified => Ok(ClusterLocation::default_cluster()),
            Selection::Remote(current) => bail!(
                "the kubeconfig selects cluster {:?} ({}), which is not on this machine; select a local cluster with --name",
                current.cluster,
                current.server
            ),
        }
    }

    /// The connection target, if the selected cluster is remote.
    ///
    /// # Errors
    /// The name, directory or kubeconfig is invalid.
    pub fn remote_target(&self) -> anyhow::Result<Option<Target>> {
        let selection = self.which.resolve(self.kubeconfig.as_deref())?;
        let target = || Target { kubeconfig: self.kubeconfig.clone(), ..Target::default() };
        Ok(matches!(selection, Selection::Remote(_)).then(target))
    }

    /// The local cluster to create or start. A kubeconfig of a remote cluster is ignored.
    ///
    /// # Errors
    /// The name or directory is invalid.
    pub fn location_or_default(&self) -> anyhow::Result<ClusterLocation> {
        if let Some(location) = self.which.explicit_location(Path::new(ROOT))? {
            return Ok(location);
        }
        match self.which.resolve(self.kubeconfig.as_deref()) {
            Ok(Selection::Local(location)) => Ok(location),
            // A file given with `--kubeconfig` must be valid.
            Err(error) if self.kubeconfig.is_some() => Err(error),
            _ => Ok(ClusterLocation::default_cluster()),
        }
    }
}

impl NameFlags {
    /// The selected cluster, local or remote.
    ///
    /// # Errors
    /// The name, directory or kubeconfig is invalid.
    pub fn resolve(&self, kubeconfig: Option<&Path>) -> anyhow::Result<Selection> {
        let root = Path::new(ROOT);
        match self.explicit_location(root)? {
            Some(location) => Ok(Selection::Local(location)),
            None => resolve_kubeconfig(root, SelectedCluster::from_explicit_files(kubeconfig)),
        }
    }

    /// Whether `--name` or `--dir` was given.
    pub fn is_given(&self) -> bool {
        self.name.is_some() || self.dir.is_some()
    }

    /// The location that `--name` and `--dir` select.
    fn explicit_location(&self, root: &Path) -> anyhow::Result<Option<ClusterLocation>> {
        if let Some(name) = &self.name {
            check_name(name)?;
        }

        let Some(dir) = &self.dir else {
            return Ok(self.name.as_ref().map(|name| ClusterLocation::named(root, name)));
        };

        let dir = std::path::absolute(dir).with_context(|| format!("--dir {}", dir.display()))?;
        let name = match (&self.name, cluster_dir::read(&dir)) {
            (Some(name), Ok(Some(existing))) if existing.name != *name => {
                bail!("--dir {}: contains cluster {:?}, not {name:?}", dir.display(), existing.name)
            }
            (Some(name), _) => name.clone(),
            (None, existing) => existing
                .context("specify the cluster of this directory with --name")?
                .map_or(DEFAULT_NAME.to_owned(), |existing| existing.name),
        };

        Ok(Some(ClusterLocation { name, dir }))
    }
}

/// Resolves the kubeconfig that the user has named to a cluster.
fn resolve_kubeconfig(
    root: &Path,
    named: Result<Option<(SelectedCluster, KubeconfigFiles)>, AccessError>,
) -> anyhow::Result<Selection> {
    let (current, files) = match named {
        Ok(Some(named)) => named,
        Ok(None) => return Ok(Selection::Unspecified),
        Err(error) => {
            // The file is deleted with its cluster, but `down` or `up` may follow; its path still identifies the
            // cluster.
            let file = match &error {
                AccessError::NamedFilesMissing { files, .. } if files.len() == 1 => files.first().cloned(),
                AccessError::Invalid { file, .. } => Some(PathBuf::from(file)),
                _ => None,
            };
            return match file.and_then(|file| kubeconfig_owner(root, &file)) {
                Some(location) => Ok(Selection::Local(location)),
                None => Err(error.into()),
            };
        }
    };

    let kubeconfig_dirs = files.paths.iter().filter_map(|file| file.parent().map(Path::to_owned));
    let default_dirs = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    for dir in kubeconfig_dirs.chain(default_dirs) {
        // Skip directories with a missing or unreadable plan.
        if let Ok(Some(cluster)) = cluster_dir::read(&dir)
            && points_to(&current, &cluster, &dir)
        {
            return Ok(Selection::Local(ClusterLocation { name: cluster.name, dir }));
        }
    }

    Ok(Selection::Remote(current))
}

/// The cluster whose own kubeconfig has this path.
fn kubeconfig_owner(root: &Path, file: &Path) -> Option<ClusterLocation> {
    let name = file.parent()?.strip_prefix(root).ok()?.to_str()?;
    let own = file.file_name()? == "admin.kubeconfig" && check_name(name).is_ok();
    own.then(|| ClusterLocation::named(root, name))
}

/// Whether the context points to a host of the cluster. Both CA and address must match: a restored cluster shares the
/// original's CA, and local clusters on other machines use the same addresses.
fn points_to(current: &SelectedCluster, cluster: &LocalCluster, dir: &Path) -> bool {
    let uri: Option<http::Uri> = current.server.parse().ok();
    let address: Option<Ipv4Addr> = uri.and_then(|uri| uri.host()?.parse().ok());
    let Some(trusted) = current.ca_pem.as_deref().and_then(|pem| CaBundle::parse(pem).ok()) else { return false };
    // The hosts have a rotated CA before the cluster's directory does.
    let mut dirs = std::iter::once(dir.to_owned()).chain(cluster.hosts.iter().map(|host| dir.join(&host.name)));
    let read = |dir: PathBuf| CaBundle::parse(&std::fs::read_to_string(dir.join("pki/ca.crt")).ok()?).ok();
    address.is_some_and(|address| cluster.subnet.contains(&address))
        && dirs.any(|dir| read(dir).is_some_and(|ca| ca.shares_a_ca_with(&trusted)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::choose_ranges;

    /// Writes a cluster's files, with its hosts in the first range outside `used`.
    fn cluster(root: &Path, name: &str, used: &str) -> LocalCluster {
        let ranges = choose_ranges(&[used.parse().unwrap()]).unwrap();
        let cluster = LocalCluster::plan(name, &root.join(name), "c-1", ranges, 1, 1).unwrap();
        cluster_dir::write(&cluster).unwrap();
        cluster
    }

    fn resolve_file(root: &Path, file: &Path) -> anyhow::Result<Selection> {
        resolve_kubeconfig(root, SelectedCluster::from_explicit_files(Some(file)))
    }

    #[test]
    fn kubeconfig_selects_cluster_it_points_to() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path();
        let one = cluster(root, "one", "192.0.2.0/24");

        // Restored from a backup of the first, with its keys.
        std::fs::create_dir_all(root.join("two")).unwrap();
        assert!(
            std::process::Command::new("cp")
                .arg("-a")
                .arg(root.join("one/pki"))
                .arg(root.join("two"))
                .status()
                .unwrap()
                .success()
        );
        let two = cluster(root, "two", "10.89.0.0/24");

        for cluster in [&one, &two] {
            let here = Selection::Local(ClusterLocation::named(root, &cluster.name));
            assert_eq!(resolve_file(root, &cluster.kubeconfig()).unwrap(), here);
            let copy = root.join("copy");
            std::fs::copy(cluster.kubeconfig(), &copy).unwrap();
            assert_eq!(resolve_file(root, &copy).unwrap(), here, "the file's location does not matter");
        }

        // Same addresses but a different CA: a cluster on another machine.
        let foreign = tempfile::tempdir().unwrap();
        let other = cluster(foreign.path(), "one", "192.0.2.0/24");
        std::fs::copy(other.kubeconfig(), root.join("copy")).unwrap();
        let Selection::Remote(current) = resolve_file(root, &root.join("copy")).unwrap() else {
            unreachable!("expected a remote cluster")
        };
        assert_eq!((current.cluster.as_str(), current.server.as_str()), ("one", "https://10.89.0.10:6443"));
    }

    #[test]
    fn missing_kubeconfig_selects_its_owner_or_fails() {
        let root = Path::new("/var/lib/nosuch");
        let gone = resolve_file(root, &root.join("web/admin.kubeconfig")).unwrap();
        assert_eq!(gone, Selection::Local(ClusterLocation::named(root, "web")));
        for missing in ["/nosuch", "/var/lib/nosuch/web/other", "/var/lib/nosuch/a/b/admin.kubeconfig"] {
            let error = resolve_file(root, Path::new(missing)).unwrap_err().to_string();
            assert!(error.contains(missing), "{error}");
        }
        assert_eq!(resolve_kubeconfig(root, Ok(None)).unwrap(), Selection::Unspecified);
    }

    #[test]
    fn directory_determines_cluster_name() {
        let top = tempfile::tempdir().unwrap();
        let dir = Some(cluster(top.path(), "web", "192.0.2.0/24").dir);
        let locate = |name: Option<&str>| {
            NameFlags { name: name.map(str::to_owned), dir: dir.clone() }.explicit_location(Path::new(ROOT))
        };

        assert_eq!(
            locate(None).unwrap().unwrap().name,
            "web",
            "must not be the default cluster, which `down` would then remove"
        );
        assert_eq!(
            locate(Some("web")).unwrap().unwrap().flags(),
            format!(" --name web --dir {}", top.path().join("web").display())
        );
        assert!(locate(Some("local")).unwrap_err().to_string().contains("\"web\""));
        assert_eq!(ClusterLocation::default_cluster().flags(), "");
    }
}
