//! Tries the binary on a host before it is installed.

use super::HostFacts;
use crate::input::Binary;
use crate::problem::Problem;
use crate::remote::{Remote, RemoteError, Script, paths};
use raftsman_api::release::{OLDEST_RELEASE, is_too_old};
use raftsman_config::HostConfig;

/// The wanted binary, as it is on a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostBinary {
    /// [`paths::STAGED_BINARY`], unless it is installed already.
    pub path: String,
    pub sha256: String,
    /// The output of `--version`.
    pub version: String,
    /// The systemd unit that it asks for.
    pub unit: String,
}

impl HostBinary {
    pub fn is_staged(&self) -> bool {
        self.path == paths::STAGED_BINARY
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

    let (version, unit) = output.split_once('\n').unwrap_or((&output, ""));
    if is_too_old(version) {
        let cause = format!(
            "{} is {version}, and this command installs nothing older than {OLDEST_RELEASE}",
            binary.path.display()
        );
        return Err(Problem::new(
            host,
            cause,
            "Pass a newer --binary. To return to that release, restore a backup with it.",
        ));
    }
    if !version.starts_with("raftsman ") || unit.is_empty() {
        return Err(unusable("it is not raftsman"));
    }

    Ok(HostBinary {
        path: path.to_owned(),
        sha256: binary.sha256.clone(),
        version: version.to_owned(),
        unit: unit.to_owned(),
    })
}

/// Checks that the binary can parse `config`: after a rollback, it rejects the fields that it does not know.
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
