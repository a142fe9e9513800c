//! Maps the standard log directories in `hostPath` volumes to the node's `logDir`, so that log collectors need no changes.

use std::path::{Path, PathBuf};

const DEFAULT_LOG_DIR: &str = "/var/log";

/// The actual location of a path below `/var/log/pods` or `/var/log/containers`, and of `/var/log` itself if `logDir` ends in
/// `var/log`, as those of a local cluster do. Other paths hold the machine's logs or a volume's data, which have not moved.
pub(crate) fn remap_log_path(path: &Path, log_dir: &Path) -> Option<PathBuf> {
    let relative = path.strip_prefix(DEFAULT_LOG_DIR).ok().filter(|_| !path.starts_with(log_dir))?;
    let is_replaced = relative.as_os_str().is_empty() && log_dir.ends_with("var/log");
    let is_moved = relative.starts_with("pods") || relative.starts_with("containers") || is_replaced;
    is_moved.then(|| log_dir.join(relative))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_moved_directories_are_remapped() {
        for (path, log_dir, expected) in [
            ("/var/log/pods", "/var/log", None),
            ("/var/log/pods/a", "/data/logs", Some("/data/logs/pods/a")),
            ("/var/log", "/data/logs", None),
            ("/var/log/podsx", "/data/logs", None),
            ("/var/log", "/c/n1/var/log", Some("/c/n1/var/log")),
            ("/var/log/journal", "/c/n1/var/log", None),
            ("/var/logs", "/c/n1/var/log", None),
        ] {
            assert_eq!(remap_log_path(Path::new(path), Path::new(log_dir)), expected.map(PathBuf::from), "{path}");
        }
    }
}
