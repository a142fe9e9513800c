//! Logging to standard error, filtered by `RAFTSMAN_LOG`.

use raftsman_logs::collect::ProcessLog;
use raftsman_util::log_file::{RotatingWriter, STDERR_FILE_VARIABLE};
use raftsman_util::log_writer::EscapingWriter;
use std::path::PathBuf;
use std::sync::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};

const DEFAULT_FILTER: &str = "info,openraft=error,boringtun=off";

pub fn init() {
    install(stderr());
}

/// For a process whose standard error is this file, which nothing else limits.
pub fn init_for_file(path: PathBuf) {
    install(rotated_stderr(path));
}

/// Also queues every line for the host's log store.
pub fn init_for_host() -> ProcessLog {
    let (queue, process_log) = ProcessLog::channel();
    let stored = move || EscapingWriter(queue.clone());
    let stderr = std::env::var_os(STDERR_FILE_VARIABLE).map_or_else(stderr, |path| rotated_stderr(path.into()));

    install(BoxMakeWriter::new(stored.and(stderr)));
    process_log
}

fn stderr() -> BoxMakeWriter {
    BoxMakeWriter::new(|| EscapingWriter(std::io::stderr()))
}

fn rotated_stderr(path: PathBuf) -> BoxMakeWriter {
    BoxMakeWriter::new(Mutex::new(EscapingWriter(RotatingWriter::new(std::io::stderr(), path))))
}

fn install(writer: BoxMakeWriter) {
    let configured = std::env::var("RAFTSMAN_LOG").ok();
    let filter = configured
        .and_then(|filter| EnvFilter::builder().parse(with_quiet_openraft(filter)).ok())
        .unwrap_or_else(|| EnvFilter::new(DEFAULT_FILTER));
    let logger = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(writer);
    // By default a failed write is reported with `eprintln!`, which panics when stderr is a file on a full disk.
    logger.log_internal_errors(false).init();
}

/// Exempts openraft from a global `info` unless the filter names it. At that level it logs every heartbeat.
fn with_quiet_openraft(filter: String) -> String {
    let is_info = filter.split(',').any(|directive| directive.trim().eq_ignore_ascii_case("info"));
    if is_info && !filter.contains("openraft") { format!("openraft=error,{filter}") } else { filter }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn global_info_does_not_log_heartbeats() {
        let filter = "info,raftsman_store=debug";
        assert_eq!(with_quiet_openraft(filter.into()), format!("openraft=error,{filter}"));
        for filter in ["debug", "off", "raftsman_store=info", "info,openraft=info"] {
            assert_eq!(with_quiet_openraft(filter.into()), filter);
        }
    }
}
