//! `nfs` volumes, mounted by the kernel client without helper binaries.
//!
//! Mirrors Kubernetes' `pkg/volume/nfs/nfs.go`.

use crate::blocking::block_on;
use crate::{Content, Volume, VolumeContext, VolumeError};
use nix::libc;
use raftsman_runtime::{RemoteMount, mount_remote};
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The same as in mount.nfs.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
/// Tried in this order if the options specify no version.
///
/// As in mount.nfs, version 3 gets no `nolock` by itself: pods on two nodes would both be granted the same lock.
const VERSIONS: [&str; 4] = ["vers=4.2", "vers=4.1", "vers=4.0", "vers=3"];
const LOCK_MANAGER_REMEDY: &str = "locks of version 3 need rpcbind and rpc.statd on the node; start them, or add nolock \
                                   to mountOptions";
/// Errors after which the server's next address is tried.
const UNREACHABLE: [i32; 6] = [
    libc::ECONNREFUSED,
    libc::EHOSTUNREACH,
    libc::ENETUNREACH,
    libc::EADDRNOTAVAIL,
    libc::EAFNOSUPPORT,
    libc::ETIMEDOUT,
];
/// As `UNREACHABLE`, from a server that responded. It may export the directory to one address family only.
const REFUSED: [i32; 2] = [libc::EACCES, libc::EOPNOTSUPP];
/// Options for mount(8) rather than for the kernel.
pub(crate) const USERSPACE_OPTIONS: [&str; 16] = [
    "rw", "suid", "dev", "exec", "async", "atime", "diratime", "defaults", "auto", "noauto", "nofail", "_netdev",
    "user", "nouser", "bg", "fg",
];

/// An NFS export cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub enum NfsError {
    #[error("server {server:?}: {source}")]
    Resolve { server: String, source: io::Error },
    /// `reason` explains `source`, with a remedy if one is known.
    #[error("mount of {server}:{path}: {reason}")]
    Mount { server: String, path: String, reason: String, source: io::Error },
}

/// An NFS export.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Nfs {
    /// A hostname or IP address.
    pub server: String,
    pub path: String,
    pub read_only: bool,
    /// `mountOptions`.
    pub options: Vec<String>,
}

impl Nfs {
    /// One entry of `mountOptions` may hold several.
    fn options(&self) -> impl Iterator<Item = &str> {
        self.options.iter().flat_map(|entry| entry.split(',')).map(str::trim)
    }

    /// The version in the options; the last one wins.
    fn version(&self) -> Option<&str> {
        self.options().filter_map(|option| option.strip_prefix("vers=").or(option.strip_prefix("nfsvers="))).last()
    }

    /// Whether the address is of the family that the last `proto` option names, if there is one.
    fn allows_family_of(&self, address: IpAddr) -> bool {
        let protocol = self.options().filter_map(|option| option.strip_prefix("proto=")).last();

        protocol.is_none_or(|protocol| protocol.ends_with('6') == address.is_ipv6())
    }

    /// NFSv3 locking needs daemons on the node, unless `nolock` is set.
    fn has_locks(&self) -> bool {
        !self.options().any(|option| option == "nolock")
    }

