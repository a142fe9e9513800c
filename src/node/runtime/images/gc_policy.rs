//! Image garbage collection policy: as in the kubelet, removes unused images when the disk fills up, least recently
//! used first.
//!
//! Mirrors Kubernetes' pkg/kubelet/images/image_gc_manager.go.

use crate::images::gc::{leased_images, list, sweep};
use crate::images::layout::Layout;
use crate::images::{ImageStore, io_error};
use crate::interface::{GcPolicy, GcResult, RuntimeError};
use nix::sys::statvfs::statvfs;
use std::collections::HashSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

#[derive(Debug, Clone, PartialEq, Eq)]
struct UnusedImage {
    id: String,
    size: u64,
    /// The later of the pull time and the time when its last container was removed.
    last_used: SystemTime,
}

/// Size and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
struct DiskSpace {
    capacity: u64,
    available: u64,
}

impl DiskSpace {
    /// Computed as the kubelet does.
    fn used_percent(self) -> u8 {
        let free = u128::from(self.available.min(self.capacity)) * 100 / u128::from(self.capacity.max(1));
        100 - free as u8
    }

    /// Bytes to free to bring usage down to `percent`.
    fn bytes_to_free(self, percent: u8) -> u64 {
        let free = u128::from(self.capacity) * u128::from(100 - percent.min(100)) / 100;
        u64::try_from(free).unwrap_or(u64::MAX).saturating_sub(self.available)
    }
}

/// Selects the IDs of the images to remove, based on their estimated sizes.
fn selected(mut unused: Vec<UnusedImage>, policy: &GcPolicy, space: DiskSpace, now: SystemTime) -> Vec<String> {
    unused.sort_by(|a, b| (a.last_used, &a.id).cmp(&(b.last_used, &b.id)));
    let age = |image: &UnusedImage| now.duration_since(image.last_used).unwrap_or(Duration::ZERO);

    let mut to_free =
        if space.used_percent() >= policy.high_percent { space.bytes_to_free(policy.low_percent) } else { 0 };

    let mut selected = Vec::new();
    for image in unused {
        let expired = policy.max_age.is_some_and(|max_age| age(&image) > max_age);
        if expired || (to_free > 0 && age(&image) >= policy.min_age) {
            to_free = to_free.saturating_sub(image.size);
            selected.push(image.id);
        }
    }

    selected
}

impl Layout {
    fn last_used_file(&self, image: &str) -> PathBuf {
        self.directory("images").join(format!("{}.json", crate::hex::sha256(image.as_bytes())))
    }

    pub(super) fn mark_used(&self, image: &str) {
        if let Ok(file) = File::options().write(true).open(self.last_used_file(image)) {
            // On failure the image is at worst collected early.
            let _ = file.set_modified(SystemTime::now());
        }
    }

    fn last_used(&self, image: &str) -> SystemTime {
        let modified = fs::metadata(self.last_used_file(image)).and_then(|metadata| metadata.modified());
        modified.unwrap_or(SystemTime::UNIX_EPOCH)
    }
}

/// Images that could be pulled again and that no container uses.
fn unused(store: &ImageStore) -> Result<Vec<UnusedImage>, RuntimeError> {
    let layout = store.layout();
    let mut kept: HashSet<String> = leased_images(layout)?.into_iter().collect();
    kept.extend(layout.references()?.into_iter().filter(|record| !record.pulled).map(|record| record.image));
    let unused = list(store)?.into_iter().filter(|image| !kept.contains(&image.id));
    Ok(unused
        .map(|image| UnusedImage { last_used: layout.last_used(&image.id), id: image.id, size: image.size })
        .collect())
}

pub(super) fn collect(store: &ImageStore, policy: &GcPolicy) -> Result<GcResult, RuntimeError> {
    let root = store.layout().directory("");
    collect_with(store, policy, SystemTime::now(), || {
        let stats = statvfs(&root)
            .map_err(std::io::Error::from)
            .map_err(io_error(format!("image store {}", root.display())))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
        Ok(DiskSpace { capacity: bytes(stats.blocks()), available: bytes(stats.blocks_available()) })
    })
}

