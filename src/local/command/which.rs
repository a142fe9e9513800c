//! Which local cluster a command means: the one that is named, else the one of the kubeconfig that the user has chosen.

use crate::command::members;
use crate::plan::{LocalCluster, check_name};
use anyhow::{Context, bail};
use clap::Args;
use raftsman_cli::kubeconfig::{AccessError, Files, Meant, Target};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// Where local clusters are, each in a directory of its name.
pub(super) const ROOT: &str = "/var/lib/raftsman";
/// The one that is meant where nothing says which.
const USUAL: &str = "local";

/// A local cluster by its name or directory.
#[derive(Debug, Clone, Default, Args)]
pub struct Which {
    /// The local cluster's name [default: that of KUBECONFIG, else local]
    #[arg(long, global = true, value_name = "NAME")]
    name: Option<String>,
    /// Where its state is [default: /var/lib/raftsman/NAME]
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// The same, or by its kubeconfig: for commands that have no other flags of a cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct Chosen {
    #[command(flatten)]
    which: Which,
    /// The kubeconfig file of the cluster that is meant, if it has no --name; else KUBECONFIG
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// A local cluster's place, whether it is there or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Its name.
    pub name: String,
    /// Its directory.
    pub dir: PathBuf,
}

/// What the flags and the kubeconfig say together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Meaning {
    /// A cluster of this machine.
    Here(Place),
    /// One that is not on this machine.
    Elsewhere(Meant),
    /// Nothing is said.
    Open,
}

impl Place {
    fn named(root: &Path, name: &str) -> Self {
        Self { name: name.to_owned(), dir: root.join(name) }
    }

    /// The one that is meant where nothing says which.
    pub fn usual() -> Self {
        Self::named(Path::new(ROOT), USUAL)
    }

    /// The flags that lead to it, each after a space: for commands that are suggested.
    pub fn flags(&self) -> String {
        let name = if self.name == USUAL { String::new() } else { format!(" --name {}", self.name) };
        let moved = self.dir != Path::new(ROOT).join(&self.name);
        name + &if moved { format!(" --dir {}", self.dir.display()) } else { String::new() }
    }
}

impl Chosen {
    /// What the flags and the kubeconfig say, of whichever machine.
    ///
    /// # Errors
    /// The name, the directory or the kubeconfig does not do.
    pub fn meaning(&self) -> anyhow::Result<Meaning> {
        self.which.meaning(self.kubeconfig.as_deref())
    }

    /// `--dir` was given without `--name`.
    pub fn has_only_dir(&self) -> bool {
        self.which.dir.is_some() && self.which.name.is_none()
    }

    /// The kubeconfig file that the flag names.
    pub fn kubeconfig(&self) -> Option<&Path> {
        self.kubeconfig.as_deref()
    }

    /// The cluster that is to be changed or looked into.
    ///
    /// # Errors
    /// The kubeconfig is missing, or of a cluster that is not on this machine: no other is taken instead.
    pub fn place(&self) -> anyhow::Result<Place> {
        match self.which.meaning(self.kubeconfig.as_deref())? {
            Meaning::Here(place) => Ok(place),
            Meaning::Open => Ok(Place::usual()),
            Meaning::Elsewhere(meant) => bail!(
                "the kubeconfig is of cluster {:?} ({}), which is not on this machine: --name says which local cluster is meant",
                meant.cluster,
                meant.server
            ),
        }
    }

    /// How to reach the cluster that is meant, if it is not on this machine.
    ///
    /// # Errors
    /// The name, the directory or the kubeconfig does not do.
    pub fn elsewhere(&self) -> anyhow::Result<Option<Target>> {
        let meaning = self.which.meaning(self.kubeconfig.as_deref())?;
        let target = || Target { kubeconfig: self.kubeconfig.clone(), ..Target::default() };
        Ok(matches!(meaning, Meaning::Elsewhere(_)).then(target))
    }

    /// The cluster that is to be there afterwards: a kubeconfig of another machine's has nothing to do with that.
    ///
    /// # Errors
    /// The name or the directory does not do.
    pub fn place_to_be(&self) -> anyhow::Result<Place> {
        if let Some(place) = self.which.said(Path::new(ROOT))? {
            return Ok(place);
        }
        match self.which.meaning(self.kubeconfig.as_deref()) {
            Ok(Meaning::Here(place)) => Ok(place),
            // A file that the user names for this very command must be one.
            Err(error) if self.kubeconfig.is_some() => Err(error),
            _ => Ok(Place::usual()),
        }
    }
}

impl Which {
    /// What is meant.
    ///
    /// # Errors
    /// The name, the directory or the kubeconfig does not do.
    pub fn meaning(&self, kubeconfig: Option<&Path>) -> anyhow::Result<Meaning> {
        let root = Path::new(ROOT);
        match self.said(root)? {
            Some(place) => Ok(Meaning::Here(place)),
            None => meaning(root, Meant::by_name(kubeconfig)),
        }
    }

    /// `--name` or `--dir` was given.
    pub fn is_said(&self) -> bool {
        self.name.is_some() || self.dir.is_some()
    }

    /// By `--name` and `--dir`.
    fn said(&self, root: &Path) -> anyhow::Result<Option<Place>> {
        if let Some(name) = &self.name {
            check_name(name)?;
        }
        let Some(dir) = &self.dir else {
            return Ok(self.name.as_ref().map(|name| Place::named(root, name)));
        };
        let dir = std::path::absolute(dir).with_context(|| format!("--dir {}", dir.display()))?;
        let name = match (&self.name, members::read(&dir)) {
            (Some(name), Ok(Some(there))) if there.name != *name => {
                bail!("--dir {}: there is the cluster {:?}, not {name:?}", dir.display(), there.name)
            }
            (Some(name), _) => name.clone(),
            (None, there) => {
                there.context("--name says whose directory it is")?.map_or(USUAL.to_owned(), |there| there.name)
            }
        };
        Ok(Some(Place { name, dir }))
    }
}

