//! What every command does at the start and the end of its process.

use std::process::ExitCode;

/// Set by `build.rs`.
pub const VERSION: &str = env!("BUILD_VERSION");

pub fn block_on(work: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    install_tls()?;
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(work)
}

pub fn install_tls() -> anyhow::Result<()> {
    let provider = rustls::crypto::CryptoProvider::clone(&raftsman_util::tls::provider());
    anyhow::ensure!(provider.install_default().is_ok(), "a TLS provider is already installed");
    Ok(())
}

/// A process that keeps freed memory still works, so this does not stop it from starting.
pub fn warn_if_heap_is_not_purged(result: std::io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "failed to configure the allocator; freed memory may stay resident");
    }
}

pub fn print_error(error: &anyhow::Error) {
    eprintln!("error: {}", raftsman_client::output::format_error(error));
}

pub fn report_error(error: &anyhow::Error) -> ExitCode {
    print_error(error);
    ExitCode::FAILURE
}
