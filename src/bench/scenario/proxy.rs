//! `bench proxy`: requests per CPU second of the built-in proxy and of nginx, in front of the same two backends.

use super::{median, store::parse_seconds};
use crate::cluster::Process;
use crate::report::{Machine, print};
use anyhow::{Context, ensure};
use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftsman_client::output::columns;
use raftsman_util::task;
use serde::Serialize;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a proxy may take to start listening.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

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
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 5.0, value_parser = parse_seconds)]
    seconds: f64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of client connections
    #[arg(long, default_value_t = 200)]
    connections: usize,
    /// Response size in bytes
    #[arg(long, default_value_t = 1024)]
    bytes: usize,
    /// Enable access logging in both proxies
    #[arg(long)]
    log: bool,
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
    connections: usize,
    bytes: usize,
    rows: Vec<ProxyResult>,
    medians: Vec<ProxyResult>,
    /// raftsman's requests per CPU second divided by nginx's.
    ratio: Option<f64>,
}

struct Proxy {
    system: &'static str,
    process: Process,
    address: SocketAddr,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn proxy(options: &ProxyOptions) -> anyhow::Result<()> {
    let directory = tempfile::Builder::new().prefix("bench-proxy-").tempdir_in(&options.dir)?;
    let pods = start_backends(options.bytes)?;
    let mut proxies = vec![start_raftsman(options, directory.path(), &pods)?];
    if let Some(binary) = &options.nginx {
        proxies.push(start_nginx(options, binary, directory.path(), &pods)?);
    }
    for proxy in &mut proxies {
        wait_until_listening(proxy).await?;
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
    let (connections, bytes) = (options.connections, options.bytes);
    let report = ProxyReport { machine, connections, bytes, rows, medians, ratio };
    print(&table(&report), &report, options.json.as_deref())
}

/// The round with the median CPU time.
fn median_row(rows: &[ProxyResult], system: &str) -> Option<ProxyResult> {
    let of_system = || rows.iter().filter(|row| row.system == system);
    let target = median(of_system().map(|row| row.cpu_us).collect());
    of_system().find(|row| row.cpu_us.total_cmp(&target).is_eq()).cloned()
}

/// Starts a backend server with two addresses, on a thread that runs until this process exits.
fn start_backends(bytes: usize) -> anyhow::Result<[SocketAddr; 2]> {
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let addresses = [listeners[0].local_addr()?, listeners[1].local_addr()?];
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let text = Bytes::from("x".repeat(bytes));
    let serve = move || {
        runtime.block_on(async {
            let [first, second] = listeners.map(|listener| serve_backend(listener, text.clone()));
            tokio::join!(first, second)
        })
    };
    std::thread::Builder::new().name("pods".to_owned()).spawn(serve)?;
    Ok(addresses)
}

async fn serve_backend(listener: TcpListener, text: Bytes) -> anyhow::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let text = text.clone();
        let service = service_fn(move |_: http::Request<hyper::body::Incoming>| {
            std::future::ready(Ok::<_, Infallible>(Response::new(Full::new(text.clone()))))
        });
        task::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

/// Starts the built-in proxy with its objects in a file. It gets one worker, like nginx.
fn start_raftsman(options: &ProxyOptions, directory: &Path, pods: &[SocketAddr; 2]) -> anyhow::Result<Proxy> {
    let slices: Vec<String> = pods
        .iter()
        .enumerate()
        .map(|(number, pod)| {
            format!(
                "---\nkind: EndpointSlice\nmetadata: {{ name: web-{number}, namespace: default, labels: {{ \
                 kubernetes.io/service-name: web }} }}\naddressType: IPv4\nports: [{{ port: {} }}]\nendpoints: [{{ addresses: \
                 ['{}'] }}]\n",
                pod.port(),
                pod.ip()
            )
        })
        .collect();
    let objects = format!(
        "kind: IngressClass\nmetadata: {{ name: bench }}\nspec: {{ controller: raftsman.io/ingress }}\n---\n\
         kind: Service\nmetadata: {{ name: web, namespace: default }}\nspec: {{ ports: [{{ port: 80 }}] }}\n---\n\
         kind: Ingress\nmetadata: {{ name: web, namespace: default }}\nspec:\n  ingressClassName: bench\n  rules:\n  - http: {{ \
         paths: [{{ path: /, pathType: Prefix, backend: {{ service: {{ name: web, port: {{ number: 80 }} }} }} }}] }}\n{}",
        slices.concat()
    );
    let file = directory.join("objects.yaml");
    std::fs::write(&file, objects)?;
    let [address, tls, status] = [free_address()?, free_address()?, free_address()?];
    let arguments = [
        "gateway".to_owned(),
        format!("--objects={}", file.display()),
        format!("--http=80:{}", address.port()),
        format!("--https=443:{}", tls.port()),
        format!("--status-port={}", status.port()),
        format!("--access-log={}", if options.log { "combined" } else { "off" }),
        "--workers=1".to_owned(),
    ];
    let process = Process::spawn(&std::env::current_exe()?, &arguments, &directory.join("raftsman.log"))?;
    Ok(Proxy { system: "raftsman", process, address })
}

fn start_nginx(
    options: &ProxyOptions,
    binary: &Path,
    directory: &Path,
    pods: &[SocketAddr; 2],
) -> anyhow::Result<Proxy> {
    let (address, dir) = (free_address()?, directory.display());
    let log = if options.log { format!("{dir}/nginx-access.log") } else { "off".to_owned() };
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .iter()
        .map(|kind| format!("  {kind}_temp_path {dir}/nginx-{kind};\n"))
        .collect();
    let [first, second] = pods;
    let text = format!(
        "daemon off; master_process off; worker_processes 1; pid {dir}/nginx.pid; error_log {dir}/nginx-error.log;\n\
         events {{ worker_connections 8192; }}\n\
         http {{\n{temporary}  access_log {log}; keepalive_requests 1000000000;\n\
         upstream web {{ server {first}; server {second}; keepalive 1024; keepalive_requests 1000000000; }}\n\
         server {{\n    listen {address} backlog=4096;\n    location / {{\n\
         proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection \"\"; proxy_set_header Host $host;\n\
         proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;\n\
         proxy_set_header X-Forwarded-Host $host;\n    }}\n  }}\n}}\n"
    );
    let file = directory.join("nginx.conf");
    std::fs::write(&file, text)?;
    let arguments = ["-p".to_owned(), dir.to_string(), "-c".to_owned(), file.display().to_string()];
    let process = Process::spawn(binary, &arguments, &directory.join("nginx.log"))?;
    Ok(Proxy { system: "nginx", process, address })
}

async fn wait_until_listening(proxy: &mut Proxy) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;
    while tokio::net::TcpStream::connect(proxy.address).await.is_err() {
        proxy.process.check_running().with_context(|| format!("{} is not running", proxy.system))?;
        ensure!(tokio::time::Instant::now() < deadline, "{} is not listening", proxy.system);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn measure(options: &ProxyOptions, proxy: &mut Proxy) -> anyhow::Result<ProxyResult> {
    let before = proxy.process.usage().cpu;
    let output = tokio::process::Command::new(&options.wrk)
        .args(["-t1", &format!("-c{}", options.connections), &format!("-d{}s", options.seconds.ceil())])
        .arg(format!("http://{}/", proxy.address))
        .kill_on_drop(true)
        .output()
        .await;
    let output = output.with_context(|| {
        format!("run {}: install it (Debian package wrk), or pass --wrk PROGRAM", options.wrk.display())
    })?;
    let cpu = proxy.process.usage().cpu.saturating_sub(before).as_secs_f64();
    proxy.process.check_running()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let (requests, seconds) =
        parse_wrk_output(&text).with_context(|| format!("{}: wrk output:\n{text}", proxy.system))?;
    Ok(ProxyResult {
        system: proxy.system,
        requests,
        per_second: requests as f64 / seconds,
        cpu_us: cpu * 1e6 / requests as f64,
        per_cpu_second: requests as f64 / cpu.max(1e-6),
    })
}

/// Parses the request count and seconds from wrk's output. Any failed request invalidates the measurement.
fn parse_wrk_output(text: &str) -> anyhow::Result<(u64, f64)> {
    let failed = text.lines().find(|line| line.contains("Non-2xx") || line.contains("Socket errors"));
    ensure!(failed.is_none(), "requests failed: {}", failed.unwrap_or_default().trim());
    let line = text.lines().find_map(|line| line.trim().split_once(" requests in "));
    let (requests, rest) = line.context("no requests")?;
    let seconds = rest.split('s').next().unwrap_or_default();
    let (requests, seconds) = (requests.parse()?, seconds.parse()?);
    ensure!(requests > 0 && seconds > 0.0, "no requests");
    Ok((requests, seconds))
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
    let (connections, bytes) = (report.connections, report.bytes);
    text.push_str(&format!(
        "\n{connections} connections, responses of {bytes} bytes, one worker each; {}\n",
        report.machine
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_wrk_output_and_rejects_failures() {
        let text = "Running 2s test @ http://127.0.0.1:1/\n  1 threads and 2 connections\n  1234 requests in 2.00s, 1.00MB read\n\
                    Requests/sec:    617.00\n";
        assert_eq!(parse_wrk_output(text).unwrap(), (1234, 2.0));
        assert!(
            parse_wrk_output(&format!("{text}  Non-2xx or 3xx responses: 3\n"))
                .unwrap_err()
                .to_string()
                .contains(": 3")
        );
        assert!(parse_wrk_output("").is_err());
    }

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
            connections: 2,
            bytes: 3,
            rows: Vec::new(),
            medians: vec![row("raftsman", 20.0), row("nginx", 10.0)],
            ratio: Some(0.5),
        };
        assert!(table(&report).contains("per CPU second: 0.50"));
    }
}
