//! Logging to standard error, filtered by `RAFTSMAN_LOG`.

pub fn init() {
    let filter = tracing_subscriber::EnvFilter::try_from_env("RAFTSMAN_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info,openraft=error,boringtun=off"));
    let writer = || raftsman_util::log_writer::EscapingWriter(std::io::stderr());
    let logger = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(writer);
    // By default a failed write is reported with `eprintln!`, which panics when stderr is a file on a full disk.
    logger.log_internal_errors(false).init();
}
