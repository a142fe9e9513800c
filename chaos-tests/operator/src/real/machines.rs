//! A local cluster whose hosts each have a data disk that can be detached.
//!
//! A disk is a directory that is bound to the host's data directory while the host is on. Unlike with the harness's
//! `Disks`, the host's configuration and keys stay behind, as they do on a machine with a separate system disk.

use super::files;
use crate::hosts::{Host, MASTERS};
use crate::sequence::name;
use anyhow::{Context, Result, ensure};
use raftsman_chaos_tests::cluster::{Cluster, CommandOutput};
use raftsman_chaos_tests::environment::busybox_archive;
use raftsman_chaos_tests::interrupt;
use raftsman_chaos_tests::lab::Lab;
use raftsman_config::{lease_page_path, volume_lease_dir};
use raftsman_sys::unmount_below;
use regex::{NoExpand, Regex};
use std::collections::BTreeSet;
use std::env;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const SETUP_TIMEOUT: Duration = Duration::from_secs(300);
/// Outlasts an election, and the creation of a new namespace's service account.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: &str = "--request-timeout=5s";
const SMALL_DISK: &str = "128m";
/// Exit codes of a command that ran into the harness's timeout, or was killed.
const KILLED: [i32; 3] = [124, 137, -1];

/// Removes the cluster and its disks when dropped.
pub struct Machines {
    pub lab: Arc<Lab>,
    /// Holds the disks, the snapshots and the backup.
    pub work: PathBuf,
    image: PathBuf,
    /// The hosts whose process should run.
    powered: BTreeSet<String>,
}

