//! Atomic updates of a volume's files, like the kubelet's `AtomicWriter`: one directory per version, switched by
//! renaming a symlink.
//!
//! `DIR/..data` points to the newest `DIR/..VERSION`, and `DIR/NAME` to `..data/NAME`. Readers always see one complete
//! version.
//!
//! Mirrors Kubernetes' `pkg/volume/util/atomic_writer.go`.

use crate::ownership::FsGroup;
use crate::{Content, VolumeError};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Component, Path, PathBuf};

const DATA_LINK: &str = "..data";

/// Makes `dir` contain exactly `content`. Returns whether anything changed.
pub fn write(dir: &Path, content: &Content, group: Option<u32>) -> Result<bool, VolumeError> {
    let failed = |error: std::io::Error| VolumeError::io(dir, error);
    fs::create_dir_all(dir).map_err(failed)?;
    set_root_permissions(dir, group).map_err(failed)?;

    let old = current_version(dir);
    if old.as_ref().is_some_and(|old| is_up_to_date(&dir.join(old), content)) {
        update_visible_links(dir, content).map_err(failed)?;
        return Ok(false);
    }

    let version = format!("..{}", uuid::Uuid::new_v4().simple());
    let version_dir = dir.join(&version);
    let share = |group| FsGroup { group, read_only: true }.apply(&version_dir);
    let result = write_files(&version_dir, content)
        .and_then(|()| group.map_or(Ok(()), share).map_err(std::io::Error::other))
        .and_then(|()| symlink(&version, dir.join("..data_tmp")))
        .and_then(|()| fs::rename(dir.join("..data_tmp"), dir.join(DATA_LINK)))
        .and_then(|()| update_visible_links(dir, content));

    if let Err(error) = result {
        let _ = fs::remove_file(dir.join("..data_tmp"));
        let _ = fs::remove_dir_all(&version_dir);
        return Err(failed(error));
    }

    if let Some(old) = old {
        fs::remove_dir_all(dir.join(old)).map_err(failed)?;
    }
    Ok(true)
}

/// Returns the current version, unless the link was changed to point elsewhere.
pub(crate) fn current_version(dir: &Path) -> Option<PathBuf> {
    let target = fs::read_link(dir.join(DATA_LINK)).ok()?;
    let mut parts = target.components();
    let is_ours = match (parts.next(), parts.next()) {
        (Some(Component::Normal(name)), None) => name.as_encoded_bytes().starts_with(b".."),
        _ => false,
    };
    is_ours.then_some(target)
}

fn set_root_permissions(dir: &Path, group: Option<u32>) -> std::io::Result<()> {
    if let Some(group) = group {
        chown(dir, None, Some(group))?;
    }
    fs::set_permissions(dir, fs::Permissions::from_mode(if group.is_some() { 0o2755 } else { 0o755 }))
}

fn write_files(version_dir: &Path, content: &Content) -> std::io::Result<()> {
    fs::create_dir(version_dir)?;
    fs::set_permissions(version_dir, fs::Permissions::from_mode(0o755))?;

    for (path, file) in content {
        let target = version_dir.join(path);
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }

        fs::write(&target, &file.data)?;
        fs::set_permissions(&target, fs::Permissions::from_mode(file.mode))?;
        if file.user.is_some() {
            chown(&target, file.user, None)?;
        }
    }

    Ok(())
}

fn is_up_to_date(version: &Path, content: &Content) -> bool {
    let read = |path: &String| fs::read(version.join(path)).ok();
    let mode = |path: &String| fs::metadata(version.join(path)).map(|meta| meta.permissions().mode() & 0o777).ok();
    let all_match = content.iter().all(|(path, file)| {
        read(path).as_ref() == Some(&file.data) && mode(path).is_some_and(|mode| mode | 0o440 == file.mode | 0o440)
    });
    all_match && count_files(version) == content.len()
}

fn count_files(dir: &Path) -> usize {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { count_files(&entry.path()) } else { 1 }).sum()
}

/// Creates one user-visible link per top-level name and removes stale links.
fn update_visible_links(dir: &Path, content: &Content) -> std::io::Result<()> {
    let wanted: BTreeSet<&str> = content.keys().filter_map(|path| path.split('/').next()).collect();
    for name in &wanted {
        let link = dir.join(name);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new(DATA_LINK).join(name), link)?;
        }
    }

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // Entries that are not symlinks were not created by this writer.
        if entry.file_type()?.is_symlink() && !name.starts_with("..") && !wanted.contains(name.as_ref()) {
            fs::remove_file(dir.join(name.as_ref()))?;
        }
    }

    Ok(())
}
