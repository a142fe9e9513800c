//! A local cluster's directory: the plan, locks, and each host's keys and configuration.

use crate::command::ClusterLocation;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::{Context, bail};
use nix::fcntl::{Flock, FlockArg};
use raftsman_cli::machine::PLAN_FILE;
use raftsman_client::kubeconfig::admin_kubeconfig;
use raftsman_config::{HostConfig, Role};
use raftsman_pki::{CertificateAuthority, write_private, write_public};
use std::fs::File;
use std::path::Path;

/// Reads the plan in `dir`; `None` if there is none.
pub fn read(dir: &Path) -> anyhow::Result<Option<LocalCluster>> {
    let path = dir.join(PLAN_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            let mut plan = serde_yaml::from_str(&text)
                .with_context(|| format!("{}; `raftsman down` removes the cluster", path.display()))?;
            record_replacements(&mut plan);
            Ok(Some(plan))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

/// Updates the IDs of masters whose `host replace` was interrupted after they had joined. Their data directories can be
/// opened only with the new ID.
fn record_replacements(cluster: &mut LocalCluster) {
    let new_id = |host: &LocalHost| {
        let planned = host.id?;
        let id = read_member_id(&cluster.host_dir(host).join("config.yaml")).ok()?;
        (id > planned).then(|| (host.name.clone(), id))
    };
    let replaced: Vec<(String, u64)> = cluster.hosts_with_role(Role::Master).filter_map(new_id).collect();
    for (name, id) in replaced {
        cluster.mark_joined(&name, id);
    }
}

/// The member ID that the cluster assigned to the host.
pub(super) fn read_member_id(config: &Path) -> anyhow::Result<u64> {
    let text = std::fs::read_to_string(config).with_context(|| config.display().to_string())?;
    let config = HostConfig::parse(text.as_bytes()).with_context(|| config.display().to_string())?;
    config.own_master().map(|master| master.id).context("the host's configuration does not list it as a master")
}

/// The clusters in the subdirectories of `root`. Unreadable plans are skipped.
pub fn list_in(root: &Path) -> Vec<LocalCluster> {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();
    entries.filter_map(|entry| read(&entry.path()).ok().flatten()).collect()
}

/// Reads the plan; fails if the cluster does not exist.
pub fn read_existing(location: &ClusterLocation) -> anyhow::Result<LocalCluster> {
    match read(&location.dir)? {
        Some(cluster) => Ok(cluster),
        None => bail!(
            "there is no local cluster {:?} ({} is missing); `raftsman up{}` starts one",
            location.name,
            location.dir.join(PLAN_FILE).display(),
            location.flags()
        ),
    }
}

/// Looks up a host; fails if it does not exist.
pub fn host<'a>(cluster: &'a LocalCluster, name: &str) -> anyhow::Result<&'a LocalHost> {
    match cluster.host(name) {
        Some(host) => Ok(host),
        None => {
            let known: Vec<&str> = cluster.hosts.iter().map(|host| host.name.as_str()).collect();
            bail!("cluster {:?} has no host {name:?}; it has {}", cluster.name, known.join(", "))
        }
    }
}

/// Locks the directory, so that only one command at a time changes the cluster.
pub fn lock(dir: &Path) -> anyhow::Result<Flock<File>> {
    raftsman_sys::ensure_private_dir(dir).with_context(|| dir.display().to_string())?;
    let file = File::open(dir).with_context(|| dir.display().to_string())?;
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(lock),
        Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
            bail!("another raftsman command holds the lock on {}; wait for it to finish", dir.display())
        }
        Err((_, error)) => Err(error).with_context(|| dir.display().to_string()),
    }
}

/// Takes the machine-wide lock for allocating address ranges. Calls `on_wait` before it blocks.
pub fn lock_ranges(on_wait: impl FnOnce()) -> anyhow::Result<Flock<File>> {
    // Lock a directory that exists on every machine, so that no lock file is left behind.
    lock_blocking(Path::new("/var/lib"), on_wait)
}

fn lock_blocking(dir: &Path, on_wait: impl FnOnce()) -> anyhow::Result<Flock<File>> {
    let file = File::open(dir).with_context(|| dir.display().to_string())?;
    let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).or_else(|(file, errno)| match errno {
        nix::errno::Errno::EWOULDBLOCK => {
            on_wait();
            Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno)
        }
        errno => Err(errno),
    });
    lock.with_context(|| format!("lock {}", dir.display()))
}

