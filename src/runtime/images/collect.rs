//! What is here, and what may go: garbage collection by references and by the containers that use an image.

use crate::border::{ImageInfo, ResolvedImage, RuntimeError};
use crate::images::layout::{Layout, RefRecord, hex_of, layer_name, seal_name};
use crate::images::store::worn_prefix;
use crate::images::{ImageStore, disk, reference};
use std::collections::{BTreeMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};

impl ImageStore {
    /// The image, which is kept from now on while `directory`, a container's, exists. `None`: it is not here.
    pub(crate) fn hold(&self, image_id: &str, directory: &Path) -> Result<Option<ResolvedImage>, RuntimeError> {
        // Nobody collects meanwhile.
        let _lock = self.layout().lock("store", false)?;
        let content = format!("{image_id}\n{}", directory.display());
        let lease = lease_path(self.layout(), directory);
        crate::sys::write_passing(&lease, content.as_bytes()).map_err(disk("image lease"))?;
        self.by_id(image_id)
    }

    /// The container is gone.
    pub(crate) fn release(&self, directory: &Path) {
        end_lease(self.layout(), &lease_path(self.layout(), directory));
    }
}

/// Its image was in use until now.
fn end_lease(layout: &Layout, lease: &Path) {
    if let Some((image, _)) = fs::read_to_string(lease).ok().as_deref().and_then(|text| text.split_once('\n')) {
        layout.mark_used(image);
    }
    let _ = fs::remove_file(lease);
}

fn lease_path(layout: &Layout, directory: &Path) -> PathBuf {
    let name = crate::hex::sha256(directory.as_os_str().as_encoded_bytes());
    layout.directory("leases").join(name)
}

/// Images with their names and the bytes of their blobs.
pub(crate) fn list(store: &ImageStore) -> Result<Vec<ImageInfo>, RuntimeError> {
    let mut images: BTreeMap<String, ImageInfo> = BTreeMap::new();
    for record in store.layout().references()? {
        let Ok(manifest) = store.layout().manifest(&record.manifest) else {
            continue;
        };
        let size = manifest.layers.iter().map(|layer| layer.size).fold(manifest.config.size, u64::saturating_add);
        let image = images.entry(record.image.clone()).or_insert_with(|| ImageInfo {
            id: record.image.clone(),
            names: Vec::new(),
            size,
        });
        image.names.push(record.reference);
        image.names.sort();
    }
    Ok(images.into_values().collect())
}

/// Forgets a reference (or all of an image id), and deletes what nothing else needs. False: there was none.
pub(crate) fn remove(store: &ImageStore, text: &str) -> Result<bool, RuntimeError> {
    let layout = store.layout();
    let name = if reference::image_id(text).is_some() { text.to_owned() } else { reference::normalise(text)? };
    let mut records = layout.references()?;
    records.retain(|record| record.reference == name || record.image == name);
    for record in &records {
        layout.drop_reference(&record.reference)?;
    }
    let _lock = layout.lock("store", true)?;
    sweep(layout)?;
    Ok(!records.is_empty())
}

/// Forgets what could be pulled again and is used by no container, and deletes it. Gives how many references went.
pub(crate) fn prune(store: &ImageStore) -> Result<usize, RuntimeError> {
    let layout = store.layout();
    let _lock = layout.lock("store", true)?;
    let used = leased(layout)?;
    let unused = |record: &RefRecord| record.pulled && !used.contains(&record.image);
    let unused: Vec<RefRecord> = layout.references()?.into_iter().filter(unused).collect();
    for record in &unused {
        layout.drop_reference(&record.reference)?;
    }
    sweep(layout)?;
    Ok(unused.len())
}

/// Deletes what no reference and no container needs. Nobody adds anything meanwhile.
pub(super) fn sweep(layout: &Layout) -> Result<(), RuntimeError> {
    let mut records = layout.references()?;
    for image in leased(layout)? {
        records.extend(layout.image(&image)?);
    }
    let mut blobs: HashSet<String> = HashSet::new();
    let mut layers: HashSet<String> = HashSet::new();
    let mut images: HashSet<String> = HashSet::new();
    let mut access: HashSet<OsString> = HashSet::new();
    for record in &records {
        access.extend(layout.access_file(&record.reference, &record.image).file_name().map(OsStr::to_owned));
        // Absent where an earlier version pulled it.
        blobs.extend(record.target.iter().filter_map(|target| hex_of(target).ok()).map(str::to_owned));
        // What cannot be read must not make what it needs look unused.
        let manifest = layout.manifest(&record.manifest)?;
        let config = layout.config(&record.image)?;
        let digests = manifest.layers.iter().map(|layer| &layer.digest);
        for digest in digests.chain([&record.manifest, &record.image]) {
            blobs.insert(hex_of(digest)?.to_owned());
        }
        layers.extend(config.chain()?.iter().map(|chain| layer_name(chain).to_owned()));
        images.insert(format!("{}.json", crate::hex::sha256(record.image.as_bytes())));
    }
    let seals: HashSet<String> = layers.iter().map(|name| seal_name(name)).collect();
    let worn = worn_prefix();
    remove_unless(&layout.directory("images"), |name| images.contains(name))?;
    remove_unless(&layout.directory("access"), |name| access.contains(OsStr::new(name)))?;
    // Whoever brings something holds the store's lock: these were given up.
    remove_unless(&layout.directory("partial"), |_| false)?;
    remove_unless(&layout.directory("blobs"), |name| blobs.contains(name))?;
    remove_unless(&layout.directory("seals"), |name| seals.contains(name))?;
    remove_unless(&layout.directory("layers"), |name| layers.contains(name))?;
    // Whoever adds holds the store's lock, so what else is in tmp now was left by a crash.
    remove_unless(&layout.directory("tmp"), |name| name.starts_with(&worn))
}

/// Images that containers use.
pub(super) fn leased(layout: &Layout) -> Result<Vec<String>, RuntimeError> {
    let mut images = Vec::new();
    for entry in fs::read_dir(layout.directory("leases")).map_err(disk("image leases"))?.flatten() {
        let Ok(text) = fs::read_to_string(entry.path()) else {
            continue;
        };
        match text.split_once('\n') {
            Some((image, directory)) if Path::new(directory).exists() => images.push(image.to_owned()),
            _ => end_lease(layout, &entry.path()),
        }
    }
    Ok(images)
}

fn remove_unless(directory: &Path, keep: impl Fn(&str) -> bool) -> Result<(), RuntimeError> {
    for entry in fs::read_dir(directory).map_err(disk(directory.display()))?.flatten() {
        if entry.file_name().to_str().is_some_and(&keep) {
            continue;
        }
        let path = entry.path();
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(disk(path.display()))?;
    }
    Ok(())
}
