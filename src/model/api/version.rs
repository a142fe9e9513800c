//! The served Kubernetes API version, which is that of the schemas.

use std::cmp::Reverse;

pub const MAJOR: &str = "1";
/// Clients warn if their minor version differs by more than one.
pub const MINOR: &str = "36";
/// Reported by `/version` and by nodes, with raftsman's version as build metadata.
pub const GIT_VERSION: &str = concat!("v1.36.0+raftsman.", env!("CARGO_PKG_VERSION"));

/// Sort key for the versions of an API group: stable before beta before alpha, newest first, then all others by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Priority(u8, Reverse<u32>, Reverse<u32>);

impl Priority {
    /// Accepts `v1`, `v2beta1`, `v1alpha3` or any other name.
    pub fn from_version(version: &str) -> Self {
        let other = Self(3, Reverse(0), Reverse(0));
        let Some(rest) = version.strip_prefix('v') else { return other };

        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (major, stage) = rest.split_at(digits);
        let (Ok(major), class) =
            (major.parse(), ["", "beta", "alpha"].iter().rposition(|prefix| stage.starts_with(prefix)))
        else {
            return other;
        };

        match (class, stage.trim_start_matches(|c: char| c.is_ascii_lowercase()).parse()) {
            (Some(0), _) if stage.is_empty() => Self(0, Reverse(major), Reverse(0)),
            (Some(class @ 1..), Ok(minor)) => Self(class as u8, Reverse(major), Reverse(minor)),
            _ => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_constants_agree() {
        assert!(GIT_VERSION.starts_with(&format!("v{MAJOR}.{MINOR}.")), "{GIT_VERSION}");
        // The feature of `k8s-openapi` that the schemas come from.
        assert!(include_str!("../../../Cargo.toml").contains(&format!("\"v{MAJOR}_{MINOR}\"")));
    }

    #[test]
    fn stable_versions_come_first_and_new_ones_before_old() {
        let mut all = ["foo10", "v1", "v3beta1", "v11alpha2", "v10", "v12alpha1", "v2", "v11beta2", "foo1", "v10beta3"];
        all.sort_by_key(|version| (Priority::from_version(version), *version));
        let expected =
            ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "foo10"];
        assert_eq!(all, expected);
    }
}
