//! A GlusterFS volume with three replicas and default settings, on loopback, behind its FUSE client.

use super::{Mount, WAIT_TIMEOUT, output, wait_until};
use crate::cluster::Process;
use anyhow::{anyhow, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// GlusterFS refuses bricks on 127.0.0.1.
const ADDRESS: &str = "127.0.0.2";
const VOLUME: &str = "bench";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The servers have fixed paths for their sockets, logs and state, and their bricks detach from their parent. Namespaces
/// keep the former off the machine, and end the latter with the first process.
const START_SCRIPT: &str = r#"
for dir in /run /var/log /var/lib; do mount -t tmpfs tmpfs $dir; done
mkdir -p /var/log/glusterfs /var/lib/glusterd /run/gluster
"$0/glusterd" --no-daemon --volfile "$0/glusterd.vol" --log-file "$0/glusterd.log" &
wait
"#;

/// The fields are dropped in this order.
pub(super) struct Gluster {
    mount: Mount,
    _client: Process,
    servers: Servers,
}

struct Servers {
    process: Process,
    programs: PathBuf,
    dir: PathBuf,
}

impl Gluster {
    pub async fn start(programs: &Path, dir: &Path) -> anyhow::Result<Self> {
        let servers = Servers::start(programs, dir).await?;
        let [a, b, c] = ["a", "b", "c"].map(|name| servers.brick(name));
        servers.volume(&["create", VOLUME, "replica", "3", &a, &b, &c, "force"])?;
        servers.volume(&["start", VOLUME])?;

        let mount = Mount(dir.join("mount"));
        fs::create_dir(&mount.0)?;
        let target = mount.0.display().to_string();
        let arguments = ["--no-daemon", "--log-file=-", "-s", ADDRESS, "--volfile-id", VOLUME, &target];
        let client =
            Process::spawn(&programs.join("glusterfs"), &arguments.map(str::to_owned), &dir.join("client.log"))?;

        wait_until(START_TIMEOUT, async || {
            ensure!(raftsman_sys::is_mount_point(&mount.0), "GlusterFS is not mounted");
            Ok(())
        })
        .await?;

        Ok(Self { mount, _client: client, servers })
    }

    pub fn path(&self) -> &Path {
        &self.mount.0
    }

    /// The time from the first file on a new brick until nothing is left to heal.
    pub async fn rebuild(&self) -> anyhow::Result<Duration> {
        let servers = &self.servers;
        servers.volume(&["replace-brick", VOLUME, &servers.brick("c"), &servers.brick("d"), "commit", "force"])?;

        // Without being asked, it heals only every ten minutes.
        let heal = || servers.volume(&["heal", VOLUME]);
        let first_file = servers.dir.join("d").join(super::workloads::DATA_FILE);
        wait_until(WAIT_TIMEOUT, async || {
            if first_file.exists() { Ok(()) } else { heal().and(Err(anyhow!("no file is healed"))) }
        })
        .await?;

        let start = Instant::now();
        wait_until(WAIT_TIMEOUT, async || {
            heal()?;

            let counts = servers.volume(&["heal", VOLUME, "statistics", "heal-count"])?;
            let idle_bricks = counts.lines().filter(|line| line.trim() == "Number of entries: 0").count();
            ensure!(idle_bricks == 3, "GlusterFS is healing: {counts}");
            Ok(())
        })
        .await?;

        Ok(start.elapsed())
    }
}

impl Servers {
    async fn start(programs: &Path, dir: &Path) -> anyhow::Result<Self> {
        fs::create_dir(dir)?;
        // The name selects the role. Debian has that link only in the package that starts the service.
        std::os::unix::fs::symlink(programs.canonicalize()?.join("glusterfsd"), dir.join("glusterd"))?;

        let settings = format!(
            "volume management\ntype mgmt/glusterd\noption working-directory /var/lib/glusterd\n\
             option transport-type socket\noption transport.socket.bind-address {ADDRESS}\nend-volume\n"
        );
        fs::write(dir.join("glusterd.vol"), settings)?;

        let path = dir.display().to_string();
        let arguments = ["--mount-proc", "--pid", "--kill-child", "sh", "-ec", START_SCRIPT, &path].map(str::to_owned);
        let process = Process::spawn(Path::new("unshare"), &arguments, &dir.join("servers.log"))?;

        let mut servers = Self { process, programs: programs.to_owned(), dir: dir.to_owned() };
        wait_until(START_TIMEOUT, async || {
            servers.process.check_running()?;
            // Until the namespace is ready, a command would reach a server of the machine.
            ensure!(dir.join("glusterd.log").exists(), "glusterd has not started");
            servers.volume(&["list"])
        })
        .await?;

        Ok(servers)
    }

    fn brick(&self, name: &str) -> String {
        format!("{ADDRESS}:{}", self.dir.join(name).display())
    }

    /// Runs `gluster volume`.
    fn volume(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let namespaces = format!("/proc/{}/ns", self.process.pid());
        let mut command = Command::new("nsenter");
        command.args([format!("--mount={namespaces}/mnt"), format!("--pid={namespaces}/pid_for_children")]);
        command.arg(self.programs.join("gluster"));

        output(command.args(["--mode=script", "volume"]).args(arguments))
    }
}
