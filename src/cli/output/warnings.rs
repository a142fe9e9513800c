//! What servers warn of. There is one count for the process, as there is one standard error that they go to.

use anyhow::bail;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

static SAID: AtomicUsize = AtomicUsize::new(0);
static ARE_ERRORS: AtomicBool = AtomicBool::new(false);

/// Says it.
pub fn warn(text: &str) {
    SAID.fetch_add(1, Ordering::Relaxed);
    eprintln!("Warning: {}", super::escape(text));
}

/// A command that was warned fails at its end (`--warnings-as-errors`).
pub fn are_errors() {
    ARE_ERRORS.store(true, Ordering::Relaxed);
}

/// How a command ends that did all it was to do.
///
/// # Errors
/// It was warned, and that is an error.
pub fn judge() -> anyhow::Result<()> {
    match SAID.load(Ordering::Relaxed) {
        0 => Ok(()),
        _ if !ARE_ERRORS.load(Ordering::Relaxed) => Ok(()),
        1 => bail!("1 warning received"),
        several => bail!("{several} warnings received"),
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
    struct Line {
        #[command(subcommand)]
        command: crate::Command,
    }

    const ANSWER: &str =
        "HTTP/1.1 200 OK\r\nwarning: 299 - \"beware\"\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";

    #[tokio::test]
    async fn who_was_warned_fails_where_that_is_asked_for() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = json!({"server": format!("http://{}", listener.local_addr().unwrap())});
        let server = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(ANSWER.as_bytes()).await.unwrap();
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
            let command = Line::try_parse_from(line.split_whitespace()).unwrap().command;
            crate::run(command).await
        };
        assert!(run("").await.is_ok());
        let error = run("--warnings-as-errors").await.unwrap_err().to_string();
        assert_eq!(error, "2 warnings received", "it counts what the process was told");
        server.abort();
    }
}