fn collect_with(
    store: &ImageStore,
    policy: &GcPolicy,
    now: SystemTime,
    disk_space: impl Fn() -> Result<DiskSpace, RuntimeError>,
) -> Result<GcResult, RuntimeError> {
    let mut collected = GcResult::default();

    // Check before locking, so that a pass with nothing to do blocks no pull.
    while !selected(unused(store)?, policy, disk_space()?, now).is_empty() {
        let layout = store.layout();
        let _lock = layout.lock_exclusive()?;
        let selected: HashSet<String> = selected(unused(store)?, policy, disk_space()?, now).into_iter().collect();
        if selected.is_empty() {
            break;
        }

        for record in layout.references()?.iter().filter(|record| selected.contains(&record.image)) {
            layout.remove_reference(&record.reference)?;
        }
        sweep(layout)?;

        collected.removed += selected.len();
        tracing::info!(images = selected.len(), "removed unused images");
        // Shared layers count towards each image, so less space may have been freed than estimated. Check again.
    }

    collected.excess_usage_percent =
        Some(disk_space()?.used_percent()).filter(|used| *used >= policy.high_percent && policy.high_percent < 100);
    Ok(collected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::layout::RefRecord;
    use crate::images::{ImageStoreConfig, gc};

    const POLICY: GcPolicy =
        GcPolicy { high_percent: 85, low_percent: 80, min_age: Duration::from_secs(120), max_age: None };

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn image(id: &str, size: u64, used: u64) -> UnusedImage {
        UnusedImage { id: id.to_owned(), size, last_used: at(used) }
    }

    #[test]
    fn removes_least_recently_used_until_low_threshold() {
        let idle = || vec![image("new", 10, 990), image("b", 3, 200), image("a", 3, 100), image("c", 30, 300)];
        let due =
            |policy: &GcPolicy, available| selected(idle(), policy, DiskSpace { capacity: 100, available }, at(1000));
        assert_eq!(due(&POLICY, 16), [""; 0]);
        assert_eq!(due(&POLICY, 15), ["a", "b"], "five bytes must be freed");
        assert_eq!(due(&POLICY, 0), ["a", "b", "c"], "the new one stays");
        let old = GcPolicy { max_age: Some(Duration::from_secs(750)), ..POLICY };
        assert_eq!(due(&old, 90), ["a", "b"]);
        assert_eq!(due(&GcPolicy { high_percent: 100, ..POLICY }, 1), [""; 0]);
    }

    #[test]
    fn disk_space_handles_extreme_values() {
        let space = |capacity, available| DiskSpace { capacity, available };
        assert_eq!(
            [space(0, 0).used_percent(), space(1, 2).used_percent(), space(u64::MAX, u64::MAX / 2).used_percent()],
            [100, 0, 51]
        );
        assert_eq!(space(u64::MAX, 0).bytes_to_free(0), u64::MAX);
        assert_eq!(space(100, 50).bytes_to_free(80), 0);
    }

    #[test]
    fn keeps_used_and_loaded_images() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore::open(ImageStoreConfig::at(dir.path())).unwrap();
        let layout = store.layout();

        let mut ids = Vec::new();
        for (name, pulled) in [("a", true), ("b", true), ("c", true), ("d", false)] {
            let config = format!(r#"{{"rootfs": {{"diff_ids": []}}, "author": "{name}"}}"#);
            let image = layout.put_blob(config.as_bytes()).unwrap();
            let manifest = format!(r#"{{"config": {{"digest": "{image}", "size": 10}}, "layers": []}}"#);
            let manifest = layout.put_blob(manifest.as_bytes()).unwrap();
            let reference = format!("r.example.com/{name}:1");
            let record = RefRecord { reference, manifest, image: image.clone(), target: None, pulled };
            layout.put_reference(&record).unwrap();
            ids.push(image);
        }

        let container = dir.path().join("container");
        fs::create_dir(&container).unwrap();
        store.acquire_lease(&ids[0], &container).unwrap().unwrap();

        let later = SystemTime::now() + Duration::from_secs(3600);
        let names = || -> Vec<String> { gc::list(&store).unwrap().into_iter().flat_map(|image| image.names).collect() };
        // Each removed image frees ten bytes.
        let free = std::cell::Cell::new(0);
        let disk_space = || {
            let images = gc::list(&store).unwrap().len() as u64;
            free.set(40 - 10 * images);
            Ok(DiskSpace { capacity: 100, available: free.get() })
        };

        let collected = collect_with(&store, &POLICY, later, disk_space).unwrap();
        assert_eq!(collected, GcResult { removed: 2, excess_usage_percent: None });
        let mut left = names();
        left.sort();
        assert_eq!(left, ["r.example.com/a:1", "r.example.com/d:1"]);

        // Removing the container counts as the last use of its image.
        fs::remove_dir(&container).unwrap();
        store.release_lease(&container);
        let full = || Ok(DiskSpace { capacity: 100, available: 0 });
        assert_eq!(collect_with(&store, &POLICY, SystemTime::now(), full).unwrap().removed, 0);

        let collected = collect_with(&store, &POLICY, later, full).unwrap();
        assert_eq!(collected, GcResult { removed: 1, excess_usage_percent: Some(100) });
        assert_eq!(names(), ["r.example.com/d:1"]);
    }
}
