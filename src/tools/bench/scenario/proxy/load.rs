//! Runs the load generators and parses their output.

use super::proxies::TLS_HOST;
use super::{Protocol, ProxyOptions};
use anyhow::{Context as _, ensure};
use std::net::SocketAddr;
use tokio::process::Command;

/// The client offers only this, so that both proxies use it.
const CIPHER_SUITE: &str = "TLS_AES_128_GCM_SHA256";

#[derive(Debug, PartialEq)]
pub(super) struct Completed {
    pub requests: u64,
    pub seconds: f64,
}

/// Sends requests for the duration of one measurement.
pub(super) async fn generate(options: &ProxyOptions, proxy: SocketAddr) -> anyhow::Result<Completed> {
    let connections = format!("-c{}", options.connections());
    let seconds = options.seconds.ceil();

    match options.protocol {
        Protocol::Http1 => {
            let mut wrk = Command::new(&options.wrk);
            wrk.args(["-t1", &connections, &format!("-d{seconds}s"), &format!("http://{proxy}/")]);

            let text = output(wrk, "install it (Debian package wrk), or pass --wrk PROGRAM").await?;
            parse_wrk_output(&text).with_context(|| format!("wrk output:\n{text}"))
        }
        Protocol::Http2 => {
            let mut h2load = Command::new("h2load");
            h2load.args(["-t1", &connections, &format!("-m{}", options.streams()), &format!("-D{seconds}")]);
            h2load.args([format!("--tls13-ciphers={CIPHER_SUITE}"), format!("--connect-to={proxy}")]);
            h2load.arg(format!("https://{TLS_HOST}/"));

            let text = output(h2load, "install it (Debian package nghttp2-client)").await?;
            parse_h2load_output(&text, seconds).with_context(|| format!("h2load output:\n{text}"))
        }
    }
}

async fn output(mut command: Command, advice: &str) -> anyhow::Result<String> {
    let output = command.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("run {}: {advice}", command.as_std().get_program().display()))?;

    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Parses the request count and seconds from wrk's output. Any failed request invalidates the measurement.
fn parse_wrk_output(text: &str) -> anyhow::Result<Completed> {
    let failed = text.lines().find(|line| line.contains("Non-2xx") || line.contains("Socket errors"));
    ensure!(failed.is_none(), "requests failed: {}", failed.unwrap_or_default().trim());

    let line = text.lines().find_map(|line| line.trim().split_once(" requests in "));
    let (requests, rest) = line.context("no requests")?;
    let requests = requests.parse()?;
    let seconds = rest.split('s').next().unwrap_or_default().parse()?;
    ensure!(requests > 0 && seconds > 0.0, "no requests");

    Ok(Completed { requests, seconds })
}

/// Any failed request, redirect, or other protocol or cipher suite invalidates the measurement.
fn parse_h2load_output(text: &str, seconds: f64) -> anyhow::Result<Completed> {
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    ensure!(field("Application protocol: ") == "h2", "HTTP/2 was not negotiated");
    ensure!(field("Cipher: ") == CIPHER_SUITE, "{CIPHER_SUITE} was not negotiated");

    let totals = field("requests: ");
    ensure!(totals.ends_with(" 0 failed, 0 errored, 0 timeout"), "requests failed: {totals}");

    let statuses = field("status codes: ");
    ensure!(statuses.ends_with(" 0 3xx, 0 4xx, 0 5xx"), "requests failed: {statuses}");

    let succeeded = totals.split(", ").find_map(|total| total.strip_suffix(" succeeded"));
    let requests = succeeded.context("no requests")?.parse()?;
    ensure!(requests > 0, "no requests");

    Ok(Completed { requests, seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_wrk_output_and_rejects_failures() {
        let text = "Running 2s test @ http://127.0.0.1:1/\n  1 threads and 2 connections\n  1234 requests in 2.00s, 1.00MB read\n\
                    Requests/sec:    617.00\n";
        assert_eq!(parse_wrk_output(text).unwrap(), Completed { requests: 1234, seconds: 2.0 });
        assert!(
            parse_wrk_output(&format!("{text}  Non-2xx or 3xx responses: 3\n"))
                .unwrap_err()
                .to_string()
                .contains(": 3")
        );
        assert!(parse_wrk_output("").is_err());
    }

    #[test]
    fn parses_h2load_output_and_rejects_failures() {
        let text = "Cipher: TLS_AES_128_GCM_SHA256\nApplication protocol: h2\n\
                    requests: 50 total, 60 started, 50 done, 50 succeeded, 0 failed, 0 errored, 0 timeout\n\
                    status codes: 50 2xx, 0 3xx, 0 4xx, 0 5xx\n";
        assert_eq!(parse_h2load_output(text, 2.0).unwrap(), Completed { requests: 50, seconds: 2.0 });

        for (good, bad) in [("0 failed", "10 failed"), ("0 3xx", "10 3xx"), ("h2", "http/1.1"), ("128", "256")] {
            assert!(parse_h2load_output(&text.replace(good, bad), 2.0).is_err(), "{bad}");
        }
    }
}
