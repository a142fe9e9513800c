//! Collects a host's configuration, log and system facts.

use crate::{LogSource, config};
use raftsman_proto::v1::support_server::Support;
use raftsman_proto::v1::{HostReportRequest, HostReportResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use tonic::{Request, Response, Status};

/// The limit on an encoded [`HostReport`].
pub const MAX_REPORT_BYTES: usize = 8 << 20;

/// None of these has secrets, unlike `/proc/cmdline` or the list of mounts.
const SYSTEM_FILES: [&str; 9] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/meminfo",
    "/proc/net/dev",
];

/// The texts of one host. Fixed fields rather than file names, so that a host cannot choose paths in the archive.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    pub config: String,
    pub system: String,
    pub log: String,
    /// Masters only: the member's own view of Raft, as JSON.
    pub raft: String,
    /// Masters only: the metrics of Raft and the store.
    pub metrics: String,
    /// The items that could not be collected, each with the reason.
    pub problems: Vec<String>,
}

impl HostReport {
    /// `config` is the host's configuration, which need not be valid.
    pub async fn collect(config: Value, log: LogSource) -> Self {
        let log = log.tail().await;
        let assembled = tokio::task::spawn_blocking(move || {
            let (redacted, scrubber) = config::redact(&config);
            Self {
                config: serde_yaml::to_string(&redacted).unwrap_or_default(),
                system: system_facts(redacted["dataDir"].as_str().map(Path::new)),
                log: scrubber.scrub(log.as_deref().unwrap_or_default()),
                problems: log.err().map(|error| format!("log: {error}")).into_iter().collect(),
                ..Self::default()
            }
        });

        let failed = |_| Self { problems: vec!["internal error; see the host's log".to_owned()], ..Self::default() };
        assembled.await.unwrap_or_else(failed)
    }

    pub fn to_response(&self) -> Response<HostReportResponse> {
        Response::new(HostReportResponse { report: json!(self).to_string().into() })
    }
}

fn system_facts(data_dir: Option<&Path>) -> String {
    let version = raftsman_util::version::current();
    let architecture = std::env::consts::ARCH;
    let mut text = format!("raftsman {version} on {architecture}\ntime: {}\n", jiff::Timestamp::now());

    if let Some(Ok(disk)) = data_dir.map(nix::sys::statvfs::statvfs) {
        let mebibytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size()) >> 20;
        let free = mebibytes(disk.blocks_available());
        let total = mebibytes(disk.blocks());
        text += &format!("dataDir: {free} of {total} MiB and {} inodes free\n", disk.files_available());
    }

    for path in SYSTEM_FILES {
        let content = std::fs::read_to_string(path).unwrap_or_else(|error| format!("{error}\n"));
        text += &format!("\n# {path}\n{content}");
    }

    text
}

/// The gRPC service `Support` of a node, with its configuration. Its server must admit masters only.
#[derive(Clone)]
pub struct ReportService(pub Value);

#[tonic::async_trait]
impl Support for ReportService {
    async fn host_report(&self, _: Request<HostReportRequest>) -> Result<Response<HostReportResponse>, Status> {
        Ok(HostReport::collect(self.0.clone(), LogSource::of_this_process()).await.to_response())
    }
}
