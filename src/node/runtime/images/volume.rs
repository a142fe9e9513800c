//! Image volumes: mounts an image's file system read-only.

use crate::images::{ImageStore, io_error};
use crate::interface::RuntimeError;
use nix::mount::{MsFlags, mount};
use raftsman_sys as sys;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

impl ImageStore {
    /// Creates `target` and mounts the image there. The image is leased for as long as the directory exists.
    /// Idempotent.
    pub(crate) fn mount_at(&self, image_id: &str, target: &Path) -> Result<(), RuntimeError> {
        let context = format!("image volume {}", target.display());
        fs::create_dir_all(target).map_err(io_error(&context))?;
        if sys::is_mount_point(target) {
            return Ok(());
        }
        if self.acquire_lease(image_id, target)?.is_none() {
            return Err(RuntimeError::ImageAbsent(format!("{context}: image {image_id} no longer exists")));
        }
        mount_layers(&self.layers(image_id)?, target).map_err(io_error(&context))
    }
}

fn mount_layers(layers: &[PathBuf], target: &Path) -> io::Result<()> {
    // overlayfs needs at least two layers, so the empty target serves as the lowest. Descriptor paths are short, so
    // more layers fit into the one page of mount options.
    let open = |layer: &Path| OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(layer);
    let all = layers.iter().map(PathBuf::as_path).chain([target]);
    let opened: Vec<File> = all.map(open).collect::<io::Result<_>>()?;
    let names: Vec<String> = opened.iter().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd())).collect();
    let options = format!("lowerdir={}", names.join(":"));
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    Ok(mount(Some("overlay"), target, Some("overlay"), flags, Some(options.as_str()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_layers_read_only() {
        let dir = tempfile::tempdir().unwrap();
        let layers: Vec<PathBuf> = ["top", "base"].map(|name| dir.path().join(name)).to_vec();
        for layer in &layers {
            fs::create_dir(layer).unwrap();
            fs::write(layer.join("name"), layer.file_name().unwrap().as_encoded_bytes()).unwrap();
        }
        fs::write(layers[1].join("old"), "x").unwrap();

        for count in [1, 2] {
            let target = dir.path().join(count.to_string());
            fs::create_dir(&target).unwrap();
            mount_layers(&layers[..count], &target).unwrap();

            let contents = (fs::read_to_string(target.join("name")).unwrap(), target.join("old").exists());
            let write_failed = fs::write(target.join("new"), "x").is_err();
            let flags = nix::sys::statvfs::statvfs(&target).unwrap().flags();
            sys::detach(&target).unwrap();

            assert!(!flags.contains(nix::sys::statvfs::FsFlags::ST_NOEXEC), "image volumes deliver programs");
            assert_eq!((contents, write_failed), (("top".to_owned(), count == 2), true));
        }
    }
}
