//! Facts about one host, collected by `probe.sh`.

use super::files::{self, FileState};
use crate::remote::{Remote, RemoteError, paths};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use raftsman_api::release::{Release, is_too_old};
use raftsman_config::{ClusterFile, ConfigFileError, HostConfig};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Service {
    #[default]
    Stopped,
    /// Stopping, or between two failed starts.
    Changing,
    /// Runs the binary with this checksum.
    Running(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstalledBinary {
    pub path: String,
    pub sha256: String,
    /// The output of `--version`.
    pub version: String,
}

impl InstalledBinary {
    /// Whether it runs, and is of a release that this command may use.
    pub fn is_supported(&self) -> bool {
        Release::parse(&self.version).is_some() && !is_too_old(&self.version)
    }
}

#[derive(Debug, Clone, Default)]
pub struct HostFacts {
    /// Equal for two connections to one machine.
    pub machine: String,
    pub architecture: String,
    pub kernel: String,
    /// How many seconds the host's clock is at least ahead of this machine's; negative if it is behind.
    pub clock_skew: i64,
    pub has_systemd: bool,
    /// The version of restic; empty if it is not installed.
    pub restic: String,
    /// Kernel features that only nodes need.
    pub missing_features: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// The networks that the host reaches without a router.
    pub networks: Vec<IpNet>,
    pub listening_ports: Vec<u16>,
    pub bound_udp_ports: Vec<u16>,
    /// The TCP and UDP ports that are bound to the wildcard address.
    pub wildcard_ports: Vec<u16>,
    /// Bytes.
    pub data_free: u64,
    pub binary_free: u64,

    pub has_data: bool,
    /// An entry of the data directory that is not raftsman's, and that other users would lose access to.
    pub foreign_data: Option<String>,
    /// Why containers cannot run from the data directory's file system.
    pub data_defect: Option<String>,
    /// SELinux enforces a policy that has no unconfined domain.
    pub is_confined: bool,
    pub files: BTreeMap<PathBuf, FileState>,
    pub config: Option<HostConfig>,
    pub deployed_settings: Option<String>,
    pub unit: Option<String>,
    pub deployed_unit: Option<String>,
    pub ca_certificate: Option<String>,
    pub certificate: Option<String>,
    pub has_ca_key: bool,
    /// This master has been a member of a running cluster.
    pub has_formed: bool,
    /// Checksums by path.
    pub manifests: BTreeMap<String, String>,
    pub installed: Option<InstalledBinary>,
    pub service: Service,
    /// The output of `--version` of the service's process, whose binary may have been replaced since it started.
    pub running_version: Option<String>,
    /// Pods outlive the service.
    pub has_running_pods: bool,
    pub is_enabled: bool,
    pub restart_pending: bool,
}

pub async fn observe_host(remote: &dyn Remote, file: &ClusterFile) -> Result<HostFacts, RemoteError> {
    let config_path = file.config_dir.join(paths::CONFIG);
    let mut script = super::script_with_checksum();
    script
        .set_path("config_dir", &file.config_dir)
        .set_path("data_dir", &file.data_dir)
        .set_path("config", &config_path)
        .set_path("deployed_settings", &file.config_dir.join(paths::DEPLOYED_SETTINGS))
        .set_path("deployed_unit", &file.config_dir.join(paths::DEPLOYED_UNIT))
        .set_path("manifests", &file.manifests_dir())
        .set("binary", paths::BINARY)
        .set("packaged_binary", paths::PACKAGED_BINARY)
        .set("unit", paths::UNIT)
        .set("restart_pending", paths::RESTART_PENDING)
        .code(include_str!("probe.sh"));
    files::inspect_all(&mut script, file);

    let sent = jiff::Timestamp::now().as_second();
    let output = remote.run(&script).await?;
    parse(&output, sent..=jiff::Timestamp::now().as_second())
        .map_err(|source| RemoteError::InvalidConfig { path: config_path, source })
}

/// `local_time` spans the probe. Fails if the host's configuration is invalid.
fn parse(output: &str, local_time: RangeInclusive<i64>) -> Result<HostFacts, ConfigFileError> {
    let all = |key: &'static str| output.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '));
    let optional = |key| all(key).next().map(str::to_owned);
    let text = |key| optional(key).unwrap_or_default();
    let flag = |key| optional(key).is_some();
    let bytes = |key| STANDARD.decode(optional(key)?).ok();
    let file = |key| bytes(key).map(|content| String::from_utf8_lossy(&content).into_owned());
    let free = |key| text(key).parse::<u64>().unwrap_or(0).saturating_mul(1024);
    let ports = |key| all(key).filter_map(|port| u16::from_str_radix(port, 16).ok()).collect::<Vec<_>>();

    let config = bytes("config").map(|content| HostConfig::parse(&content)).transpose()?;
    let time: i64 = text("time").parse().unwrap_or(0);

    Ok(HostFacts {
        machine: text("machine"),
        architecture: text("architecture"),
        kernel: text("kernel"),
        clock_skew: time.saturating_sub(time.max(*local_time.start()).min(*local_time.end())),
        has_systemd: flag("has-systemd"),
        restic: text("restic"),
        missing_features: all("missing-feature").map(str::to_owned).collect(),
        addresses: all("address").filter_map(|address| address.parse().ok()).collect(),
        listening_ports: ports("listening"),
        bound_udp_ports: ports("bound-udp"),
        wildcard_ports: ports("on-all-addresses"),
        data_free: free("data-free"),
        binary_free: free("binary-free"),
        has_data: flag("has-data"),
        foreign_data: optional("foreign-data"),
        data_defect: optional("data-defect"),
        is_confined: flag("is-confined"),
        files: all("path").filter_map(files::parse_state).collect(),
        networks: all("on-link").filter_map(|network| network.parse().ok()).collect(),
        config,
        deployed_settings: file("deployed-settings"),
        unit: file("unit"),
        deployed_unit: file("deployed-unit"),
        ca_certificate: file("ca"),
        certificate: file("certificate"),
        has_ca_key: flag("has-ca-key"),
        has_formed: flag("has-formed"),
        manifests: all("manifest")
            .filter_map(|line| line.split_once("  ./"))
            .map(|(sha256, path)| (path.to_owned(), sha256.to_owned()))
            .collect(),
        installed: optional("binary").map(|path| InstalledBinary {
            path,
            sha256: text("binary-sha256"),
            version: text("binary-version"),
        }),
        service: match (text("state").as_str(), optional("running-sha256")) {
            // A master is `activating` while it replays its log.
            ("active" | "activating" | "reloading", Some(sha256)) => Service::Running(sha256),
            ("inactive" | "failed" | "", _) => Service::Stopped,
            _ => Service::Changing,
        },
        running_version: optional("running-version").filter(|version| version.starts_with("raftsman ")),
        has_running_pods: flag("has-running-pods"),
        is_enabled: flag("is-enabled"),
        restart_pending: flag("restart-pending"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_not_clock_skew() {
        let skew = |time: i64| parse(&format!("time {time}\n"), 100..=160).unwrap().clock_skew;
        assert_eq!([skew(90), skew(130), skew(200)], [-10, 0, 40]);
    }

    #[test]
    fn process_that_has_not_notified_systemd_is_running() {
        let service = |output: &str| parse(output, 0..=0).unwrap().service;
        assert_eq!(service("state activating\nrunning-sha256 a\n"), Service::Running("a".to_owned()));
        assert_eq!(service("state activating\n"), Service::Changing);
    }

    #[test]
    fn ports_are_hexadecimal_and_kept_by_protocol() {
        let facts = parse("listening 280A\nbound-udp 2118\n", 0..=0).unwrap();
        assert_eq!((facts.listening_ports, facts.bound_udp_ports), (vec![10250], vec![8472]));
    }

    #[test]
    fn invalid_configuration_is_not_an_empty_host() {
        let error = parse(&format!("config {}\n", STANDARD.encode("clustr: a")), 0..=0).unwrap_err();
        assert!(error.to_string().contains("clustr"), "{error}");
    }
}