/// Writes the plan, keys and configuration files. Existing valid files are kept.
pub fn write(cluster: &LocalCluster) -> anyhow::Result<()> {
    let ca = current_ca(cluster)?;
    for host in cluster.hosts.iter().filter(|host| !host.joins) {
        let dir = cluster.host_dir(host);
        let certificate = dir.join("pki/host.crt");
        match certificate.symlink_metadata() {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                ca.write_host(&dir.join("pki"), &cluster.profile(host))?;
            }
            Err(error) => return Err(error).with_context(|| certificate.display().to_string()),
        }

        let config = serde_yaml::to_string(&cluster.config(host)).context("configuration file")?;
        write_if_changed(&dir.join("config.yaml"), &config)?;
    }

    std::fs::create_dir_all(cluster.image_dir()).with_context(|| cluster.image_dir().display().to_string())?;

    let masters = cluster.cluster_file().master_servers();
    if !kubeconfig_lists(&cluster.kubeconfig(), &masters) {
        let ca = ca.signing_with_newest();
        let admin = ca.issue_client("kubernetes-admin", &["system:masters"])?;
        let file = cluster.cluster_file();
        let value =
            admin_kubeconfig(&cluster.name, file.virtual_server().as_deref(), &masters, ca.certificate(), &admin);
        write_private(&cluster.kubeconfig(), &serde_yaml::to_string(&value).context("kubeconfig")?)?;
    }

    write_plan(cluster)
}

pub(super) fn write_plan(cluster: &LocalCluster) -> anyhow::Result<()> {
    write_if_changed(&cluster.dir.join(PLAN_FILE), &serde_yaml::to_string(cluster).context("cluster plan")?)
}

/// The CA in the cluster's directory, after it has caught up with the masters' rotations.
fn current_ca(cluster: &LocalCluster) -> anyhow::Result<CertificateAuthority> {
    let dir = cluster.dir.join("pki");
    CertificateAuthority::load_or_generate(&dir, &cluster.name)?;
    for host in &cluster.hosts {
        if let Ok(master) = CertificateAuthority::load(&cluster.host_dir(host).join("pki")) {
            master.update_copy(&dir)?;
        }
    }
    Ok(CertificateAuthority::load(&dir)?)
}

/// Whether the kubeconfig exists and lists exactly these masters.
fn kubeconfig_lists(path: &Path, masters: &[(String, String)]) -> bool {
    let Ok(text) = std::fs::read_to_string(path) else { return false };
    let value: serde_json::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let servers = &value["clusters"][0]["cluster"]["extensions"][0]["extension"]["servers"];
    let listed = servers.as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
    listed.eq(masters.iter().map(|(_, url)| url.as_str()))
}

/// Removes the plan, after which the cluster no longer exists.
pub fn remove_plan(cluster: &LocalCluster) -> anyhow::Result<()> {
    let path = cluster.dir.join(PLAN_FILE);
    std::fs::remove_file(&path).with_context(|| path.display().to_string())
}

fn write_if_changed(path: &Path, text: &str) -> anyhow::Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    Ok(write_public(path, text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_takes_the_id_of_a_replacement_that_has_joined() {
        let dir = tempfile::tempdir().unwrap();
        let ranges = crate::plan::choose_ranges(&[]).unwrap();
        let planned = LocalCluster::plan("local", dir.path(), "c-1", ranges, 3, 1).unwrap();
        write(&planned).unwrap();
        let mut joined = planned.clone();
        joined.mark_joined("m1", 4);
        let host = joined.host("m1").unwrap();
        let config = joined.host_dir(host).join("config.yaml");
        std::fs::write(&config, serde_yaml::to_string(&joined.config(host)).unwrap()).unwrap();

        let plan = read(dir.path()).unwrap().unwrap();
        let ids: Vec<_> = plan.hosts_with_role(Role::Master).map(|host| (host.id, host.joins)).collect();
        assert_eq!(ids, [(Some(4), true), (Some(2), false), (Some(3), false)]);
        write(&plan).unwrap();
        assert_eq!(read_member_id(&config).unwrap(), 4);
    }

    #[test]
    fn unreadable_certificate_keeps_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let ranges = crate::plan::choose_ranges(&[]).unwrap();
        let cluster = LocalCluster::plan("local", dir.path(), "c-1", ranges, 1, 1).unwrap();
        write(&cluster).unwrap();

        // A link to itself cannot be read, even by root.
        let pki = cluster.host_dir(cluster.host("n1").unwrap()).join("pki");
        let key = std::fs::read(pki.join("host.key")).unwrap();
        std::fs::remove_file(pki.join("host.crt")).unwrap();
        std::os::unix::fs::symlink("host.crt", pki.join("host.crt")).unwrap();

        write(&cluster).unwrap();
        assert_eq!(std::fs::read(pki.join("host.key")).unwrap(), key);
    }

    #[test]
    fn blocked_lock_notifies_and_then_acquires() {
        let dir = tempfile::tempdir().unwrap();
        let first = lock_blocking(dir.path(), || unreachable!("the lock is free")).unwrap();
        let path = dir.path().to_owned();
        let (sender, receiver) = std::sync::mpsc::channel();
        let second = std::thread::spawn(move || lock_blocking(&path, || sender.send(()).unwrap()).map(drop));
        receiver.recv().unwrap();
        drop(first);
        second.join().unwrap().unwrap();
    }
}
