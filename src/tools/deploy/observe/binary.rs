//! Tries the binary on a host before it is installed.

use super::HostFacts;
use crate::input::Binary;
use crate::problem::Problem;
use crate::remote::{Remote, RemoteError, Script, paths};
use raftsman_config::HostConfig;

/// The feature level of the last release without `raftsman deploy`.
const LEVEL_BEFORE_DEPLOY: u32 = 2;
/// What `--version` prints in all releases before 0.2.0, and the feature level of the last of them.
const VERSION_0_1: &str = "raftsman 0.1.0";
const LEVEL_OF_0_1: u32 = 3;

/// The wanted binary, as it is on a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostBinary {
    /// [`paths::STAGED_BINARY`], unless it is installed already.
    pub path: String,
    pub sha256: String,
    /// The output of `--version`.
    pub version: String,
    /// The systemd unit that it asks for. Versions that predate `raftsman deploy` have none.
    pub unit: Option<String>,
    pub has_reset: bool,
}

impl HostBinary {
    pub fn is_staged(&self) -> bool {
        self.path == paths::STAGED_BINARY
    }

    pub fn predates_deploy(&self) -> bool {
        self.unit.is_none()
    }

    /// The highest feature level that it supports, if it is of an earlier release.
    pub fn known_level(&self) -> Option<u32> {
        if self.predates_deploy() {
            return Some(LEVEL_BEFORE_DEPLOY);
        }

        (self.version == VERSION_0_1).then_some(LEVEL_OF_0_1)
    }
}

/// Uploads `binary` unless the host has it, verifies its checksum, and runs it.
pub async fn stage_binary(
    host: &str,
    remote: &dyn Remote,
    facts: &HostFacts,
    binary: &Binary,
) -> Result<HostBinary, Problem> {
    let installed = facts.installed.as_ref().filter(|installed| installed.sha256 == binary.sha256);
    let path = installed.map_or(paths::STAGED_BINARY, |installed| &installed.path);

    let mut script = super::script_with_checksum();
    script.set("binary", path).set("sha256", &binary.sha256);
    if installed.is_none() {
        remote.stage(&binary.path).await.map_err(|error| error.into_problem(host))?;
        script.code(r#"[ "$(checksum "$binary")" = "$sha256" ] || { echo "checksum mismatch" >&2; exit 1; }"#);
    }
    script.code(
        r#"version=$("$binary" --version)
        echo "$version" | head -n 1
        if "$binary" reset --help >/dev/null 2>&1; then echo yes; else echo no; fi
        "$binary" systemd-unit 2>/dev/null || true"#,
    );

    let unusable = |reason: &str| {
        let cause = format!("{} does not run there: {reason}", binary.path.display());
        Problem::new(host, cause, "Pass a static raftsman binary, as scripts/package.sh builds it, with --binary.")
    };
    let output = remote.run(&script).await.map_err(|error| match error {
        RemoteError::Failed(reason) => unusable(&reason),
        other => other.into_problem(host),
    })?;

    let mut lines = output.splitn(3, '\n');
    let version = lines.next().filter(|version| version.starts_with("raftsman "));
    Ok(HostBinary {
        path: path.to_owned(),
        sha256: binary.sha256.clone(),
        version: version.ok_or_else(|| unusable("it is not raftsman"))?.to_owned(),
        has_reset: lines.next() == Some("yes"),
        unit: lines.next().filter(|unit| !unit.is_empty()).map(str::to_owned),
    })
}

/// Checks that the binary can parse `config`: older versions reject fields that they do not know.
///
/// Released versions have no command for this. Every version parses a configuration without roles, and then refuses to
/// serve it.
pub async fn check_config(remote: &dyn Remote, binary: &HostBinary, config: &HostConfig) -> Result<(), Problem> {
    let host = &config.name;
    let text = serde_yaml::to_string(&HostConfig { roles: Vec::new(), ..config.clone() })
        .map_err(|error| RemoteError::Failed(error.to_string()).into_problem(host))?;

    let mut script = Script::default();
    script.set("binary", &binary.path).set("config", &text);
    script.code(r#"printf %s "$config" | "$binary" serve --config /dev/stdin 2>&1 || true"#);
    let output = remote.run(&script).await.map_err(|error| error.into_problem(host))?;
    if output.contains("/dev/stdin: roles: ") {
        return Ok(());
    }

    let reason = output.split_once("/dev/stdin: ").map_or(output.as_str(), |(_, reason)| reason);
    let reason = reason.split(", expected one of").next().unwrap_or_default().trim();
    Err(Problem::new(
        host,
        format!("the binary to install rejects the configuration: {reason}"),
        "Use a newer binary, or remove the setting from the cluster file and from the host's config.yaml.",
    ))
}
