//! `raftsman support-bundle`: writes what the hosts report to one archive.
//!
//! The archive has mode 0600 and never replaces a file. It contains:
//!
//! - `problems.txt`: each host or part that is missing, and why.
//! - `status.txt`: the masters, as in `raftsman status`.
//! - `cluster/`: summaries in `nodes.json`, `pods.json` and `events.json`, and the serving master's `metrics.txt`.
//! - `hosts/NAME/`: `config.yaml`, `log` and `system.txt`; for a master also `raft.json` and the store's `metrics.txt`.
//!   The configuration is the one that the process runs with, or with `--local` the file.

mod archive;
mod remote;

use crate::frozen::DEFAULT_CONFIG;
use anyhow::{Context as _, bail};
use archive::Bundle;
use clap::Args;
use raftsman_client::duration_flags::parse_duration;
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::pluralize;
use raftsman_client::output::warnings::warn;
use raftsman_config::ConfigFileError;
use raftsman_support::{HostReport, LogSource};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Options of `raftsman support-bundle`.
#[derive(Debug, Args)]
pub struct SupportBundleOptions {
    /// The archive to create [default: raftsman-support-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Collect from these hosts only
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Stop collecting after this time, and write what has arrived
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    timeout: Duration,
    /// Collect from this machine only, without contacting a master
    #[arg(long, conflicts_with = "hosts")]
    local: bool,
    /// With --local, the host's configuration file [default: /etc/raftsman/config.yaml]
    #[arg(long, value_name = "FILE", requires = "local")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// Writes the bundle. A part that is missing is a warning, because a bundle is most needed when hosts are down.
///
/// # Errors
/// The file exists or cannot be written, or no master accepts the request.
pub async fn run(options: &SupportBundleOptions) -> anyhow::Result<ExitCode> {
    let name = format!("raftsman-support-{}", jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    let path = options.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let mut bundle = Bundle::create(&path, name)?;

    if options.local {
        collect_local(options.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG)), &mut bundle).await?;
    } else {
        remote::collect(options, &mut bundle).await?;
    }

    let (hosts, problems) = bundle.finish()?;
    problems.iter().for_each(|problem| warn(problem));

    let hosts = pluralize(hosts as u64, "host");
    raftsman_client::outln!("Wrote {} with {hosts}. Review it before you share it.", path.display());
    Ok(ExitCode::SUCCESS)
}

async fn collect_local(path: &Path, bundle: &mut Bundle) -> anyhow::Result<()> {
    let config = match raftsman_config::read_config_file::<Value>(path) {
        Ok(config) => config,
        Err(ConfigFileError::Io(error)) => {
            bail!("{}: {error}; run as root, and name the host's configuration with --config", path.display())
        }
        // The parser's message may quote the file.
        Err(_) => {
            bundle.note_problem(&format!("{} is not valid YAML, and is left out", path.display()));
            Value::Null
        }
    };

    let name = config["name"].as_str().unwrap_or("local").to_owned();
    let report = HostReport::collect(config, LogSource::of_host(path)).await;
    bundle.add_host(&name, &report).context("failed to write the bundle")
}
