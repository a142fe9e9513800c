//! Image listing, leases and mark-and-sweep garbage collection. The roots are references and the leases of containers.

use crate::images::layout::{FINGERPRINTS_DIR, Layout, RefRecord, digest_hex, fingerprint_file_name, layer_name};
use crate::images::store::discarded_layer_prefix;
use crate::images::{ImageStore, io_error, reference};
use crate::interface::{ImageInfo, ResolvedImage, RuntimeError};
use crate::presence::may_exist;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use std::collections::{BTreeMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

impl ImageStore {
    /// Protects the image from collection while the container's `directory` exists, and returns it. `None` if the image
    /// is absent.
    pub(crate) fn acquire_lease(
        &self,
        image_id: &str,
        directory: &Path,
    ) -> Result<Option<ResolvedImage>, RuntimeError> {
        // Excludes garbage collection.
        let _lock = self.layout().lock_shared()?;
        let Ok(image_hex) = digest_hex(image_id) else { return Ok(None) };

        let content = format!("{image_id}\n{}", directory.display());
        let lease = self.layout().directory("leases").join(format!("{}-{image_hex}", lease_prefix(directory)));

        let _leases = lock_leases(self.layout(), File::lock_shared)?;
        atomic_file::write(&lease, content.as_bytes(), PRIVATE_MODE, Durability::Volatile)
            .map_err(io_error("image lease"))?;
        self.by_id(image_id)
    }

    /// Releases the lease of a removed container.
    pub(crate) fn release_lease(&self, directory: &Path) {
        let prefix = lease_prefix(directory);

        // A lease that is missed here is removed as stale.
        for entry in fs::read_dir(self.layout().directory("leases")).into_iter().flatten().flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(prefix.as_bytes()) {
                end_lease(self.layout(), &entry.path());
            }
        }
    }
}

/// Keeps the removal of stale leases apart from their writers: it would delete a temporary file, or a lease that has just
/// been renewed. The store lock cannot do that, because a pass that finds nothing to collect must not wait for pulls.
///
/// It locks the directory itself, so that it creates no file on a full disk.
fn lock_leases(layout: &Layout, acquire: fn(&File) -> io::Result<()>) -> Result<File, RuntimeError> {
    let directory = File::open(layout.directory("leases")).map_err(io_error("image leases"))?;
    acquire(&directory).map_err(io_error("image leases"))?;

    Ok(directory)
}

/// Removes a lease and records now as its image's last use.
fn end_lease(layout: &Layout, lease: &Path) {
    if let Some((image, _)) = fs::read_to_string(lease).ok().as_deref().and_then(|text| text.split_once('\n')) {
        layout.mark_used(image);
    }
    let _ = fs::remove_file(lease);
}

/// A lease is named `PREFIX-IMAGE`, so that its image is known even if it cannot be read. Up to 0.2.0 it was `PREFIX`.
fn lease_prefix(directory: &Path) -> String {
    crate::hex::sha256(directory.as_os_str().as_encoded_bytes())
}

/// The image of a lease that cannot be read. Fails if its name does not tell, because any image may then be in use.
fn image_of_unreadable_lease(lease: &Path, error: io::Error) -> Result<String, RuntimeError> {
    let name = lease.file_name().and_then(OsStr::to_str);
    let image = name.and_then(|name| name.split_once('-')).map(|(_, hex)| format!("sha256:{hex}"));

    let Some(image) = image.filter(|image| digest_hex(image).is_ok()) else {
        let remedy = "make it readable, or drain the node and delete it";
        let context = format!("no image can be removed while lease {} is unreadable; {remedy}", lease.display());
        return Err(io_error(context)(error));
    };

    tracing::warn!(
        lease = %lease.display(),
        image,
        %error,
        "keeping the image of an unreadable lease; delete the file once no container uses the image"
    );
    Ok(image)
}

/// Lists images with their names and total blob size.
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

/// Removes a reference (or all references of an image ID) and deletes unreferenced content. Returns false if there was
/// no such reference.
pub(crate) fn remove(store: &ImageStore, text: &str) -> Result<bool, RuntimeError> {
    let layout = store.layout();
    let name = if reference::image_id(text).is_some() { text.to_owned() } else { reference::normalise(text)? };
    let mut records = layout.references()?;
    records.retain(|record| record.reference == name || record.image == name);
    for record in &records {
        layout.remove_reference(&record.reference)?;
    }
    let _lock = layout.lock_exclusive()?;
    sweep(layout)?;
    Ok(!records.is_empty())
}

/// Deletes all pulled images that no container uses. Returns the number of references removed.
pub(crate) fn prune(store: &ImageStore) -> Result<usize, RuntimeError> {
    let layout = store.layout();
    let _lock = layout.lock_exclusive()?;
    let used = leased_images(layout)?;
    let unused = |record: &RefRecord| record.pulled && !used.contains(&record.image);
    let unused: Vec<RefRecord> = layout.references()?.into_iter().filter(unused).collect();
    for record in &unused {
        layout.remove_reference(&record.reference)?;
    }
    sweep(layout)?;
    Ok(unused.len())
}