/// By what a kubeconfig says that the user has named.
fn meaning(root: &Path, named: Result<Option<(Meant, Files)>, AccessError>) -> anyhow::Result<Meaning> {
    let (meant, files) = match named {
        Ok(Some(named)) => named,
        Ok(None) => return Ok(Meaning::Open),
        Err(error) => {
            // The file goes with its cluster, and `down` and `up` may follow: its path says whose it was.
            let file = match &error {
                AccessError::Gone { files, .. } if files.len() == 1 => files.first().cloned(),
                AccessError::Unusable { file, .. } => Some(PathBuf::from(file)),
                _ => None,
            };
            return match file.and_then(|file| owner(root, &file)) {
                Some(place) => Ok(Meaning::Here(place)),
                None => Err(error.into()),
            };
        }
    };
    let beside = files.paths.iter().filter_map(|file| file.parent().map(Path::to_owned));
    let usual = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    for dir in beside.chain(usual) {
        // What has no plan, or a broken one, is no cluster that a kubeconfig could lead to.
        if let Ok(Some(cluster)) = members::read(&dir)
            && is_of(&meant, &cluster, &dir)
        {
            return Ok(Meaning::Here(Place { name: cluster.name, dir }));
        }
    }
    Ok(Meaning::Elsewhere(meant))
}

/// The cluster whose own kubeconfig has this path.
fn owner(root: &Path, file: &Path) -> Option<Place> {
    let name = file.parent()?.strip_prefix(root).ok()?.to_str()?;
    let own = file.file_name()? == "admin.kubeconfig" && check_name(name).is_ok();
    own.then(|| Place::named(root, name))
}

/// The context leads to a host of the cluster. A restored cluster has the authority of the one that was saved, and other
/// machines' local clusters have the same addresses: only both together tell.
fn is_of(meant: &Meant, cluster: &LocalCluster, dir: &Path) -> bool {
    let uri: Option<http::Uri> = meant.server.parse().ok();
    let address: Option<Ipv4Addr> = uri.and_then(|uri| uri.host()?.parse().ok());
    let authority = std::fs::read_to_string(dir.join("pki/ca.crt")).unwrap_or_default();
    address.is_some_and(|address| cluster.subnet.contains(&address))
        && meant.authority.as_ref().is_some_and(|said| said.trim() == authority.trim())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::plan::choose_ranges;

    /// A cluster's files, with its hosts in the first range that is not `used`.
    fn cluster(root: &Path, name: &str, used: &str) -> LocalCluster {
        let ranges = choose_ranges(&[used.parse().unwrap()]).unwrap();
        let cluster = LocalCluster::plan(name, &root.join(name), "c-1", ranges, 1, 1).unwrap();
        members::write(&cluster).unwrap();
        cluster
    }

    fn by(root: &Path, file: &Path) -> anyhow::Result<Meaning> {
        meaning(root, Meant::by_name(Some(file)))
    }

    #[test]
    fn a_kubeconfig_means_the_cluster_that_it_leads_to() {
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
            let here = Meaning::Here(Place::named(root, &cluster.name));
            assert_eq!(by(root, &cluster.kubeconfig()).unwrap(), here);
            let copy = root.join("copy");
            std::fs::copy(cluster.kubeconfig(), &copy).unwrap();
            assert_eq!(by(root, &copy).unwrap(), here, "wherever the file is");
        }
        // The same addresses, another authority: another machine's.
        let foreign = tempfile::tempdir().unwrap();
        let other = cluster(foreign.path(), "one", "192.0.2.0/24");
        std::fs::copy(other.kubeconfig(), root.join("copy")).unwrap();
        let Meaning::Elsewhere(meant) = by(root, &root.join("copy")).unwrap() else { unreachable!("it is elsewhere") };
        assert_eq!((meant.cluster.as_str(), meant.server.as_str()), ("one", "https://10.89.0.10:6443"));
    }

    #[test]
    fn a_missing_kubeconfig_means_its_own_cluster_or_none_at_all() {
        let root = Path::new("/var/lib/nosuch");
        let gone = by(root, &root.join("web/admin.kubeconfig")).unwrap();
        assert_eq!(gone, Meaning::Here(Place::named(root, "web")));
        for missing in ["/nosuch", "/var/lib/nosuch/web/other", "/var/lib/nosuch/a/b/admin.kubeconfig"] {
            let error = by(root, Path::new(missing)).unwrap_err().to_string();
            assert!(error.contains(missing), "{error}");
        }
        assert_eq!(meaning(root, Ok(None)).unwrap(), Meaning::Open);
    }

    #[test]
    fn a_directory_says_whose_it_is() {
        let top = tempfile::tempdir().unwrap();
        let dir = Some(cluster(top.path(), "web", "192.0.2.0/24").dir);
        let said = |name: Option<&str>| Which { name: name.map(str::to_owned), dir: dir.clone() }.said(Path::new(ROOT));
        assert_eq!(said(None).unwrap().unwrap().name, "web", "and not the usual one, which `down` would take instead");
        assert_eq!(
            said(Some("web")).unwrap().unwrap().flags(),
            format!(" --name web --dir {}", top.path().join("web").display())
        );
        assert!(said(Some("local")).unwrap_err().to_string().contains("\"web\""));
        assert_eq!(Place::usual().flags(), "");
    }
}
