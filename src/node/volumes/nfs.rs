//! `nfs`: a directory of a file server, mounted by the kernel's own client without helper programs.

use super::waiting::wait;
use super::{Content, Context, Volume, VolumeError};
use nix::libc;
use raftsman_runtime::{RemoteMount, mount_remote};
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// As mount.nfs has it.
const PATIENCE: Duration = Duration::from_secs(120);
/// Versions in the order in which servers are asked for them, where the options name none.
const VERSIONS: [&str; 4] = ["vers=4.2", "vers=4.1", "vers=4.0", "vers=3,nolock"];
/// Options that tell mount(8) what to do, not the kernel.
const FOR_PROGRAMS: [&str; 16] = [
    "rw", "suid", "dev", "exec", "async", "atime", "diratime", "defaults", "auto", "noauto", "nofail", "_netdev",
    "user", "nouser", "bg", "fg",
];

/// A directory of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Nfs {
    /// Its name or address.
    pub server: String,
    /// The directory.
    pub path: String,
    /// The pod only reads it.
    pub read_only: bool,
    /// `mountOptions`.
    pub options: Vec<String>,
}

impl Nfs {
    /// One entry of `mountOptions` may hold several.
    fn options(&self) -> impl Iterator<Item = &str> {
        self.options.iter().flat_map(|entry| entry.split(',')).map(str::trim)
    }

    /// The version that the options name; the last one counts.
    fn version(&self) -> Option<&str> {
        self.options().filter_map(|option| option.strip_prefix("vers=").or(option.strip_prefix("nfsvers="))).last()
    }

    /// Version 3 leaves locks to programs of the node, unless told to do without.
    fn needs_lock_manager(&self) -> bool {
        self.version() == Some("3") && !self.options().any(|option| option == "nolock")
    }

    /// What to ask the kernel for, one after the other until the server agrees. Pure.
    fn attempts(&self, address: IpAddr, target: &Path) -> Vec<RemoteMount> {
        let (flags, rest): (Vec<&str>, Vec<&str>) =
            self.options().partition(|option| RemoteMount::FLAGS.contains(option));
        let passed =
            |option: &&str| !option.is_empty() && !FOR_PROGRAMS.contains(option) && !option.starts_with("retry=");
        let rest: Vec<&str> = rest.into_iter().filter(passed).collect();
        let mut flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        if self.read_only && !flags.iter().any(|flag| flag == "ro") {
            flags.push("ro".to_owned());
        }
        let server = if self.server.contains(':') { format!("[{}]", self.server) } else { self.server.clone() };
        let mount = |version: &str| {
            let address = format!("addr={address}");
            let data: Vec<&str> =
                [version].into_iter().filter(|version| !version.is_empty()).chain(rest.clone()).collect();
            RemoteMount {
                kind: "nfs".to_owned(),
                source: format!("{server}:{}", self.path),
                target: target.to_owned(),
                flags: flags.clone(),
                data: [data.join(","), address]
                    .into_iter()
                    .filter(|part| !part.is_empty())
                    .collect::<Vec<_>>()
                    .join(","),
            }
        };
        if self.version().is_some() { vec![mount("")] } else { VERSIONS.into_iter().map(mount).collect() }
    }

    fn failed(&self, error: &io::Error) -> VolumeError {
        let why = match error.raw_os_error() {
            Some(libc::ENODEV) => {
                "the kernel of this node has no NFS client: load its module (modprobe nfs) or use one that has it"
                    .into()
            }
            Some(libc::EACCES | libc::EPERM) => {
                "access denied by the server: does it export this directory to this node?".into()
            }
            Some(libc::ECONNREFUSED) if self.needs_lock_manager() => {
                "connection refused, by the server or by this node: locks of version 3 need rpcbind and rpc.statd \
                 on the node; start them, or add nolock to mountOptions"
                    .into()
            }
            Some(libc::EPROTONOSUPPORT) => match self.version() {
                Some(version) => format!(
                    "the server or the kernel of this node lacks version {version}: \
                     name another in mountOptions, or none to take the newest that both speak"
                ),
                None => "the server and the kernel of this node have no version in common".into(),
            },
            _ => error.to_string(),
        };
        VolumeError(format!("mount of {}:{}: {why}", self.server, self.path))
    }

