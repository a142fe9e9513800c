//! Files on a host. The fixed ones match scripts/install.sh.

pub const BINARY: &str = "/usr/local/bin/raftsman";
/// The Debian package's binary. It belongs to dpkg, and is never written.
pub const PACKAGED_BINARY: &str = "/usr/bin/raftsman";
/// On the same file system as [`BINARY`], so that it is installed by a rename.
pub const STAGED_BINARY: &str = "/usr/local/bin/.raftsman.staged";
/// Takes precedence over the Debian package's unit.
pub const UNIT: &str = "/etc/systemd/system/raftsman.service";
pub const ROUTES_UNIT: &str = "/etc/systemd/system/raftsman-routes.service";
pub const PROXY_DROP_IN: &str = "/etc/systemd/system/raftsman.service.d/deployed-proxy.conf";
pub const PROXY_ENVIRONMENT: &str = "/etc/systemd/system/raftsman.service.d/deployed-proxy.env";
/// Copies of the files that the last restart replaced.
pub const ROLLBACK: &str = "/run/raftsman-deploy.rollback";
pub const LOCK: &str = "/run/raftsman-deploy.lock";
/// Checksums of binaries, by inode, size and modification time.
pub const CHECKSUMS: &str = "/run/raftsman-deploy.checksums";
/// Exists from before a file is changed until the service has been restarted with it.
pub const RESTART_PENDING: &str = "/run/raftsman-deploy.restart";

/// In the configuration directory.
pub const CONFIG: &str = "config.yaml";
/// In the configuration directory: the settings that the cluster file had at the last deployment.
pub const DEPLOYED_SETTINGS: &str = ".deployed.json";
/// In the configuration directory: the unit as it was last deployed.
pub const DEPLOYED_UNIT: &str = ".deployed.service";
