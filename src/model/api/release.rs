//! The upgrade window: which release can run in one cluster with this one, and the errors for a cluster outside it.
//!
//! The window applies only to running hosts. Data directories and backups of every release still open.

/// The oldest release whose hosts can share a cluster with this one.
pub const OLDEST_RELEASE: &str = "0.2.0";

/// The level of [`OLDEST_RELEASE`], which a running cluster must have reached before its upgrade.
pub const OLDEST_LEVEL: u32 = 4;

/// Why a running cluster cannot be joined or upgraded by this release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutsideWindow {
    /// `host` is a name or an address, or a list of them.
    #[error(
        "{host} runs a release older than {OLDEST_RELEASE}, which cannot share a cluster with this one: upgrade every host to \
         {OLDEST_RELEASE} first, or stop all hosts and their pods and then start the new binary on each"
    )]
    HostTooOld { host: String },
    /// The masters run [`OLDEST_RELEASE`], but still behave as the release before it.
    #[error(
        "{host} reports cluster level {level}, and a running cluster upgrades only from level {OLDEST_LEVEL}: with \
         {OLDEST_RELEASE} on every master, remove `levelAtMost`, --level-at-most and RAFTSMAN_LEVEL_AT_MOST, remove dead members, \
         and wait until `raftsman status` shows level {OLDEST_LEVEL}; or stop all hosts and their pods and then start the new \
         binary on each"
    )]
    LevelTooLow { host: String, level: u32 },
}

/// A release, without its patch version and build: neither changes behaviour that an upgrade has to consider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// Accepts raftsman's own version (`0.2.0+1a2b3c4d`, `v0.2.0`, `raftsman 0.2.0`), a Node's runtime version
    /// (`raftsman://0.2.0`) and the Kubernetes version of an API server or Node (`v1.36.0+raftsman.0.2.0`).
    pub fn parse(version: &str) -> Option<Self> {
        let own = version.rsplit_once("raftsman").map_or(version, |(_, own)| own);
        let mut numbers = own.trim_start_matches([' ', '.', '-', 'v', ':', '/']).split('.');

        Some(Self { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? })
    }
}

/// Whether `version` names an earlier release than `other`. Text without a version, such as that of a Node which no
/// agent has registered, is neither earlier nor later.
pub fn is_before(version: &str, other: &str) -> bool {
    Release::parse(version).zip(Release::parse(other)).is_some_and(|(release, other)| release < other)
}

/// Whether a host that reports `version` is older than [`OLDEST_RELEASE`].
pub fn is_too_old(version: &str) -> bool {
    is_before(version, OLDEST_RELEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_oldest_are_too_old() {
        for version in ["0.1.0", "v0.1.0", "raftsman 0.1.0\n", "raftsman://0.1.0", "v1.36.0+raftsman.0.1.0"] {
            assert!(is_too_old(version), "{version}");
        }

        let supported = ["0.2.0+1a2b3c4d.trial", "raftsman 0.10.0", "1.0.0", crate::version::GIT_VERSION];
        for version in supported.into_iter().chain(["", "unknown", "v1.36.0"]) {
            assert!(!is_too_old(version), "{version}");
        }
    }
}