    async fn mount(&self, address: IpAddr, target: &Path) -> Result<(), VolumeError> {
        let mut last = None;
        for attempt in self.attempts(address, target) {
            match mount_remote(&attempt, PATIENCE).await {
                Ok(()) => return Ok(()),
                // The server does not speak this version, or has the directory in another one only.
                Err(error)
                    if matches!(error.raw_os_error(), Some(libc::EPROTONOSUPPORT | libc::EINVAL | libc::ENOENT)) =>
                {
                    last = Some(error);
                }
                Err(error) => return Err(self.failed(&error)),
            }
        }
        last.map_or(Ok(()), |error| Err(self.failed(&error)))
    }
}

impl Nfs {
    /// Mounts it at `dir`, unless it is there. Blocks.
    pub fn mount_at(&self, dir: &Path) -> Result<(), VolumeError> {
        if raftsman_runtime::is_mounted(dir) {
            return Ok(());
        }
        std::fs::create_dir_all(dir).map_err(|error| VolumeError::io(dir, error))?;
        let found = (self.server.as_str(), 0_u16).to_socket_addrs().map(|mut all| all.next());
        let address = match found {
            Ok(Some(address)) => address.ip(),
            Ok(None) => return Err(VolumeError(format!("server {:?} has no address", self.server))),
            Err(error) => return Err(VolumeError(format!("server {:?}: {error}", self.server))),
        };
        wait(self.mount(address, dir))
    }
}

impl Volume for Nfs {
    fn set_up(&self, context: &Context, _content: &Content) -> Result<PathBuf, VolumeError> {
        // Apart from the pod's other volumes: what looks at those must not wait for a server.
        let dir = context.remote();
        self.mount_at(&dir)?;
        Ok(dir)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    fn attempts(server: &str, read_only: bool, options: &[&str]) -> Vec<(String, Vec<String>, String)> {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let nfs = Nfs { server: server.to_owned(), path: "/data".to_owned(), read_only, options };
        let all = nfs.attempts("10.0.0.9".parse().unwrap(), Path::new("/t"));
        all.into_iter().map(|mount| (mount.source, mount.flags, mount.data)).collect()
    }

    #[test]
    fn servers_are_asked_for_the_newest_version_first() {
        let data: Vec<String> = attempts("files", false, &[]).into_iter().map(|(_, _, data)| data).collect();
        assert_eq!(
            data,
            [
                "vers=4.2,addr=10.0.0.9",
                "vers=4.1,addr=10.0.0.9",
                "vers=4.0,addr=10.0.0.9",
                "vers=3,nolock,addr=10.0.0.9"
            ]
        );
    }

    #[test]
    fn options_go_where_they_belong() {
        let one = attempts("fd00::1", true, &["nfsvers=4.1,hard", "noatime", "rw", "_netdev", "retry=5", ""]);
        let flags = vec!["noatime".to_owned(), "ro".to_owned()];
        assert_eq!(one, [("[fd00::1]:/data".to_owned(), flags, "nfsvers=4.1,hard,addr=10.0.0.9".to_owned())]);
    }

    #[test]
    fn a_kernel_without_a_client_says_what_to_do() {
        let nfs = Nfs { server: "files".to_owned(), path: "/data".to_owned(), ..Nfs::default() };
        let told = nfs.failed(&io::Error::from_raw_os_error(libc::ENODEV)).0;
        assert!(told.starts_with("mount of files:/data: ") && told.contains("modprobe nfs"), "{told}");
    }

    fn told(options: &str, number: i32) -> String {
        let nfs = Nfs { options: vec![options.to_owned()], ..Nfs::default() };
        nfs.failed(&io::Error::from_raw_os_error(number)).0
    }

    #[test]
    fn a_refusal_names_the_node_s_lock_manager_only_where_one_is_asked() {
        assert!(told("hard, nfsvers=3", libc::ECONNREFUSED).contains("add nolock to mountOptions"));
        for options in ["vers=3,nolock", "vers=3,vers=4.1", "hard"] {
            let told = told(options, libc::ECONNREFUSED);
            assert!(told.contains("Connection refused") && !told.contains("nolock"), "{options}: {told}");
        }
    }

    #[test]
    fn a_version_that_is_not_spoken_is_named() {
        assert!(told("nfsvers=4.1", libc::EPROTONOSUPPORT).contains("lacks version 4.1"));
        assert!(told("", libc::EPROTONOSUPPORT).contains("no version in common"));
    }
}