/// Deletes content that no reference or lease needs. The caller must hold the store lock exclusively.
pub(super) fn sweep(layout: &Layout) -> Result<(), RuntimeError> {
    let mut records = layout.references()?;
    for image in leased_images(layout)? {
        records.extend(layout.image(&image)?);
    }

    let mut blobs: HashSet<String> = HashSet::new();
    let mut layers: HashSet<String> = HashSet::new();
    let mut images: HashSet<String> = HashSet::new();
    let mut access: HashSet<OsString> = HashSet::new();

    for record in &records {
        access.extend(layout.access_file(&record.reference, &record.image).file_name().map(OsStr::to_owned));
        // Absent for images pulled by an earlier version.
        blobs.extend(record.target.iter().filter_map(|target| digest_hex(target).ok()).map(str::to_owned));

        // Fail on read errors: an unreadable manifest must not make its blobs look unused.
        let manifest = layout.manifest(&record.manifest)?;
        let config = layout.config(&record.image)?;
        let digests = manifest.layers.iter().map(|layer| &layer.digest);
        for digest in digests.chain([&record.manifest, &record.image]) {
            blobs.insert(digest_hex(digest)?.to_owned());
        }

        layers.extend(config.chain_ids()?.iter().map(|chain| layer_name(chain).to_owned()));
        images.insert(format!("{}.json", crate::hex::sha256(record.image.as_bytes())));
    }

    let fingerprints: HashSet<String> = layers.iter().map(|name| fingerprint_file_name(name)).collect();
    let discarded_prefix = discarded_layer_prefix();
    remove_unless(&layout.directory("images"), |name| images.contains(name))?;
    remove_unless(&layout.directory("access"), |name| access.contains(OsStr::new(name)))?;

    // Downloads hold the store lock, so any partial files are abandoned.
    remove_unless(&layout.directory("partial"), |_| false)?;
    remove_unless(&layout.directory("blobs"), |name| blobs.contains(name))?;
    remove_unless(&layout.directory(FINGERPRINTS_DIR), |name| fingerprints.contains(name))?;
    remove_unless(&layout.directory("layers"), |name| layers.contains(name))?;

    // Writers hold the store lock, so anything else in tmp was left by a crash.
    remove_unless(&layout.directory("tmp"), |name| name.starts_with(&discarded_prefix))
}

/// The IDs of images leased by containers. Removes stale leases.
pub(super) fn leased_images(layout: &Layout) -> Result<Vec<String>, RuntimeError> {
    let _leases = lock_leases(layout, File::lock)?;

    let mut images = Vec::new();
    for entry in fs::read_dir(layout.directory("leases")).map_err(io_error("image leases"))? {
        let lease = entry.map_err(io_error("image leases"))?.path();
        let content = match fs::read(&lease) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => {
                images.push(image_of_unreadable_lease(&lease, error)?);
                continue;
            }
            Ok(content) => content,
        };

        match String::from_utf8_lossy(&content).split_once('\n') {
            Some((image, directory)) if may_exist(Path::new(directory)) => images.push(image.to_owned()),
            _ => end_lease(layout, &lease),
        }
    }
    Ok(images)
}

fn remove_unless(directory: &Path, keep: impl Fn(&str) -> bool) -> Result<(), RuntimeError> {
    for entry in fs::read_dir(directory).map_err(io_error(directory.display()))?.flatten() {
        if entry.file_name().to_str().is_some_and(&keep) {
            continue;
        }
        let path = entry.path();
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(io_error(path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::ImageStoreConfig;

    #[test]
    fn a_scan_of_the_leases_excludes_their_writers() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::open(directory.path()).unwrap();
        let pipe = layout.directory("leases").join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();

        std::thread::scope(|scope| {
            scope.spawn(|| leased_images(&layout).unwrap());

            // Opens once the scan reads the pipe, and holds the scan there.
            let _writer = File::options().write(true).open(&pipe).unwrap();
            // The scan would block again when it ends this lease.
            fs::remove_file(&pipe).unwrap();

            let leases = File::open(layout.directory("leases")).unwrap();
            assert!(leases.try_lock_shared().is_err());
        });
    }

    #[test]
    fn an_unreadable_lease_keeps_only_its_image() {
        let directory = tempfile::tempdir().unwrap();
        let store = ImageStore::open(ImageStoreConfig::at(directory.path())).unwrap();
        let layout = store.layout();

        let ids = ["a", "b"].map(|name| {
            let config = format!(r#"{{"rootfs": {{"diff_ids": []}}, "author": "{name}"}}"#);
            let image = layout.put_blob(config.as_bytes()).unwrap();
            let manifest = format!(r#"{{"config": {{"digest": "{image}", "size": 10}}, "layers": []}}"#);
            let manifest = layout.put_blob(manifest.as_bytes()).unwrap();
            let reference = format!("r.example.com/{name}:1");
            let record = RefRecord { reference, manifest, image: image.clone(), target: None, pulled: true };
            layout.put_reference(&record).unwrap();
            image
        });
        store.acquire_lease(&ids[0], directory.path()).unwrap().unwrap();

        // Not even root can read a symbolic link to itself.
        let make_unreadable = |lease: &Path| {
            fs::remove_file(lease).unwrap();
            std::os::unix::fs::symlink(lease, lease).unwrap();
        };
        make_unreadable(&fs::read_dir(layout.directory("leases")).unwrap().next().unwrap().unwrap().path());
        assert_eq!(prune(&store).unwrap(), 1);
        assert!(store.by_id(&ids[0]).unwrap().is_some());

        // The name that 0.2.0 gave a lease does not tell its image.
        let old_lease = layout.directory("leases").join(lease_prefix(directory.path()));
        fs::write(&old_lease, "").unwrap();
        make_unreadable(&old_lease);
        let error = prune(&store).unwrap_err().to_string();
        assert!(error.contains(old_lease.to_str().unwrap()) && error.contains("make it readable"), "{error}");

        store.release_lease(directory.path());
        assert_eq!(prune(&store).unwrap(), 1);
    }
}
