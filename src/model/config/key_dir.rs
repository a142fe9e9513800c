//! Where a host keeps the keys that encrypt parts of its `dataDir`.

use crate::HostConfig;
use std::path::{Path, PathBuf};

/// The key of a node's copies of Secrets and tokens.
pub const NODE_SECRETS_KEY_FILE: &str = "secrets.key";

/// `DATA_DIR.keys`, for the keys of a host whose `pki.dir` is inside `dataDir`, as after a join and in a local cluster.
///
/// It follows from `dataDir` alone. A setting would have to be written into existing configurations, which release 0.2.0
/// would then reject.
pub fn key_dir_beside(data_dir: &Path) -> PathBuf {
    // Without a trailing slash.
    let mut path = data_dir.components().collect::<PathBuf>().into_os_string();
    path.push(".keys");

    path.into()
}

impl HostConfig {
    /// Whether a copy of `dataDir` includes `pki.dir`.
    pub fn has_pki_in_data_dir(&self) -> bool {
        self.pki.dir.starts_with(&self.data_dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_dir_is_outside_the_data_dir() {
        for data_dir in ["/var/lib/raftsman", "/var/lib/raftsman/", "/var/lib/raftsman/."] {
            assert_eq!(key_dir_beside(Path::new(data_dir)), Path::new("/var/lib/raftsman.keys"));
        }
    }
}