    /// The mounts to try in order until the server accepts one.
    fn attempts(&self, address: IpAddr, target: &Path) -> Vec<RemoteMount> {
        let (flags, rest): (Vec<&str>, Vec<&str>) =
            self.options().partition(|option| RemoteMount::FLAGS.contains(option));
        let is_kernel_option =
            |option: &&str| !option.is_empty() && !USERSPACE_OPTIONS.contains(option) && !option.starts_with("retry=");
        let rest: Vec<&str> = rest.into_iter().filter(is_kernel_option).collect();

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

    fn mount_error(&self, source: io::Error) -> NfsError {
        let reason = match source.raw_os_error() {
            Some(libc::ENODEV) => {
                "the kernel of this node has no NFS client: load its module (modprobe nfs) or use one that has it"
                    .into()
            }
            Some(libc::EACCES | libc::EPERM) => {
                "access denied by the server: does it export this directory to this node?".into()
            }
            Some(libc::ECONNREFUSED) if self.version() == Some("3") && self.has_locks() => {
                format!("connection refused, by the server or by this node: {LOCK_MANAGER_REMEDY}")
            }
            Some(libc::EPROTONOSUPPORT) => match self.version() {
                Some(version) => format!(
                    "the server or the kernel of this node lacks version {version}: \
                     name another in mountOptions, or none to take the newest that both speak"
                ),
                None => "the server and the kernel of this node have no version in common".into(),
            },
            _ => source.to_string(),
        };

        NfsError::Mount { server: self.server.clone(), path: self.path.clone(), reason, source }
    }

    async fn mount(&self, address: IpAddr, target: &Path) -> io::Result<()> {
        let mut last = None;
        for attempt in self.attempts(address, target) {
            match mount_remote(&attempt, MOUNT_TIMEOUT).await {
                Ok(()) => return Ok(()),
                // The server does not support this version, or exports the directory only in another.
                Err(error)
                    if matches!(error.raw_os_error(), Some(libc::EPROTONOSUPPORT | libc::EINVAL | libc::ENOENT)) =>
                {
                    last = Some(error);
                }
                Err(error) => return Err(self.explain_fallback(&attempt, error)),
            }
        }

        last.map_or(Ok(()), Err)
    }

    /// A server that has rejected the newer versions is reachable, so a refusal of version 3 points to this node.
    fn explain_fallback(&self, attempt: &RemoteMount, error: io::Error) -> io::Error {
        let is_fallback = self.version().is_none() && attempt.data.starts_with("vers=3,");

        if is_fallback && self.has_locks() && error.raw_os_error() == Some(libc::ECONNREFUSED) {
            return io::Error::new(error.kind(), format!("the server offers only version 3: {LOCK_MANAGER_REMEDY}"));
        }
        error
    }
}

/// Tries the addresses in order until one accepts the mount. Otherwise returns the server's refusal, or the error of the first
/// address. Our own timeout ends the search, because that mount may still complete.
async fn mount_first_reachable(
    addresses: &[IpAddr],
    mut mount: impl AsyncFnMut(IpAddr) -> io::Result<()>,
) -> io::Result<()> {
    let mut refusal = None;
    let mut unreachable = None;

    for address in addresses {
        let Err(error) = mount(*address).await else { return Ok(()) };

        match error.raw_os_error() {
            Some(errno) if REFUSED.contains(&errno) => refusal.get_or_insert(error),
            Some(errno) if UNREACHABLE.contains(&errno) => unreachable.get_or_insert(error),
            _ => return Err(error),
        };
    }

    let no_address = || io::Error::other("the server has no address of the family that proto= in mountOptions names");
    Err(refusal.or(unreachable).unwrap_or_else(no_address))
}

impl Nfs {
    /// Mounts the export at `dir` unless it is already mounted. Blocks.
    pub fn mount_at(&self, dir: &Path) -> Result<(), VolumeError> {
        if raftsman_sys::is_mount_point(dir) {
            return Ok(());
        }
        std::fs::create_dir_all(dir).map_err(|error| VolumeError::io(dir, error))?;

        let addresses: Vec<IpAddr> = match (self.server.as_str(), 0_u16).to_socket_addrs() {
            Ok(resolved) => resolved.map(|address| address.ip()).filter(|ip| self.allows_family_of(*ip)).collect(),
            Err(error) => return Err(NfsError::Resolve { server: self.server.clone(), source: error }.into()),
        };

        let mounting = mount_first_reachable(&addresses, async |address| self.mount(address, dir).await);
        block_on(async { mounting.await.map_err(|error| self.mount_error(error).into()) })
    }
}

impl Volume for Nfs {
    fn set_up(&self, context: &VolumeContext, _content: &Content) -> Result<PathBuf, VolumeError> {
        // Kept apart from the pod's other volumes, so that scanning those never blocks on a server.
        let dir = context.remote_dir();
        self.mount_at(&dir)?;
        Ok(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(server: &str, read_only: bool, options: &[&str]) -> Vec<(String, Vec<String>, String)> {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let nfs = Nfs { server: server.to_owned(), path: "/data".to_owned(), read_only, options };
        let all = nfs.attempts("10.0.0.9".parse().unwrap(), Path::new("/t"));
        all.into_iter().map(|mount| (mount.source, mount.flags, mount.data)).collect()
    }

    #[test]
    fn tries_newest_version_first() {
        let data: Vec<String> = attempts("files", false, &[]).into_iter().map(|(_, _, data)| data).collect();
        assert_eq!(
            data,
            ["vers=4.2,addr=10.0.0.9", "vers=4.1,addr=10.0.0.9", "vers=4.0,addr=10.0.0.9", "vers=3,addr=10.0.0.9"]
        );
    }

    #[test]
    fn splits_options_into_flags_and_data() {
        let mounts = attempts("fd00::1", true, &["nfsvers=4.1,hard", "noatime", "rw", "_netdev", "retry=5", ""]);
        let flags = vec!["noatime".to_owned(), "ro".to_owned()];
        assert_eq!(mounts, [("[fd00::1]:/data".to_owned(), flags, "nfsvers=4.1,hard,addr=10.0.0.9".to_owned())]);
    }

    #[tokio::test]
    async fn tries_the_next_address_only_if_one_is_unreachable_or_refuses() {
        let addresses: [IpAddr; 2] = ["fd00::9".parse().unwrap(), "10.0.0.9".parse().unwrap()];
        let cases = [
            (io::Error::from_raw_os_error(libc::ENETUNREACH), true),
            (io::Error::from_raw_os_error(libc::EACCES), true),
            (io::Error::from_raw_os_error(libc::ENODEV), false),
            (io::Error::from(io::ErrorKind::TimedOut), false),
        ];

        for (error, is_mounted) in cases {
            let description = error.to_string();
            let mut first_error = Some(error);

            let result = mount_first_reachable(&addresses, async |_| first_error.take().map_or(Ok(()), Err)).await;
            assert_eq!(result.is_ok(), is_mounted, "{description}");
        }
    }

    #[tokio::test]
    async fn reports_the_first_address_if_all_are_unreachable() {
        let addresses: [IpAddr; 2] = ["10.0.0.9".parse().unwrap(), "fd00::9".parse().unwrap()];
        let mount = async |address: IpAddr| {
            let errno = if address.is_ipv4() { libc::ECONNREFUSED } else { libc::ENETUNREACH };
            Err(io::Error::from_raw_os_error(errno))
        };

        let error = mount_first_reachable(&addresses, mount).await.unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ECONNREFUSED));
    }

