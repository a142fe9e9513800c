//! Mounts a container's root file system with overlayfs: the image layers, and a writable upper directory.

use nix::mount::{MsFlags, mount};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The kernel's limit (`OVL_MAX_STACK`).
pub(crate) const MAX_LAYERS: usize = 500;

/// Mounts `directory/rootfs`. Mount options must fit into one page, so each layer is opened and named by its descriptor
/// number.
pub(crate) fn mount_root(directory: &Path, layers: &[PathBuf]) -> io::Result<PathBuf> {
    let target = directory.join("rootfs");
    for name in ["rootfs", "upper", "work"] {
        fs::create_dir_all(directory.join(name))?;
    }
    check(directory, layers.len())?;

    let open = |layer: &PathBuf| {
        let opened = OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(layer);
        opened.map_err(|error| io::Error::new(error.kind(), format!("image layer {}: {error}", layer.display())))
    };
    let opened = layers.iter().map(open).collect::<io::Result<Vec<File>>>()?;

    let names: Vec<String> = opened.iter().map(|layer| layer.as_raw_fd().to_string()).collect();
    let dir = directory.display();
    let options = format!("lowerdir={},upperdir={dir}/upper,workdir={dir}/work", names.join(":"));

    let before = std::env::current_dir()?;
    std::env::set_current_dir("/proc/self/fd")?;
    let mounted = mount(Some("overlay"), &target, Some("overlay"), MsFlags::empty(), Some(options.as_str()));
    std::env::set_current_dir(before)?;
    mounted.map_err(|error| {
        let error = io::Error::from(error);
        io::Error::new(error.kind(), format!("mount the root file system with overlayfs: {error}"))
    })?;

    Ok(target)
}

fn check(directory: &Path, layers: usize) -> io::Result<()> {
    let dir = directory.display().to_string();
    if layers == 0 {
        return Err(io::Error::other("the image has no layers"));
    }
    if layers > MAX_LAYERS {
        return Err(io::Error::other(format!(
            "the image has {layers} layers; overlayfs supports at most {MAX_LAYERS}"
        )));
    }

    if dir.contains([',', ':', '\\']) {
        return Err(io::Error::other(format!("overlayfs cannot use the directory {dir}: its name has , : or \\")));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_sys as sys;

    #[test]
    fn mounts_maximum_number_of_layers() {
        let dir = tempfile::tempdir().unwrap();
        let layers: Vec<PathBuf> = (0..MAX_LAYERS).map(|n| dir.path().join(format!("layers/{n:032x}"))).collect();
        for (n, layer) in layers.iter().enumerate() {
            fs::create_dir_all(layer).unwrap();
            fs::write(layer.join("top"), n.to_string()).unwrap();
            fs::write(layer.join(n.to_string()), "").unwrap();
        }
        let root = mount_root(&dir.path().join("c"), &layers).unwrap();
        let contents = (fs::read_to_string(root.join("top")).unwrap(), fs::read_dir(&root).unwrap().count());
        sys::detach(&root).unwrap();
        assert_eq!(contents, ("0".to_owned(), MAX_LAYERS + 1));
    }

    #[test]
    fn mount_errors_name_cause() {
        let error_for = |path: &str, layers| check(Path::new(path), layers).unwrap_err().to_string();
        assert!(error_for("/p", 501).contains("501 layers; overlayfs supports at most 500"));
        assert!(error_for("/p", 0).contains("no layers"));
        assert!(error_for("/a:b", 1).contains("/a:b"));
        let missing = mount_root(tempfile::tempdir().unwrap().path(), &["/no/such/layer".into()]).unwrap_err();
        assert!(missing.to_string().contains("/no/such/layer"), "{missing}");
    }
}
