//! File content of volumes that are projected from API objects.

use crate::{InvalidVolume, MissingObject, VolumeError};
use k8s_openapi::api::core::v1::KeyToPath;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const DEFAULT_MODE: u32 = 0o644;
pub(crate) const TENANT_POD_BYTES: usize = 4 << 20;
/// Charged for each file, and for each directory in its path.
const ENTRY_BYTES: usize = 2048;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct File {
    pub data: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    /// The owner; `None` means root.
    pub user: Option<u32>,
}

/// Files by their path within the volume.
pub type Content = BTreeMap<String, File>;

/// The bytes that a pod's volumes may still project. A small pod can name a large value thousands of times, and the
/// copies are the agent's memory, not the pod's.
pub struct ContentBudget(usize);

impl ContentBudget {
    pub(crate) const UNLIMITED: Self = Self(usize::MAX);

    /// A failed update leaves the later volumes as they were. So that such remains cannot add up, the pod's `current`
    /// directories and its new content together may take twice the limit.
    pub(crate) fn for_tenant(current: impl Iterator<Item = PathBuf>) -> Self {
        let stored: usize = current.map(|dir| stored_bytes(&dir)).sum();
        Self((2 * TENANT_POD_BYTES).saturating_sub(stored).min(TENANT_POD_BYTES))
    }

    pub(crate) fn charge(&mut self, path: &str, bytes: usize) -> Result<(), VolumeError> {
        let cost = bytes + path.split('/').count() * ENTRY_BYTES;

        self.0 = self.0.checked_sub(cost).ok_or(InvalidVolume::ContentTooLarge)?;
        Ok(())
    }

    pub(crate) fn charge_all(&mut self, content: Content) -> Result<Content, VolumeError> {
        content.iter().try_for_each(|(path, file)| self.charge(path, file.data.len()))?;
        Ok(content)
    }
}

fn stored_bytes(dir: &Path) -> usize {
    let mut bytes = 0;
    let mut pending = vec![dir.to_owned()];

    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };

            bytes += ENTRY_BYTES;
            if metadata.is_dir() {
                pending.push(entry.path());
            } else {
                bytes += metadata.len() as usize;
            }
        }
    }

    bytes
}

/// Returns the item's mode, else the volume's default, else 0644.
pub fn mode(item_mode: Option<i32>, default: Option<i32>) -> u32 {
    item_mode.or(default).and_then(|mode| u32::try_from(mode).ok()).unwrap_or(DEFAULT_MODE) & 0o777
}

/// Removes `.` and repeated slashes from a path, and checks that it stays within the volume. Names that begin with `..` are
/// reserved for the atomic writer.
pub fn clean_path(path: &str) -> Result<String, VolumeError> {
    let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();

    let has_valid_start = !path.starts_with('/') && names.first().is_some_and(|first| !first.starts_with(".."));
    if !has_valid_start || names.contains(&"..") {
        return Err(InvalidVolume::Path { path: path.to_owned() }.into());
    }

    Ok(names.join("/"))
}

/// Projects an object's keys to files: all of them, or only those in `items`.
pub fn project(
    source: &str,
    data: &BTreeMap<String, Vec<u8>>,
    items: Option<&Vec<KeyToPath>>,
    default: Option<i32>,
    optional: bool,
    budget: &mut ContentBudget,
) -> Result<Content, VolumeError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        data.iter().try_for_each(|(key, data)| budget.charge(key, data.len()))?;

        let file = |data: &Vec<u8>| File { data: data.clone(), mode: mode(None, default), user: None };
        return data.iter().map(|(key, data)| Ok((clean_path(key)?, file(data)))).collect();
    };
    let mut files = Content::new();
    for item in items {
        match data.get(&item.key) {
            Some(data) => {
                budget.charge(&item.path, data.len())?;

                let file = File { data: data.clone(), mode: mode(item.mode, default), user: None };
                files.insert(clean_path(&item.path)?, file);
            }
            None if optional => {}
            None => {
                return Err(MissingObject::Key { kind: source.to_owned(), key: item.key.clone() }.into());
            }
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_and_stay_in_the_volume() {
        for (path, expected) in [("./a", "a"), ("a//b/./c/", "a/b/c"), ("a/..b", "a/..b")] {
            assert_eq!(clean_path(path).unwrap(), expected);
        }
        for path in ["", ".", "/a", "a/../b", "..data", "./..data/a"] {
            assert!(clean_path(path).is_err(), "{path}");
        }
    }
}
