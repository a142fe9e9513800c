//! Location of the fencing lease files of this machine's nodes (see `raftsman_api::fencing`).

use std::path::{Path, PathBuf};

/// On a tmpfs that all mount namespaces of the machine see, and that is cleared at reboot.
const LEASE_DIR: &str = "/run/raftsman-promises";

/// The lease file of the node with this state directory. It is named after the directory, so that both can be removed
/// together.
pub fn lease_page_path(state_dir: &Path) -> PathBuf {
    Path::new(LEASE_DIR).join(state_dir.to_string_lossy().trim_matches('/').replace('/', "~"))
}

/// Beside a node's lease file: the directory with the leases of its pods that use replicated volumes.
pub fn volume_lease_dir(lease_page: &Path) -> PathBuf {
    let mut path = lease_page.as_os_str().to_owned();
    path.push(".volumes");

    path.into()
}
