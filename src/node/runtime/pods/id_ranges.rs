//! Allocates host uid and gid ranges for pods with user namespaces.
//!
//! Mirrors Kubernetes' pkg/kubelet/userns/userns_manager.go.

use crate::interface::RuntimeError;
use crate::pods::config::PodsConfig;
use crate::pods::status;
use crate::pods::users::User;
use crate::supervisor::protocol::USERNS_ID_COUNT;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

/// Above ordinary user IDs, and below those that some programs treat as negative.
const DEFAULT_ID_RANGE: Range<u64> = 1 << 16..1 << 31;
/// The `/etc/subuid` user whose range is used for pods.
const SUBID_OWNER: &str = "kubelet";

/// Returns the first ID of a range that no pod of this agent uses. The caller must prevent concurrent allocations until
/// the pod is recorded.
pub(crate) fn allocate(config: &PodsConfig, uid: &str) -> Result<u32, RuntimeError> {
    let mut taken = BTreeSet::new();
    for other in status::uids(config)? {
        // A fully released pod has only root-owned records and logs left.
        if status::read_release(&config.pod(&other)).is_some_and(|release| release.whole) {
            continue;
        }
        match status::read_record(&config.pod(&other), &other) {
            Ok(record) => taken.extend(record.first_id),
            Err(RuntimeError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }

    let delegated = [read_subids(Path::new("/etc/subuid"))?, read_subids(Path::new("/etc/subgid"))?];
    choose(uid, &delegated.join("\n"), &taken).ok_or_else(|| {
        RuntimeError::Transient(format!(
            "no range of {USERNS_ID_COUNT} ids is free for a user namespace (hostUsers: false): enlarge the range of {SUBID_OWNER} in /etc/subuid"
        ))
    })
}

/// Reads a file in subuid(5) format. A missing one delegates nothing, and user names need not be UTF-8.
fn read_subids(path: &Path) -> Result<String, RuntimeError> {
    match fs::read(path) {
        Ok(content) => Ok(String::from_utf8_lossy(&content).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(RuntimeError::Transient(format!(
            "cannot choose the ids of a user namespace (hostUsers: false): {}: {error}; make the file readable",
            path.display()
        ))),
    }
}

/// Picks a free range. `delegated` is in subuid(5) format. The search starts at a hash of the pod uid, so that agents
/// sharing a host rarely collide and a range is not reused immediately.
fn choose(uid: &str, delegated: &str, taken: &BTreeSet<u32>) -> Option<u32> {
    let entries: Vec<(&str, Range<u64>)> = delegated.lines().filter_map(parse_subid_line).collect();
    let range = entries.iter().find(|(name, _)| *name == SUBID_OWNER).map_or(DEFAULT_ID_RANGE, |(_, ids)| ids.clone());

    let size = u64::from(USERNS_ID_COUNT);
    // Exclude the host's own first block, and `u32::MAX`, which is not a valid ID.
    let from = range.start.max(size).div_ceil(size);
    let to = range.end.min(u32::MAX.into()) / size;
    let count = to.checked_sub(from).filter(|count| *count > 0)?;

    let offset = Sha256::digest(uid).iter().take(4).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let is_reserved = |first: &u64| {
        entries.iter().any(|(name, ids)| *name != SUBID_OWNER && ids.start < first + size && *first < ids.end)
    };
    let candidates = (0..count).map(|step| (from + (offset + step) % count) * size).filter(|first| !is_reserved(first));
    candidates.filter_map(|first| u32::try_from(first).ok()).find(|first| !taken.contains(first))
}

fn parse_subid_line(line: &str) -> Option<(&str, Range<u64>)> {
    let mut fields = line.trim().split(':');
    let name = fields.next()?;
    let first = fields.next()?.parse::<u64>().ok()?;
    let count = fields.next()?.parse().ok()?;
    Some((name, first..first.checked_add(count)?))
}

/// Maps a user in the pod's user namespace to host IDs.
pub(crate) fn to_host_user(user: &User, first: u32) -> Result<User, RuntimeError> {
    let to_host = |id: u32| match id < USERNS_ID_COUNT {
        true => Ok(first + id),
        false => Err(RuntimeError::Invalid(format!(
            "user or group {id} does not exist in the pod's user namespace (hostUsers: false): choose one below {USERNS_ID_COUNT}"
        ))),
    };
    let groups = user.groups.iter().copied().map(to_host).collect::<Result<_, _>>()?;
    Ok(User { uid: to_host(user.uid)?, gid: to_host(user.gid)?, groups, home: user.home.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allocate_all(delegated: &str) -> Vec<u32> {
        let mut taken = BTreeSet::new();
        while let Some(first) = choose("u", delegated, &taken) {
            assert!(taken.insert(first), "{first} allocated twice");
        }
        taken.into_iter().map(|first| first / USERNS_ID_COUNT).collect()
    }

    #[test]
    fn allocates_each_range_once_and_skips_reserved_ones() {
        assert_eq!(allocate_all("kubelet:131072:196608"), [2, 3, 4]);
        assert_eq!(allocate_all("kubelet:0:200000"), [1, 2], "skips the host's block and partial blocks");
        assert_eq!(allocate_all("anna:100000:65536\nnonsense\nkubelet:65536:262144"), [3, 4]);
        assert_eq!(allocate_all("kubelet:4294836224:131072"), [65_534]);
        assert_eq!(allocate_all("kubelet:65536:10"), [0; 0]);
        let [first, other] = ["one", "other"].map(|uid| choose(uid, "", &BTreeSet::new()).unwrap());
        assert!(
            first != other && DEFAULT_ID_RANGE.contains(&first.into()) && first % USERNS_ID_COUNT == 0,
            "{first} {other}"
        );
    }

    #[test]
    fn rejects_user_outside_range() {
        let user = |groups| User { uid: 0, gid: 65_535, groups, home: String::new() };
        let mapped = to_host_user(&user(vec![7]), 131_072).unwrap();
        assert_eq!((mapped.uid, mapped.gid, mapped.groups), (131_072, 196_607, vec![131_079]));
        assert!(to_host_user(&user(vec![65_536]), 131_072).unwrap_err().to_string().contains("65536 does not exist"));
    }

    #[test]
    fn only_a_missing_file_delegates_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("subuid");
        assert_eq!(read_subids(&path).unwrap(), "");

        fs::write(&path, b"ren\xe9:100000:65536\nkubelet:65536:262144").unwrap();
        assert_eq!(allocate_all(&read_subids(&path).unwrap()), [3, 4]);

        // A directory is unreadable as a file, also for root.
        assert!(read_subids(dir.path()).unwrap_err().is_transient());
    }
}
