//! Frozen pods of this host: the warning in `raftsman status`, and `raftsman thaw`. Both work without the API.

use anyhow::{Context, bail};
use clap::Args;
use raftsman_api::fencing::{FrozenReport, thaw_request_path};
use raftsman_config::HostConfig;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

pub use raftsman_config::DEFAULT_CONFIG;

/// The agent polls for the request every second.
const THAW_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `raftsman thaw`.
#[derive(Debug, Args)]
#[command(
    after_help = "A node that reaches neither a leader nor its witnesses freezes the pods that a leader could replace. \
                        Thaw them only if you know that the masters are down: if they run, a pod may run twice. \
                        Fencing resumes when a leader answers."
)]
pub struct ThawOptions {
    /// Path to the host configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
}

fn read_report(data_dir: &Path) -> anyhow::Result<FrozenReport> {
    let path = FrozenReport::path(data_dir);
    match std::fs::read(&path) {
        Ok(json) => serde_json::from_slice(&json).with_context(|| format!("cannot parse {}", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(FrozenReport::default()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn warning(node: &str, config: &Path, report: &FrozenReport) -> Option<String> {
    if report.thawed {
        return Some(format!("Node {node} was thawed manually: its pods run unfenced until a leader responds."));
    }
    (!report.pods.is_empty()).then(|| {
        format!(
            "Node {node} lost contact with the leader and its witnesses, and has frozen {}. They continue when a leader \
             responds. If the masters are down, `raftsman thaw --config {}` lets them run now, except those with \
             fenced volumes.",
            report.pods.join(", "),
            config.display()
        )
    })
}

/// Warns on standard error if the host with this configuration has frozen pods. Silent where there is no such host, or the
/// user may not read its files.
pub fn warn(config: &Path) {
    let Ok(host) = HostConfig::read(config) else { return };
    if let Some(text) = read_report(&host.data_dir).ok().and_then(|report| warning(&host.name, config, &report)) {
        eprintln!("Warning: {text}");
    }
}

/// Orders the host's agent to thaw its frozen pods, and waits until it has.
///
/// # Errors
/// The host's files cannot be read or written, or its agent does not respond.
pub async fn thaw(options: ThawOptions) -> anyhow::Result<ExitCode> {
    let host = HostConfig::read(&options.config)
        .with_context(|| format!("host configuration {}", options.config.display()))?;
    let frozen = read_report(&host.data_dir)?.pods;
    if frozen.is_empty() {
        raftsman_client::outln!("The agent of {} reports no frozen pods; nothing was changed.", host.name);
        return Ok(ExitCode::SUCCESS);
    }

    let request = thaw_request_path(&host.data_dir);
    std::fs::write(&request, "").with_context(|| format!("cannot write {}", request.display()))?;

    let thawed = async {
        while !read_report(&host.data_dir)?.pods.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    let result = tokio::time::timeout(THAW_TIMEOUT, thawed).await;

    // An agent that has seen the request has removed it.
    let unseen = std::fs::remove_file(&request).is_ok();
    match result {
        Ok(result) => result?,
        Err(_) if unseen => bail!("the agent of {} does not respond: start raftsman on this host first", host.name),
        Err(_) => bail!("some pods of {} are still frozen: see the agent's log", host.name),
    }

    raftsman_client::outln!("Thawed {}. Fencing resumes when a leader responds.", frozen.join(", "));
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_the_pods_and_the_command() {
        let text = |report| warning("n1", Path::new("/c.yaml"), &report).unwrap_or_default();
        assert_eq!(text(FrozenReport::default()), "");
        let frozen = text(FrozenReport { pods: vec!["x/db-0".to_owned()], thawed: false });
        assert!(frozen.contains("x/db-0") && frozen.contains("`raftsman thaw --config /c.yaml`"), "{frozen}");
        assert!(text(FrozenReport { pods: Vec::new(), thawed: true }).contains("unfenced"));
    }
}
