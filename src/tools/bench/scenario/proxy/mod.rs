//! `bench proxy`: requests per CPU second of the built-in proxy and of nginx, in front of the same two backends.

mod backends;
mod load;
mod proxies;

use super::{median, store::parse_seconds};
use crate::report::{Machine, print};
use anyhow::Context as _;
use load::Completed;
use proxies::{Proxy, Setup};
use raftsman_client::output::columns;
use serde::Serialize;
use std::path::PathBuf;

/// Concurrent requests on each HTTP/2 connection.
const HTTP2_STREAMS: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Protocol {
    /// HTTP/1.1 without TLS, from wrk
    Http1,
    /// HTTP/2 over TLS 1.3, from h2load
    Http2,
}

/// Settings of `bench proxy`.
#[derive(Debug, clap::Args)]
pub struct ProxyOptions {
    /// Directory for configurations and logs; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also measure this nginx binary, interleaved
    #[arg(long, value_name = "PROGRAM")]
    nginx: Option<PathBuf>,
    /// The wrk load generator (Debian package wrk)
    #[arg(long, value_name = "PROGRAM", default_value = "wrk")]
    wrk: PathBuf,
    /// The protocol between the clients and the proxy
    #[arg(long, value_enum, default_value = "http1")]
    protocol: Protocol,
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 5.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of client connections [default: 200, or 20 with HTTP/2]
    #[arg(long)]
    connections: Option<usize>,
    /// Response size in bytes
    #[arg(long, default_value_t = 1024)]
    bytes: usize,
    /// Enable access logging in both proxies
    #[arg(long)]
    log: bool,
}

impl ProxyOptions {
    fn connections(&self) -> usize {
        self.connections.unwrap_or(match self.protocol {
            Protocol::Http1 => 200,
            Protocol::Http2 => 20,
        })
    }

    fn streams(&self) -> usize {
        match self.protocol {
            Protocol::Http1 => 1,
            Protocol::Http2 => HTTP2_STREAMS,
        }
    }
}

#[derive(Debug, Clone, Serialize)]
struct ProxyResult {
    system: &'static str,
    requests: u64,
    per_second: f64,
    cpu_us: f64,
    per_cpu_second: f64,
}

#[derive(Debug, Serialize)]
struct ProxyReport {
    machine: Machine,
    protocol: Protocol,
    connections: usize,
    /// Concurrent requests on each connection.
    streams: usize,
    bytes: usize,
    rows: Vec<ProxyResult>,
    medians: Vec<ProxyResult>,
    /// raftsman's requests per CPU second divided by nginx's.
    ratio: Option<f64>,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn proxy(options: &ProxyOptions) -> anyhow::Result<()> {
    let directory = tempfile::Builder::new().prefix("bench-proxy-").tempdir_in(&options.dir)?;
    let setup = Setup::new(options, directory.path(), backends::start_backends(options.bytes)?)?;

    let mut proxies = vec![setup.start_raftsman()?];
    if let Some(binary) = &options.nginx {
        proxies.push(setup.start_nginx(binary)?);
    }
    for proxy in &mut proxies {
        proxy.wait_until_ready().await?;
    }

    let machine = Machine::current();
    let mut rows = Vec::new();
    for _ in 0..options.rounds.max(1) {
        for proxy in &mut proxies {
            rows.push(measure(options, proxy).await?);
        }
    }

    let medians: Vec<ProxyResult> = proxies.iter().filter_map(|proxy| median_row(&rows, proxy.system)).collect();
    let ratio = super::pair(&medians).map(|(ours, other)| ours.per_cpu_second / other.per_cpu_second.max(1.0));
    let report = ProxyReport {
        machine,
        protocol: options.protocol,
        connections: options.connections(),
        streams: options.streams(),
        bytes: options.bytes,
        rows,
        medians,
        ratio,
    };
    print(&table(&report), &report, options.json.as_deref())
}

/// The round with the median CPU time.
fn median_row(rows: &[ProxyResult], system: &str) -> Option<ProxyResult> {
    let of_system = || rows.iter().filter(|row| row.system == system);
    let target = median(of_system().map(|row| row.cpu_us).collect());
    of_system().find(|row| row.cpu_us.total_cmp(&target).is_eq()).cloned()
}

async fn measure(options: &ProxyOptions, proxy: &mut Proxy) -> anyhow::Result<ProxyResult> {
    let before = proxy.process.usage().cpu;
    let completed = load::generate(options, proxy.address).await;
    let cpu = proxy.process.usage().cpu.saturating_sub(before).as_secs_f64();

    proxy.process.check_running()?;
    let Completed { requests, seconds } = completed.context(proxy.system)?;

    Ok(ProxyResult {
        system: proxy.system,
        requests,
        per_second: requests as f64 / seconds,
        cpu_us: cpu * 1e6 / requests as f64,
        per_cpu_second: requests as f64 / cpu.max(1e-6),
    })
}

fn table(report: &ProxyReport) -> String {
    let mut rows = vec![["PROXY", "REQUESTS/S", "CPU µs/REQUEST", "REQUESTS/CPU SECOND"].map(str::to_owned)];
    rows.extend(report.medians.iter().map(|row| {
        let [per_second, cpu, per_cpu] = [row.per_second, row.cpu_us, row.per_cpu_second];
        [row.system.to_owned(), format!("{per_second:.0}"), format!("{cpu:.1}"), format!("{per_cpu:.0}")]
    }));
    let mut text = columns(&rows);
    if let Some(ratio) = report.ratio {
        text.push_str(&format!("\nraftsman / nginx, requests per CPU second: {ratio:.2}\n"));
    }

    let ProxyReport { machine, protocol, connections, streams, bytes, .. } = report;
    let clients = match protocol {
        Protocol::Http1 => format!("HTTP/1.1, {connections} connections"),
        Protocol::Http2 => format!("HTTP/2 over TLS, {connections} connections with {streams} streams each"),
    };
    text.push_str(&format!("\n{clients}, responses of {bytes} bytes, one worker each; {machine}\n"));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_compares_both() {
        let row = |system, cpu_us: f64| ProxyResult {
            system,
            requests: 1,
            per_second: 1.0,
            cpu_us,
            per_cpu_second: 1e6 / cpu_us,
        };

        let rows = vec![row("raftsman", 10.0), row("raftsman", 30.0), row("raftsman", 20.0)];
        assert_eq!(median_row(&rows, "raftsman").unwrap().cpu_us, 20.0);

        let report = ProxyReport {
            machine: Machine::current(),
            protocol: Protocol::Http1,
            connections: 2,
            streams: 1,
            bytes: 3,
            rows: Vec::new(),
            medians: vec![row("raftsman", 20.0), row("nginx", 10.0)],
            ratio: Some(0.5),
        };
        assert!(table(&report).contains("per CPU second: 0.50"));
    }
}
