//! Decides which differences between a master's directory and the catalog are the administrator's orders. Pure.

use crate::catalog::{Catalog, Copies, Version};
use crate::directory::Scan;

/// Returns the catalog after `member` has published `scan`.
///
/// `watched` means that this process published the previous scan, of the same directory. Otherwise a difference may come
/// from a replaced disk or a missing mount, and not from an edit.
pub(crate) fn merge(mut catalog: Catalog, member: u64, scan: &Scan, watched: bool) -> Catalog {
    let before = catalog.masters.remove(&member).unwrap_or_default();
    let mut copies = Copies { problems: scan.problems.clone(), ..Copies::default() };

    for (path, file) in &scan.files {
        let previous = before.files.get(path).or_else(|| before.deleted.get(path));
        if is_order(&catalog, path, previous, &file.version, watched) {
            catalog.files.insert(path.clone(), Some(file.version.hash.clone()));
        }
        copies.files.insert(path.clone(), file.version.clone());
    }

    for (path, version) in before.files.iter().filter(|(path, _)| !scan.files.contains_key(*path)) {
        if scan.may_hide(path) {
            copies.files.insert(path.clone(), version.clone());
        } else if watched && catalog.is_accepted(path, version) {
            if catalog.holders(path).is_empty() {
                catalog.files.insert(path.clone(), None);
            } else {
                copies.deleted.insert(path.clone(), version.clone());
            }
        }
    }

    let still_deleted = |(path, version): &(String, Version)| {
        watched && !scan.files.contains_key(path) && catalog.is_accepted(path, version)
    };
    copies.deleted.extend(before.deleted.into_iter().filter(still_deleted));

    if copies != Copies::default() {
        catalog.masters.insert(member, copies);
    }

    catalog
}

/// Whether `current` replaces the accepted version. `catalog` has the copies of the other masters only.
fn is_order(catalog: &Catalog, path: &str, previous: Option<&Version>, current: &Version, watched: bool) -> bool {
    match previous {
        _ if !catalog.files.contains_key(path) => true,
        // An edit of the accepted version.
        Some(previous) if catalog.is_accepted(path, previous) => watched || current.modified > previous.modified,
        // An edit of anything else counts only if the accepted version cannot be edited anywhere.
        _ => watched && previous != Some(current) && catalog.holders(path).is_empty(),
    }
}
