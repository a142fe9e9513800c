//! A container's root file system: the image's layers below, its own directory above.

use nix::mount::{MsFlags, mount};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The kernel stacks no more (`OVL_MAX_STACK`).
pub(crate) const MOST_LAYERS: usize = 500;

/// Mounts `directory/rootfs`. The kernel takes mount options of one page: so that the names of all layers fit into it, each is
/// opened and named by its descriptor.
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
    let own = directory.display();
    let options = format!("lowerdir={},upperdir={own}/upper,workdir={own}/work", names.join(":"));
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
    let own = directory.display().to_string();
    if layers == 0 {
        return Err(io::Error::other("the image has no layers"));
    }
    if layers > MOST_LAYERS {
        return Err(io::Error::other(format!("the image has {layers} layers; overlayfs takes {MOST_LAYERS}")));
    }
    if own.contains([',', ':', '\\']) {
        return Err(io::Error::other(format!("overlayfs cannot use the directory {own}: its name has , : or \\")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::sys;

    #[test]
    fn as_many_layers_as_the_kernel_takes() {
        let dir = tempfile::tempdir().unwrap();
        let layers: Vec<PathBuf> = (0..MOST_LAYERS).map(|n| dir.path().join(format!("layers/{n:032x}"))).collect();
        for (n, layer) in layers.iter().enumerate() {
            fs::create_dir_all(layer).unwrap();
            fs::write(layer.join("top"), n.to_string()).unwrap();
            fs::write(layer.join(n.to_string()), "").unwrap();
        }
        let root = mount_root(&dir.path().join("c"), &layers).unwrap();
        let seen = (fs::read_to_string(root.join("top")).unwrap(), fs::read_dir(&root).unwrap().count());
        sys::detach(&root).unwrap();
        assert_eq!(seen, ("0".to_owned(), MOST_LAYERS + 1));
    }

    #[test]
    fn what_cannot_be_mounted_says_why() {
        let refused = |path: &str, layers| check(Path::new(path), layers).unwrap_err().to_string();
        assert!(refused("/p", 501).contains("501 layers; overlayfs takes 500"));
        assert!(refused("/p", 0).contains("no layers"));
        assert!(refused("/a:b", 1).contains("/a:b"));
        let missing = mount_root(tempfile::tempdir().unwrap().path(), &["/no/such/layer".into()]).unwrap_err();
        assert!(missing.to_string().contains("/no/such/layer"), "{missing}");
    }
}
