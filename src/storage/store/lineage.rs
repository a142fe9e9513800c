//! Lineage: identifies the Raft history that a member's data belongs to.
//!
//! A restored or recovered cluster keeps its ID, so that nodes still recognize it. Members that hold the earlier data
//! must not join it, because their terms and indexes refer to different entries. Each restore or recovery therefore
//! generates a random lineage, which is stored with the data and sent in every peer request. A member with an empty
//! disk adopts the lineage of the peers it finds.

use crate::files::{Tree, checksummed};
use std::io;

/// The lineage of a cluster that was neither restored nor recovered.
pub(crate) const INITIAL: u64 = 0;

const DIRECTORY: &str = "lineage";
const FILE: &str = "lineage";
const YIELDED_DIRECTORY: &str = "yielded";

/// Returns a random lineage, never [`INITIAL`].
pub(crate) fn generate() -> u64 {
    crate::rt::random().max(INITIAL + 1)
}

/// Reads the lineage and ensures that it is durable. Returns [`INITIAL`] if none is stored.
pub(crate) fn read(tree: &dyn Tree) -> io::Result<u64> {
    if !tree.exists(DIRECTORY)? {
        return Ok(INITIAL);
    }
    let Some(value) = checksummed::read(&*tree.directory(DIRECTORY)?, FILE)? else { return Ok(INITIAL) };
    let number = value
        .try_into()
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the lineage file has an invalid length"));
    number.map(u64::from_le_bytes)
}

/// Stores the lineage durably.
pub(crate) fn write(tree: &dyn Tree, lineage: u64) -> io::Result<()> {
    checksummed::write(&*tree.directory(DIRECTORY)?, FILE, &lineage.to_le_bytes())
}

/// Records that `lineage` must not be served, because `host` belongs to the valid history.
pub(crate) fn write_yielded(tree: &dyn Tree, lineage: u64, host: &str) -> io::Result<()> {
    let content = [&lineage.to_le_bytes(), host.as_bytes()].concat();
    checksummed::write(&*tree.directory(YIELDED_DIRECTORY)?, FILE, &content)
}

/// Returns the host that `lineage` has yielded to. A recovery starts another lineage, which voids the record.
pub(crate) fn read_yielded(tree: &dyn Tree, lineage: u64) -> io::Result<Option<String>> {
    if !tree.exists(YIELDED_DIRECTORY)? {
        return Ok(None);
    }

    let content = checksummed::read(&*tree.directory(YIELDED_DIRECTORY)?, FILE)?.unwrap_or_default();
    Ok(content.strip_prefix(&lineage.to_le_bytes()).map(|host| String::from_utf8_lossy(host).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::RealTree;

    #[test]
    fn lineage_persists_and_corruption_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let tree = RealTree::open(directory.path()).unwrap();
        assert_eq!(read(&tree).unwrap(), INITIAL);
        write(&tree, 7).unwrap();
        write(&tree, 9).unwrap();
        assert_eq!(read(&tree).unwrap(), 9);
        let path = directory.path().join(DIRECTORY).join(FILE);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[3] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(read(&tree).is_err());
    }
}
