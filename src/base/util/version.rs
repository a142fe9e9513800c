//! The version of the running binary.
//!
//! A version is a semantic version whose build metadata tells builds of one release apart: the commit, `dirty` if the sources
//! differed from it, and `trial` for a trial build. An example is `0.3.0+1a2b3c4d.trial`.

use std::sync::OnceLock;

/// The version without build metadata.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// What commands say about a trial build, after naming the binary or the hosts that run it.
pub const TRIAL_ADVICE: &str =
    "It has every feature but uses more CPU; `scripts/up.sh --optimized` and the packages are optimized.";

static CURRENT: OnceLock<&'static str> = OnceLock::new();

/// Sets what [`current`] returns. `main` calls it first, because only the binary's crate knows the commit.
pub fn init(version: &'static str) {
    CURRENT.get_or_init(|| version);
}

/// The version of this process; [`RELEASE`] in a test binary.
pub fn current() -> &'static str {
    CURRENT.get().copied().unwrap_or(RELEASE)
}

/// Whether `version` is that of a trial build. It may have a prefix, as in `v0.2.0` or `raftsman 0.2.0`.
pub fn is_trial(version: &str) -> bool {
    let Some((_, metadata)) = version.trim_end().split_once('+') else { return false };

    metadata.split('.').any(|identifier| identifier == "trial")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_build_metadata_marks_a_trial_build() {
        for version in ["0.2.0+trial", "v0.2.0+1a2b3c4d.trial", "raftsman 0.2.0+1a2b3c4d.dirty.trial\n"] {
            assert!(is_trial(version), "{version}");
        }
        for version in ["", "0.2.0", "0.2.0+1a2b3c4d", "0.2.0-trial", "0.2.0+trials"] {
            assert!(!is_trial(version), "{version}");
        }
    }
}
