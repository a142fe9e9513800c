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

/// Whether a host that reports `version` is older than [`OLDEST_RELEASE`].
///
/// Accepts raftsman's own version (`0.2.0+1a2b3c4d`, `v0.2.0`, `raftsman 0.2.0`) and the Kubernetes version of an API
/// server or Node (`v1.36.0+raftsman.0.2.0`). Text without a version, such as that of a Node which no agent has
/// registered, is not too old.
pub fn is_too_old(version: &str) -> bool {
    parse(version).is_some_and(|release| Some(release) < parse(OLDEST_RELEASE))
}

/// Returns the major and minor version.
fn parse(version: &str) -> Option<(u32, u32)> {
    let own = version.rsplit_once("raftsman").map_or(version, |(_, own)| own);
    let mut numbers = own.trim_start_matches([' ', '.', '-', 'v']).split('.');

    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_oldest_are_too_old() {
        for version in ["0.1.0", "v0.1.0", "raftsman 0.1.0\n", "v1.36.0+raftsman.0.1.0"] {
            assert!(is_too_old(version), "{version}");
        }

        let supported = ["0.2.0+1a2b3c4d.trial", "raftsman 0.10.0", "1.0.0", crate::version::GIT_VERSION];
        for version in supported.into_iter().chain(["", "unknown", "v1.36.0"]) {
            assert!(!is_too_old(version), "{version}");
        }
    }
}
