//! The kubelet root directory. CSI drivers and their sidecars reach it through a hostPath with the default path, which
//! is remapped because hosts that share a machine each have their own.

use std::path::{Path, PathBuf};

pub const DEFAULT_KUBELET_DIR: &str = "/var/lib/kubelet";

/// The actual location of the kubelet root directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeletDir(PathBuf);

impl KubeletDir {
    /// Uses `custom`, or the default location.
    pub fn new(custom: Option<PathBuf>) -> Self {
        Self(custom.unwrap_or_else(|| PathBuf::from(DEFAULT_KUBELET_DIR)))
    }

    pub fn root(&self) -> &Path {
        &self.0
    }

    /// Maps a path under the default kubelet directory to its actual location.
    pub fn remap(&self, path: &Path) -> PathBuf {
        match path.strip_prefix(DEFAULT_KUBELET_DIR) {
            Ok(relative) if relative.as_os_str().is_empty() => self.0.clone(),
            Ok(relative) => self.0.join(relative),
            Err(_) => path.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaps_paths_under_default_directory() {
        let default = KubeletDir::new(None);
        let custom = KubeletDir::new(Some("/data/n1/kubelet".into()));

        for (path, expected) in [
            ("/var/lib/kubelet", "/data/n1/kubelet"),
            ("/var/lib/kubelet/", "/data/n1/kubelet"),
            ("/var/lib/kubelet/plugins/x/csi.sock", "/data/n1/kubelet/plugins/x/csi.sock"),
            ("/var/lib/kubelets", "/var/lib/kubelets"),
            ("/var/lib", "/var/lib"),
        ] {
            assert_eq!(custom.remap(Path::new(path)), Path::new(expected), "{path}");
            assert_eq!(default.remap(Path::new(path)), Path::new(path), "{path}");
        }
    }
}