    #[tokio::test]
    async fn reports_a_refusal_before_an_unreachable_address() {
        let addresses: [IpAddr; 2] = ["fd00::9".parse().unwrap(), "10.0.0.9".parse().unwrap()];
        let mount = async |address: IpAddr| {
            let errno = if address.is_ipv4() { libc::EACCES } else { libc::ENETUNREACH };
            Err(io::Error::from_raw_os_error(errno))
        };

        let error = mount_first_reachable(&addresses, mount).await.unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EACCES));
    }

    #[test]
    fn protocol_option_selects_the_address_family() {
        let addresses: [IpAddr; 2] = ["10.0.0.9".parse().unwrap(), "fd00::9".parse().unwrap()];

        for (options, allowed) in
            [("hard", [true, true]), ("proto=tcp", [true, false]), ("proto=tcp,proto=tcp6", [false, true])]
        {
            let nfs = Nfs { options: vec![options.to_owned()], ..Nfs::default() };
            assert_eq!(addresses.map(|address| nfs.allows_family_of(address)), allowed, "{options}");
        }
    }

    #[test]
    fn missing_kernel_client_suggests_modprobe() {
        let nfs = Nfs { server: "files".to_owned(), path: "/data".to_owned(), ..Nfs::default() };
        let message = nfs.mount_error(io::Error::from_raw_os_error(libc::ENODEV)).to_string();
        assert!(message.starts_with("mount of files:/data: ") && message.contains("modprobe nfs"), "{message}");
    }

    fn error_message(options: &str, errno: i32) -> String {
        let nfs = Nfs { options: vec![options.to_owned()], ..Nfs::default() };
        nfs.mount_error(io::Error::from_raw_os_error(errno)).to_string()
    }

    #[test]
    fn connection_refused_mentions_lock_manager_only_for_v3_with_locks() {
        assert!(error_message("hard, nfsvers=3", libc::ECONNREFUSED).contains("add nolock to mountOptions"));
        for options in ["vers=3,nolock", "vers=3,vers=4.1", "hard"] {
            let message = error_message(options, libc::ECONNREFUSED);
            assert!(message.contains("Connection refused") && !message.contains("nolock"), "{options}: {message}");
        }
    }

    #[test]
    fn refused_fallback_to_v3_mentions_lock_manager() {
        let nfs = Nfs::default();
        let attempts = nfs.attempts("10.0.0.9".parse().unwrap(), Path::new("/t"));
        let refused = |attempt| nfs.explain_fallback(attempt, io::Error::from_raw_os_error(libc::ECONNREFUSED));

        let explained: Vec<bool> = attempts
            .iter()
            .map(|attempt| nfs.mount_error(refused(attempt)).to_string().contains("rpc.statd"))
            .collect();
        assert_eq!(explained, [false, false, false, true]);
    }

    #[test]
    fn reports_unsupported_version() {
        assert!(error_message("nfsvers=4.1", libc::EPROTONOSUPPORT).contains("lacks version 4.1"));
        assert!(error_message("", libc::EPROTONOSUPPORT).contains("no version in common"));
    }
}
