//! Path lookup in an image's unpacked layers, as overlayfs will merge them. Symbolic links resolve inside the image.

use raftsman_sys as sys;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};

/// Marks a directory that hides the same directory of lower layers.
pub(super) const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
/// Components visited in one lookup, those of link targets included.
const MAX_STEPS: usize = 512;

/// The result of a lookup.
#[derive(Debug)]
pub(crate) struct Resolved {
    /// The absolute path in the image, free of links, `.` and `..`.
    pub path: PathBuf,
    /// The file on the host and its metadata; `None` if the image has nothing there, and for the root.
    pub file: Option<(PathBuf, Metadata)>,
}

/// One resolved component.
struct Step<'a> {
    name: OsString,
    file: Option<(PathBuf, Metadata)>,
    /// The layers that contribute to it, if it is a directory.
    layers: Vec<&'a Path>,
}

pub(super) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

/// Looks up `path` in `layers`, topmost first, following all links.
pub(crate) fn resolve(layers: &[PathBuf], path: &Path) -> io::Result<Resolved> {
    resolve_until(layers, path, &[])
}

/// Like [`resolve`], but stops at the first of `mount_points` on the way. The rest of the path is then appended unresolved.
pub(crate) fn resolve_until(layers: &[PathBuf], path: &Path, mount_points: &[PathBuf]) -> io::Result<Resolved> {
    let root: Vec<&Path> = layers.iter().map(PathBuf::as_path).collect();
    let relative = |steps: &[Step<'_>]| steps.iter().map(|step| &step.name).collect::<PathBuf>();

    let mut steps: Vec<Step<'_>> = Vec::new();
    let mut rest = path.to_owned();
    for _ in 0..MAX_STEPS {
        let mut components = rest.components();
        let Some(first) = components.next() else {
            let path = Path::new("/").join(relative(&steps));
            return Ok(Resolved { path, file: steps.pop().and_then(|step| step.file) });
        };

        let mut next = components.as_path().to_owned();
        match first {
            Component::RootDir => steps.clear(),
            Component::ParentDir => {
                steps.pop();
            }
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => {
                let parent = relative(&steps);
                let reached = Path::new("/").join(&parent).join(name);
                if mount_points.contains(&reached) {
                    return Ok(Resolved { path: reached.join(next), file: None });
                }

                let candidates = steps.last().map_or(&root, |step| &step.layers);
                let step = lookup(candidates, &parent, name.to_owned())?;
                match &step.file {
                    Some((link, metadata)) if metadata.is_symlink() => next = fs::read_link(link)?.join(next),
                    _ => steps.push(step),
                }
            }
        }

        rest = next;
    }

    Err(io::Error::other(format!("{}: too many levels of symbolic links or directories", path.display())))
}

/// `parent` is a real directory in each of `candidates`, so the host follows no link on the way.
fn lookup<'a>(candidates: &[&'a Path], parent: &Path, name: OsString) -> io::Result<Step<'a>> {
    let mut step = Step { name, file: None, layers: Vec::new() };
    for &layer in candidates {
        let path = layer.join(parent).join(&step.name);
        let metadata = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            outcome => outcome?,
        };

        let hides_lower = !metadata.is_dir() || sys::get_xattr(&path, OPAQUE_XATTR).is_ok_and(|value| value == b"y");
        if metadata.is_dir() {
            step.layers.push(layer);
        }
        if step.file.is_none() && !is_whiteout(&metadata) {
            step.file = Some((path, metadata));
        }
        if hides_lower {
            break;
        }
    }

    Ok(step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::{Mode, SFlag, mknod};
    use std::os::unix::fs::symlink;

    #[test]
    fn lookups_honour_whiteouts_and_never_reach_the_host() {
        let dir = tempfile::tempdir().unwrap();
        let layers = ["top", "base"].map(|name| dir.path().join(name));

        for directory in ["top/merged", "top/opaque", "base/merged", "base/opaque", "base/deleted", "base/link"] {
            fs::create_dir_all(dir.path().join(directory)).unwrap();
            if directory.starts_with("base") {
                fs::write(dir.path().join(directory).join("file"), "").unwrap();
            }
        }

        sys::set_xattr(&layers[0].join("opaque"), OPAQUE_XATTR, b"y").unwrap();
        mknod(&layers[0].join("deleted"), SFlag::S_IFCHR, Mode::empty(), 0).unwrap();
        for (link, target) in [("link", "/etc"), ("up", "../../merged"), ("loop", "loop")] {
            symlink(target, layers[0].join(link)).unwrap();
        }

        for (path, resolved, exists) in [
            ("/merged/file", "/merged/file", true),
            ("up/file", "/merged/file", true),
            ("/opaque/file", "/opaque/file", false),
            ("/deleted/file", "/deleted/file", false),
            ("/link/file", "/etc/file", false),
            ("/link/passwd", "/etc/passwd", false),
            ("/merged/..", "/", false),
        ] {
            let actual = resolve(&layers, Path::new(path)).unwrap();
            assert_eq!((actual.path.as_path(), actual.file.is_some()), (Path::new(resolved), exists), "{path}");
        }

        assert!(resolve(&layers, Path::new("/loop")).is_err());
    }
}
