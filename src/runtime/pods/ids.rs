//! Which ids of the host a pod with a user namespace gets.

use crate::border::RuntimeError;
use crate::pods::config::PodsConfig;
use crate::pods::status;
use crate::pods::users::User;
use crate::supervisor::protocol::IDS;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;

/// Above the ids of ordinary users, and below those that some programs take for negative.
const USUAL: Range<u64> = 1 << 16..1 << 31;
/// Whose entry in `/etc/subuid` says which ids are for pods.
const OWNER: &str = "kubelet";

/// The first id of a range that no pod of this agent has. The caller sees to it that no other pod is recorded meanwhile.
pub(crate) fn allocate(config: &PodsConfig, uid: &str) -> Result<u32, RuntimeError> {
    let mut taken = BTreeSet::new();
    for other in status::uids(config)? {
        // Nothing of it is left but records and logs, which are root's.
        if status::release_of(&config.pod(&other)).is_some_and(|release| release.whole) {
            continue;
        }
        match status::record_of(&config.pod(&other), &other) {
            Ok(record) => taken.extend(record.first_id),
            Err(RuntimeError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let delegated = ["/etc/subuid", "/etc/subgid"].map(|path| fs::read_to_string(path).unwrap_or_default());
    choose(uid, &delegated.join("\n"), &taken).ok_or_else(|| {
        RuntimeError::Transient(format!(
            "no range of {IDS} ids is free for a user namespace (hostUsers: false): give {OWNER} more in /etc/subuid"
        ))
    })
}

/// `delegated`: lines as in subuid(5). The search begins at a place that the pod's uid decides, so that agents which share a machine
/// hardly ever choose the same, and a range is not used again at once.
fn choose(uid: &str, delegated: &str, taken: &BTreeSet<u32>) -> Option<u32> {
    let entries: Vec<(&str, Range<u64>)> = delegated.lines().filter_map(entry).collect();
    let all = entries.iter().find(|(name, _)| *name == OWNER).map_or(USUAL, |(_, ids)| ids.clone());
    let size = u64::from(IDS);
    // The host's own first ids are no pod's, and the last one is no id.
    let (from, to) = (all.start.max(size).div_ceil(size), all.end.min(u32::MAX.into()) / size);
    let count = to.checked_sub(from).filter(|count| *count > 0)?;
    let begin = Sha256::digest(uid).iter().take(4).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let is_others =
        |first: &u64| entries.iter().any(|(name, ids)| *name != OWNER && ids.start < first + size && *first < ids.end);
    let firsts = (0..count).map(|step| (from + (begin + step) % count) * size).filter(|first| !is_others(first));
    firsts.filter_map(|first| u32::try_from(first).ok()).find(|first| !taken.contains(first))
}

fn entry(line: &str) -> Option<(&str, Range<u64>)> {
    let mut fields = line.trim().split(':');
    let (name, first, count) = (fields.next()?, fields.next()?.parse::<u64>().ok()?, fields.next()?.parse().ok()?);
    Some((name, first..first.checked_add(count)?))
}

/// Who a user of the pod is on the host.
pub(crate) fn on_host(user: &User, first: u32) -> Result<User, RuntimeError> {
    let outside = |id: u32| match id < IDS {
        true => Ok(first + id),
        false => Err(RuntimeError::Invalid(format!(
            "user or group {id} does not exist in the pod's user namespace (hostUsers: false): choose one below {IDS}"
        ))),
    };
    let groups = user.groups.iter().copied().map(outside).collect::<Result<_, _>>()?;
    Ok(User { uid: outside(user.uid)?, gid: outside(user.gid)?, groups, home: user.home.clone() })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    fn all(delegated: &str) -> Vec<u32> {
        let mut taken = BTreeSet::new();
        while let Some(first) = choose("u", delegated, &taken) {
            assert!(taken.insert(first), "{first} is given twice");
        }
        taken.into_iter().map(|first| first / IDS).collect()
    }

    #[test]
    fn each_range_is_given_once_and_none_that_is_somebody_elses() {
        assert_eq!(all("kubelet:131072:196608"), [2, 3, 4]);
        assert_eq!(all("kubelet:0:200000"), [1, 2], "never the host's own, and only whole ones");
        assert_eq!(all("anna:100000:65536\nnonsense\nkubelet:65536:262144"), [3, 4]);
        assert_eq!(all("kubelet:4294836224:131072"), [65_534]);
        assert_eq!(all("kubelet:65536:10"), [0; 0]);
        let [one, other] = ["one", "other"].map(|uid| choose(uid, "", &BTreeSet::new()).unwrap());
        assert!(one != other && USUAL.contains(&one.into()) && one % IDS == 0, "{one} {other}");
    }

    #[test]
    fn a_user_beyond_the_range_is_refused() {
        let user = |groups| User { uid: 0, gid: 65_535, groups, home: String::new() };
        let outside = on_host(&user(vec![7]), 131_072).unwrap();
        assert_eq!((outside.uid, outside.gid, outside.groups), (131_072, 196_607, vec![131_079]));
        assert!(on_host(&user(vec![65_536]), 131_072).unwrap_err().to_string().contains("65536 does not exist"));
    }
}
