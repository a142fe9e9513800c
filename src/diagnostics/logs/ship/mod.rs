//! Delivers logs to external systems, at least once.
//!
//! ```text
//! store -> tracker (a cursor per stream) -> joiner (whole lines, stack traces) -> batch -> sink
//! ```
//!
//! Each sink has one worker, which holds one batch at a time. The store is the only queue, so a slow sink delays
//! nothing else. A host ships the streams that it collected; a master also ships its copies of lost hosts.

mod batch;
mod connection;
mod cursors;
pub mod document;
mod error;
mod http;
mod joiner;
pub mod opensearch;
mod otlp;
mod sink;
mod status;
mod syslog;
#[cfg(test)]
mod tests;
mod tracker;
mod worker;

pub use error::{FileError, ResponseError, SettingsError, SinkError};
pub use status::SinkStatus;

use crate::model::LogReader;
use parking_lot::Mutex;
use raftsman_config::LogSink;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// On a Node: [`Shipper::warnings`], one per line.
pub const WARNINGS_ANNOTATION: &str = "raftsman.io/log-sink-warnings";

/// The names of hosts that are down or gone, and so cannot ship their own logs.
pub type LostHosts = BTreeSet<Arc<str>>;

/// Ships one host's logs to all sinks. A process has one.
pub struct Shipper {
    cluster_id: String,
    cursor_dir: PathBuf,
    sinks: Vec<(LogSink, Arc<Mutex<SinkStatus>>)>,
    lost_hosts: watch::Sender<LostHosts>,
    health_changed: Arc<Notify>,
}

impl Shipper {
    /// Does no I/O. `sinks` must have passed [`LogSink::validate_all`]. `cursor_dir` is created when needed.
    pub fn new(sinks: &[LogSink], cluster_id: &str, cursor_dir: PathBuf) -> Self {
        let with_status = |sink: &LogSink| {
            let status = SinkStatus { name: sink.name.clone(), ..SinkStatus::default() };
            (sink.clone(), Arc::new(Mutex::new(status)))
        };
        Self {
            cluster_id: cluster_id.to_owned(),
            cursor_dir,
            sinks: sinks.iter().map(with_status).collect(),
            lost_hosts: watch::Sender::new(LostHosts::new()),
            health_changed: Arc::default(),
        }
    }

    /// Ships until `stop` is cancelled, then saves the cursors. Returns at once if there is no sink.
    pub async fn run(&self, reader: Arc<dyn LogReader>, stop: CancellationToken) {
        let workers = self.sinks.iter().map(|(config, status)| {
            worker::run(worker::Settings {
                config: config.clone(),
                cluster_id: self.cluster_id.clone(),
                cursor_file: self.cursor_dir.join(format!("{}.json", config.name)),
                reader: reader.clone(),
                status: status.clone(),
                lost_hosts: self.lost_hosts.subscribe(),
                health_changed: self.health_changed.clone(),
                stop: stop.clone(),
            })
        });
        futures::future::join_all(workers).await;
    }

    /// Masters only: ship the copies of these hosts' streams, for as long as they stay in the set.
    pub fn set_lost_hosts(&self, hosts: LostHosts) {
        if *self.lost_hosts.borrow() != hosts {
            self.lost_hosts.send_replace(hosts);
        }
    }

    pub fn status(&self) -> Vec<SinkStatus> {
        self.sinks.iter().map(|(_, status)| status.lock().clone()).collect()
    }

    /// One line for each sink that fails or has recently lost lines.
    pub fn warnings(&self) -> Vec<String> {
        self.status().iter().filter_map(|status| status.warning(SystemTime::now())).collect()
    }

    /// Waits until a sink has started or stopped failing since the previous call. For one caller.
    pub async fn health_changed(&self) {
        self.health_changed.notified().await;
    }

    /// The metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        status::metrics(&self.status())
    }
}
