//! Counts what a tenant's pulls have added to the store. Content that was there already is free. Blocking.

use crate::images::layout::{Layout, digest_hex};
use crate::images::tenant_layers::LayerId;
use crate::images::{gc, io_error};
use crate::interface::RuntimeError;
use crate::supervisor::record;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

const SHARES_PER_DISK: u64 = 8;

#[derive(Default, Serialize, Deserialize)]
struct Usage {
    /// Blobs and unpacked layers.
    sizes: BTreeMap<PathBuf, u64>,
    references: BTreeSet<String>,
    /// The layers that its registries have sent, so that an interrupted pull does not ask for them again.
    #[serde(default)]
    proven: BTreeSet<LayerId>,
    #[serde(skip)]
    free: u64,
    #[serde(skip)]
    is_exceeded: bool,
}

/// A tenant's share during one pull.
pub(crate) struct DiskShare {
    layout: Layout,
    file: PathBuf,
    limit: u64,
    usage: Mutex<Usage>,
}

impl DiskShare {
    pub(crate) fn open(layout: Layout, namespace: &str) -> io::Result<Self> {
        let directory = layout.directory("tenants");
        std::fs::create_dir_all(&directory)?;

        let disk = nix::sys::statvfs::statvfs(&directory)?;
        let limit = disk.blocks().saturating_mul(disk.fragment_size()) / SHARES_PER_DISK;

        let file = directory.join(format!("{namespace}.json"));
        let mut usage: Usage = record::read(&file)?.unwrap_or_default();
        let partial = layout.directory("partial");
        usage.sizes.retain(|path, _| path.exists() || path.file_name().is_some_and(|name| partial.join(name).exists()));
        usage.references.retain(|name| !matches!(layout.reference(name), Ok(None)));
        usage.proven.retain(|layer| digest_hex(&layer.digest).is_ok_and(|hex| layout.blob(hex).exists()));
        usage.free = limit.saturating_sub(usage.sizes.values().sum());

        Ok(Self { layout, file, limit, usage: Mutex::new(usage) })
    }

    /// Counts further bytes of the content at `path`, before they are written.
    pub(crate) fn charge(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let mut usage = self.usage.lock();
        if bytes > usage.free {
            usage.is_exceeded = true;
            return Err(io::Error::other(format!(
                "the tenant's images exceed its {} MiB on this node; unused ones are now removed: if the next attempt \
                 fails too, run fewer or smaller images",
                self.limit >> 20
            )));
        }

        usage.free -= bytes;
        *usage.sizes.entry(path.to_owned()).or_default() += bytes;
        Ok(())
    }

    /// Counts a missing blob once, however often its download resumes.
    pub(crate) fn charge_blob(&self, hex: &str, size: u64) -> Result<(), RuntimeError> {
        let path = self.layout.blob(hex);
        if path.exists() {
            return Ok(());
        }

        let charged = self.usage.lock().sizes.get(&path).copied().unwrap_or(0);
        self.charge(&path, size.saturating_sub(charged)).map_err(io_error("image content"))
    }

    pub(super) fn has_proven(&self, layer: &LayerId) -> bool {
        self.usage.lock().proven.contains(layer)
    }

    pub(super) fn record_proof(&self, layer: LayerId) {
        self.usage.lock().proven.insert(layer);
    }

    /// Saves the usage. If the share was exceeded, removes the unused images that the tenant added.
    pub(crate) fn finish(&self, new_reference: Option<String>) -> Result<(), RuntimeError> {
        let mut usage = self.usage.lock();
        usage.references.extend(new_reference);
        record::write(&self.file, &*usage).map_err(io_error(self.file.display()))?;
        if !usage.is_exceeded {
            return Ok(());
        }

        let references = usage.references.clone();
        drop(usage);

        let _lock = self.layout.lock_exclusive()?;
        let leased = gc::leased_images(&self.layout)?;
        for name in &references {
            if self.layout.reference(name)?.is_some_and(|record| record.pulled && !leased.contains(&record.image)) {
                self.layout.remove_reference(name)?;
            }
        }

        gc::sweep(&self.layout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_fills_only_its_share_of_the_image_disk() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::open(directory.path()).unwrap();
        let open = |namespace: &str| DiskShare::open(layout.clone(), namespace).unwrap();

        let first = open("a");
        first.charge_blob("01", first.limit).unwrap();
        std::fs::write(layout.blob("01"), "").unwrap();
        first.finish(None).unwrap();

        let second = open("a");
        second.charge_blob("02", 1).unwrap_err();
        open("b").charge_blob("02", 1).unwrap();

        second.finish(None).unwrap();
        open("a").charge_blob("02", 1).unwrap();
    }
}
