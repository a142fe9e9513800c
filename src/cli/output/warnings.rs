//! Server warnings. The count is per process, like the standard error that they are printed to.

use anyhow::bail;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

static COUNT: AtomicUsize = AtomicUsize::new(0);
static TREAT_AS_ERRORS: AtomicBool = AtomicBool::new(false);

/// Prints and counts a warning.
pub fn warn(text: &str) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    eprintln!("Warning: {}", super::escape(text));
}

/// Makes the command fail at its end if it received a warning (`--warnings-as-errors`).
pub fn treat_as_errors() {
    TREAT_AS_ERRORS.store(true, Ordering::Relaxed);
}

/// The final result of a command that otherwise succeeded.
///
/// # Errors
/// Warnings were received and are treated as errors.
pub fn check() -> anyhow::Result<()> {
    match COUNT.load(Ordering::Relaxed) {
        0 => Ok(()),
        _ if !TREAT_AS_ERRORS.load(Ordering::Relaxed) => Ok(()),
        1 => bail!("1 warning received"),
        count => bail!("{count} warnings received"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use clap::Parser;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        command: crate::Command,
    }

    const RESPONSE: &str =
        "HTTP/1.1 200 OK\r\nwarning: 299 - \"beware\"\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";

    #[tokio::test]
    async fn warnings_as_errors_fails_command() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = json!({"server": format!("http://{}", listener.local_addr().unwrap())});
        let server = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(RESPONSE.as_bytes()).await.unwrap();
            }
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        let context = json!({"name": "c", "context": {"cluster": "c", "user": "c"}});
        let kubeconfig = json!({
            "current-context": "c", "contexts": [context],
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "c", "user": {}}],
        });
        std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
        let run = async |flags: &str| {
            let line = format!("x get --raw /x --kubeconfig {} {flags}", file.path().display());
            let command = Cli::try_parse_from(line.split_whitespace()).unwrap().command;
            crate::run(command).await
        };
        assert!(run("").await.is_ok());
        let error = run("--warnings-as-errors").await.unwrap_err().to_string();
        assert_eq!(error, "2 warnings received", "the count covers the whole process");
        server.abort();
    }
}
