//! Parses the Pod Security policy from namespace labels.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/pod-security-admission/api/helpers.go`.

use raftsman_apimachinery::status::Cause;
use std::fmt;

/// Pod Security levels, from least to most restrictive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Unrestricted.
    Privileged,
    /// Prevents pods from taking over their node.
    Baseline,
    /// Enforces hardening best practices.
    Restricted,
}

const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

/// A level as defined by a Kubernetes minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelVersion {
    pub level: Level,
    /// The minor version; `None` is the latest.
    pub minor: Option<u64>,
}

impl fmt::Display for LevelVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = LEVELS.iter().find(|(_, level)| *level == self.level).map_or("", |(name, _)| name);
        match self.minor {
            Some(minor) => write!(f, "{name}:v1.{minor}"),
            None => write!(f, "{name}:latest"),
        }
    }
}

/// The Pod Security policy of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Violating pods are rejected.
    pub enforce: LevelVersion,
    /// Violations are recorded in the audit log.
    pub audit: LevelVersion,
    /// Violations are returned to the client as warnings.
    pub warn: LevelVersion,
}

fn parse_level(text: &str) -> Result<Level, &'static str> {
    let entry = LEVELS.iter().find(|(name, _)| *name == text);
    entry.map(|(_, level)| *level).ok_or("must be one of privileged, baseline, restricted")
}

fn parse_version(text: &str) -> Result<Option<u64>, &'static str> {
    if text == "latest" {
        return Ok(None);
    }
    let digits = text.strip_prefix("v1.").filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    let digits = digits.filter(|digits| *digits == "0" || !digits.starts_with('0'));
    digits.and_then(|digits| digits.parse().ok()).map(Some).ok_or(r#"must be "latest" or "v1.x""#)
}

/// A label that is absent (`None`), valid or invalid.
type LabelValue<T> = Option<Result<T, ()>>;

impl Policy {
    /// Returns the policy and any label errors. An invalid enforce level falls back to `restricted`.
    pub fn from_labels<'a>(label: impl Fn(&str) -> Option<&'a str>) -> (Self, Vec<Cause>) {
        let mut errors = Vec::new();
        let enforce = parse_mode(&label, "enforce", &mut errors);
        let audit = parse_mode(&label, "audit", &mut errors);
        let warn = parse_mode(&label, "warn", &mut errors);

        let enforced = LevelVersion {
            level: enforce.0.map_or(Level::Privileged, |level| level.unwrap_or(Level::Restricted)),
            minor: enforce.1.and_then(Result::ok).flatten(),
        };

        let lenient = |labels: (LabelValue<Level>, LabelValue<Option<u64>>)| LevelVersion {
            level: labels.0.and_then(Result::ok).unwrap_or(Level::Privileged),
            minor: labels.1.and_then(Result::ok).flatten(),
        };
        let audit = lenient(audit);
        let mut warned = lenient(warn);

        // Warn at the enforce level by default, so that the author of a template learns at once that its pods will be
        // rejected.
        if warn.0.is_none() && matches!(enforce.0, Some(Ok(level)) if level > warned.level) {
            warned.level = enforced.level;
            if warn.1.is_none() {
                warned.minor = enforced.minor;
            }
        }

        (Self { enforce: enforced, audit, warn: warned }, errors)
    }
}

/// Parses the level and version labels of one mode.
fn parse_mode<'a>(
    label: impl Fn(&str) -> Option<&'a str>,
    mode: &str,
    errors: &mut Vec<Cause>,
) -> (LabelValue<Level>, LabelValue<Option<u64>>) {
    let key = format!("pod-security.kubernetes.io/{mode}");
    let version = format!("{key}-version");
    let mut invalid =
        |key: &str, text: &str, detail| errors.push(Cause::invalid(format!("metadata.labels[{key}]"), text, detail));
    let level = label(&key).map(|text| parse_level(text).map_err(|detail| invalid(&key, text, detail)));
    let minor = label(&version).map(|text| parse_version(text).map_err(|detail| invalid(&version, text, detail)));
    (level, minor)
}