impl Machines {
    /// Creates no cluster yet. Only with `moves_clocks` is libfaketime required.
    pub fn new(name: &str, moves_clocks: bool) -> Result<Self> {
        let raftsman = env::var_os("RAFTSMAN").context("set RAFTSMAN to the binary under test")?.into();
        let kubectl = env::var_os("KUBECTL").unwrap_or_else(|| "kubectl".into()).into();
        let image = busybox_archive()?;

        let work = tempfile::Builder::new()
            .prefix("raftsman-operator-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in("/var/tmp")?;
        let cluster = Cluster { name: name.to_owned(), raftsman, kubectl };
        let lab = Arc::new(Lab::new(cluster, moves_clocks, work.path().join("logs"))?);

        // A `TempDir` would also empty whatever is still mounted below it.
        Ok(Self { lab, work: work.keep(), image, powered: BTreeSet::new() })
    }

    pub fn up(&self, size: &str) -> Result<()> {
        let images = format!("--image-dir {} --image {}", self.work.display(), self.image.display());

        self.lab.raftsman(&format!("up --name {} {size} --no-sample {images}", self.cluster().name)).map(drop)
    }

    pub fn cluster(&self) -> &Cluster {
        &self.lab.cluster
    }

    /// Like [`Cluster::wait`], but an error ends the wait: it means that the test cannot go on.
    pub fn wait(
        &self,
        description: &str,
        timeout: Duration,
        mut condition: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        let mut outcome: Result<bool> = Ok(false);
        self.cluster().wait(description, timeout, || {
            outcome = interrupt::check().and_then(|()| condition());
            Ok(!matches!(outcome, Ok(false)))
        })?;

        outcome.map(drop)
    }

    /// Runs `raftsman host`, which may fail but not hang.
    pub fn try_host(&self, verb: &str, host: &str) -> Result<()> {
        self.raftsman(&format!("host {verb} --name {} {host}", self.cluster().name)).map(drop)
    }

    /// Runs a raftsman command that calls the API, and may fail but not hang.
    pub fn client(&self, line: &str) -> Result<CommandOutput> {
        self.raftsman(&format!("{line} --kubeconfig {}", self.cluster().dir().join("admin.kubeconfig").display()))
    }

    fn raftsman(&self, line: &str) -> Result<CommandOutput> {
        exited(self.cluster().raftsman(line)?).with_context(|| format!("raftsman {line}"))
    }

    /// Runs kubectl, which may fail but not hang.
    pub fn kubectl(&self, line: &str) -> Result<CommandOutput> {
        self.kubectl_with(line, "")
    }

    pub fn kubectl_with(&self, line: &str, input: &str) -> Result<CommandOutput> {
        let arguments: Vec<&str> = [REQUEST_TIMEOUT].into_iter().chain(line.split_whitespace()).collect();

        self.cluster().kubectl_with(&arguments, input).and_then(exited).with_context(|| format!("kubectl {line}"))
    }

    /// Returns the output of the first attempt that succeeds.
    pub fn retry_kubectl(&self, line: &str, input: &str) -> Result<String> {
        let description = format!("kubectl {line}");
        let mut last: Result<String> = Ok(String::new());

        let waited = self.wait(&description, RETRY_TIMEOUT, || {
            last = self.kubectl_with(line, input)?.ok();
            Ok(last.is_ok())
        });

        let output = last.context(description)?;
        waited.map(|()| output)
    }

    pub fn masters(&self) -> Vec<Host> {
        MASTERS.iter().copied().filter(|master| self.config(&name(master)).exists()).collect()
    }

    pub fn config(&self, host: &str) -> PathBuf {
        self.cluster().dir().join(host).join("config.yaml")
    }

    pub fn keys(&self, host: &str) -> PathBuf {
        self.cluster().dir().join(host).join("pki")
    }

    /// A copy of the keys that the host had when it was new.
    pub fn issued_keys(&self, host: &str) -> PathBuf {
        self.work.join(format!("{host}.issued"))
    }

    pub fn disk(&self, host: &str) -> PathBuf {
        self.work.join(format!("{host}.disk"))
    }

    /// Outside the host's directory, so that `raftsman down` does not depend on this mount.
    pub fn data_dir(&self, host: &str) -> PathBuf {
        self.work.join(format!("{host}.data"))
    }

    /// Replaces every match in the host's configuration. `^` and `$` match at each line.
    pub fn edit(&self, host: &str, pattern: &str, replacement: &str) -> Result<()> {
        let pattern = Regex::new(&format!("(?m){pattern}"))?;
        let config = self.config(host);
        let text = files::read(&config)?;

        files::write(&config, &pattern.replace_all(&text, NoExpand(replacement)))
    }

    pub fn mount(&self, host: &str) -> Result<()> {
        bind(&self.disk(host), &self.data_dir(host))
    }

    pub fn unmount(&self, host: &str) -> Result<()> {
        Ok(unmount_below(&[&self.data_dir(host)])?)
    }

    pub fn power_on(&mut self, host: &str) -> Result<()> {
        self.mount(host)?;
        self.start(host)
    }

    pub fn power_off(&mut self, host: &str) -> Result<()> {
        self.lab.host("kill", host)?;
        self.unmount(host)?;
        self.powered.remove(host);

        // All hosts share the machine's boot ID, which a real boot would change.
        let state_file = self.disk(host).join("node/fencing.json");
        if state_file.exists() {
            let boot_id = files::read(Path::new("/proc/sys/kernel/random/boot_id"))?;
            files::write(&state_file, &files::read(&state_file)?.replace(boot_id.trim(), "earlier-boot"))?;
        }
        Ok(())
    }

    /// A host may refuse to start; the invariants judge that.
    pub fn start(&mut self, host: &str) -> Result<()> {
        self.powered.insert(host.to_owned());
        self.try_host("start", host)
    }

    pub fn stop(&mut self, host: &str) -> Result<()> {
        self.powered.remove(host);
        self.lab.stop(host)
    }

    pub fn is_running(&self, host: &str) -> bool {
        self.lab.pid(host).is_some()
    }

    /// Does what the service manager would.
    pub fn restart_exited(&self) -> Result<()> {
        self.powered.iter().filter(|host| !self.is_running(host)).try_for_each(|host| self.try_host("start", host))
    }

    /// `host` is the next free name of a master.
    pub fn add_master(&mut self, host: &str) -> Result<()> {
        self.resize("add")?;
        self.add_disk(host)?;
        self.power_on(host)
    }

    pub fn remove_master(&mut self, host: &str) -> Result<()> {
        self.powered.remove(host);
        self.resize(&format!("remove {host}"))
    }

    /// Adds or removes a host. The others keep their configuration, as real hosts do.
    fn resize(&self, command: &str) -> Result<()> {
        let configs = files::in_each_subdirectory(&self.cluster().dir(), "config.yaml")?;
        let texts: Vec<String> = configs.iter().map(|config| files::read(config)).collect::<Result<_>>()?;

        self.lab.raftsman(&format!("host {command} --name {}", self.cluster().name))?;

        for (config, text) in configs.iter().zip(&texts) {
            if config.exists() {
                files::write(config, text)?;
            }
        }
        Ok(())
    }

    /// Powers a new host off, moves its store to a disk, and keeps a copy of the keys that were issued for it.
    pub fn add_disk(&mut self, host: &str) -> Result<()> {
        self.power_off(host)?;

        let home = self.cluster().dir().join(host);
        let disk = self.disk(host);
        let data_dir = self.data_dir(host);

        files::create_private_dir(&disk)?;
        files::create_private_dir(&data_dir)?;
        for entry in [home.join("store"), home.join("owner.json")] {
            if entry.exists() {
                files::run_on("mv", &[&entry, &disk])?;
            }
        }
        self.edit(host, "^dataDir: .*", &format!("dataDir: {}", data_dir.display()))?;

        let issued = self.issued_keys(host);
        files::copy_keys(&self.keys(host), &issued)?;
        for file in ["masters.json", "disk.key", "backup.key", "data-dir.json"] {
            files::remove(&issued.join(file))?;
        }
        Ok(())
    }

    /// Gives a node that is off a small file system, which can be filled.
    pub fn limit_disk(&self, host: &str) -> Result<()> {
        let disk = self.disk(host);
        let data_dir = self.data_dir(host);

        files::run_on(&format!("mount -t tmpfs -o size={SMALL_DISK},mode=700 small-disk"), &[&data_dir])?;
        files::run_on("cp -a", &[&disk.join("."), &data_dir])?;
        bind(&data_dir, &disk)?;
        self.unmount(host)
    }

    /// Sets the offset that the host's clock has from its next start. Without one, it does not load libfaketime.
    pub fn set_clock(&self, host: &str, seconds: i64) -> Result<()> {
        let clocks = self.lab.clocks.as_ref().context("the cluster has no fake clocks")?;
        clocks.set(host, seconds)?;

        let variables = if seconds == 0 { String::new() } else { clocks.environment(host) };
        files::write(&self.cluster().dir().join(format!("{host}.env")), &variables)
    }

    /// A binary that ignores its offset would pass every action on clocks. A host that is just starting cannot be judged.
    pub fn check_clocks(&self) -> Result<()> {
        let mut skewed = self.powered.iter().filter(|host| self.lab.has_fake_clock(host));

        skewed.try_for_each(|host| self.lab.ensure_fake_clock_is_loaded(host))
    }

    fn remove_cluster(&self) -> Result<()> {
        for entry in files::entries(&self.cluster().dir())? {
            if entry.extension().is_some_and(|extension| extension == "env") {
                files::remove_file(&entry)?;
            }
        }
        self.lab.down()
    }

    fn remove_disks(&self) -> Result<()> {
        // Before the directories that name them are gone.
        let lease_pages = self.remove_lease_pages();

        unmount_below(&[&self.work])?;
        files::remove(&self.work).and(lease_pages)
    }

    /// `raftsman down` knows only those of data directories in their usual place.
    fn remove_lease_pages(&self) -> Result<()> {
        for directory in files::entries(&self.work)? {
            if directory.extension().is_some_and(|extension| extension == "data") {
                let page = lease_page_path(&directory.join("node"));
                files::remove(&volume_lease_dir(&page))?;
                files::remove(&page)?;
            }
        }
        Ok(())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if let Err(error) = self.remove_cluster() {
            eprintln!("  failed to remove the cluster: {error:#}");
        }
        if let Err(error) = self.remove_disks() {
            eprintln!("  failed to remove the disks: {error:#}");
        }
    }
}

fn bind(source: &Path, target: &Path) -> Result<()> {
    files::run_on("mount --bind --make-private", &[source, target])
}

fn exited(output: CommandOutput) -> Result<CommandOutput> {
    ensure!(!KILLED.contains(&output.code), "timed out or was killed: {}{}", output.stdout, output.stderr);
    Ok(output)
}
