//! Prepares and checks a container's mount points before libcontainer mounts on them.

use crate::images::merged;
use crate::interface::{ImageConfig, Mount, MountSource};
use crate::pods::mounts::{ImageVolume, depth, destination, enclosing, normalize};
use crate::subpath;
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Subdirectory of a container's directory for image volumes that do not exist in the image.
pub(crate) const EMPTY_VOLUMES: &str = "volumes";
const MAX_IMAGE_VOLUMES: usize = 256;

/// Rejects layouts in which libcontainer would follow image or volume symlinks on the host: it populates `/dev` by path
/// before changing root. Returns whether a mount guard is needed, because the image alone does not determine where each
/// volume is mounted.
pub(crate) fn check(layers: &[PathBuf], mounts: &[Mount]) -> io::Result<bool> {
    let dev = Path::new("/dev");
    if merged::resolve(layers, dev)?.path != dev {
        return Err(io::Error::other("the image's /dev is a symbolic link; it must be a directory"));
    }

    let mut ordered: Vec<&Mount> = mounts.iter().collect();
    ordered.sort_by_key(|mount| depth(&mount.target));
    let mut mounted: Vec<PathBuf> = ["/proc", "/dev", "/sys"].map(PathBuf::from).into();
    let mut needs_guard = false;

    for mount in ordered {
        let path = merged::resolve_until(layers, &destination(mounts, mount), &mounted)?.path;
        let target = &mount.target;
        if path == Path::new("/") {
            return Err(io::Error::other(format!("mountPath {target:?} is the container's root directory")));
        }
        if path == dev {
            return Err(io::Error::other(format!("mountPath {target:?} is the image's link to /dev; mount at /dev")));
        }

        // `/dev` has no links yet.
        let in_dev = path.parent() == Some(dev) && path.file_name().is_some();
        needs_guard |= !in_dev && mounted.iter().any(|outer| path.starts_with(outer) && path != *outer);
        mounted.push(path);
    }

    Ok(needs_guard)
}

/// Mounts that keep the image's `VOLUME` directories writable under a read-only root. A directory that exists in the
/// image is bind-mounted onto itself below `root`, where the supervisor mounts the root file system, so nothing is
/// copied. `container` is the container's directory.
pub(crate) fn image_volumes(
    image: &ImageConfig,
    layers: &[PathBuf],
    root: &Path,
    container: &Path,
) -> io::Result<Vec<ImageVolume>> {
    if image.volumes.len() > MAX_IMAGE_VOLUMES {
        return Err(io::Error::other(format!("the image declares more than {MAX_IMAGE_VOLUMES} volumes")));
    }

    let mut present = Vec::new();
    let mut absent = Vec::new();
    for declared in &image.volumes {
        // The source is opened on the host, so it must be free of the image's links.
        let merged::Resolved { path: target, file } = merged::resolve(layers, Path::new(declared))?;
        if target.to_str().is_none() {
            return Err(io::Error::other(format!("the image's volume {declared:?} links to a name that is not UTF-8")));
        }

        // These have their own mounts. libcontainer would create no devices after a bind mount at `/dev`, and rejects one at
        // `/` or in `/proc`.
        if target == Path::new("/") || target == Path::new("/dev") || target.starts_with("/proc") {
            continue;
        }

        let relative = target.strip_prefix("/").unwrap_or(&target);
        match file {
            Some((_, metadata)) if metadata.is_dir() => {
                present.push(ImageVolume { source: root.join(relative), target })
            }
            None => {
                let source = container.join(EMPTY_VOLUMES).join(absent.len().to_string());
                fs::create_dir_all(&source)?;
                absent.push(ImageVolume { source, target });
            }
            Some(_) => {}
        }
    }

    present.append(&mut absent);
    Ok(present)
}

/// Creates the mount points for mounts nested in a read-only volume, if that volume belongs to the pod (is below
/// `pod_volumes`), like a ConfigMap. Other read-only volumes are never modified and must already contain them.
pub(crate) fn make_nested_mount_points(mounts: &[Mount], pod_volumes: &Path) -> io::Result<()> {
    for inner in mounts {
        let target = normalize(&inner.target);
        let Some((outer, relative)) = enclosing(mounts, &target) else { continue };
        let (true, MountSource::Bind(volume)) = (outer.read_only, &outer.source) else { continue };

        let opened = sys::open_beneath(&subpath::open_path_fd(volume)?, relative, libc::O_PATH);
        // A symlink that leaves the volume is resolved later, in the container.
        if !opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            continue;
        }

        let is_file = matches!(&inner.source, MountSource::Bind(source) if source.exists() && !source.is_dir());
        let created = match volume.starts_with(pod_volumes) {
            true => create_mount_point(volume, relative, is_file),
            false => Err(io::Error::other("create it in that volume, or mount elsewhere")),
        };
        created.map_err(|error| {
            let outer = &outer.target;
            io::Error::other(format!(
                "mount point {target:?} does not exist in the read-only volume at {outer:?}: {error}"
            ))
        })?;
    }

    Ok(())
}

fn create_mount_point(volume: &Path, relative: &Path, is_file: bool) -> io::Result<()> {
    let (true, Some(parent), Some(name)) = (is_file, relative.parent(), relative.file_name()) else {
        return subpath::open_subpath(volume, relative).map(drop);
    };
    let parent = subpath::open_subpath(volume, parent)?;
    File::create_new(sys::proc_fd_path(&parent).join(name)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    #[test]
    fn skips_image_volumes_that_libcontainer_cannot_mount() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = ["/", "/dev", "/proc", "/proc/sys", "/data"].map(str::to_owned).into();
        let image = ImageConfig { volumes, ..ImageConfig::default() };

        let mounted = image_volumes(&image, &[dir.path().to_owned()], dir.path(), dir.path()).unwrap();

        let targets: Vec<&Path> = mounted.iter().map(|volume| volume.target.as_path()).collect();
        assert_eq!(targets, [Path::new("/data")]);
    }

    #[test]
    fn rejects_image_volume_with_non_utf8_path() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(OsStr::from_bytes(b"caf\xe9"), dir.path().join("data")).unwrap();
        let image = ImageConfig { volumes: vec!["/data".to_owned()], ..ImageConfig::default() };
        let error = image_volumes(&image, &[dir.path().to_owned()], dir.path(), dir.path()).unwrap_err();
        assert!(error.to_string().contains("not UTF-8"), "{error}");
    }
}
