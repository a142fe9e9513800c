//! `bench logs`: collects, copies, ships and searches one container's log, and lets rsyslog forward the same file.
//!
//! The receivers run in this process, so raftsman's CPU time includes theirs. rsyslog's does not.

use crate::cluster::{Process, own_usage};
use crate::report::{Machine, print};
use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use http_body_util::{BodyExt as _, Full};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftsman_client::output::columns;
use raftsman_config::{LogSink, LogSinkKind, LogsConfig};
use raftsman_logs::collect::{ContainerCollector, ContainerInstance};
use raftsman_logs::host::{HostLogs, blocking};
use raftsman_logs::model::{ContainerSource, LogReader, NamespaceRef, WorkloadRef};
use raftsman_logs::replicate::{self, CopyTargets, Ingest, Target};
use raftsman_logs::search::{LogHost, LogSearchService};
use raftsman_logs::ship::Shipper;
use raftsman_logs::store::{Limits, Store};
use raftsman_proto::v1::log_copies_server::{LogCopies, LogCopiesServer};
use raftsman_proto::v1::{AppendLogsRequest, AppendLogsResponse, LogLineBatch, LogReadRange, ReadLogLinesRequest};
use raftsman_util::task::{self, SpawnBoxed};
use serde::Serialize;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

const LINE_BYTES: usize = 256;
const CLUSTER_ID: &str = "c-0123456789abcdef";
const HOST: &str = "n1";
const POD_UID: &str = "7d9c1f0e-5a52-4c0b-9f6e-2b1d8a3c4e5f";

/// Occurs only in the last line.
const RARE_WORD: &str = "OutOfMemoryError";

/// A measurement fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Settings of `bench logs`.
#[derive(Debug, clap::Args)]
pub struct LogsOptions {
    /// Directory for the log file and the stores; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also measure this rsyslogd binary, which forwards the same file over TCP
    #[arg(long, value_name = "PROGRAM")]
    rsyslog: Option<PathBuf>,
    /// Number of lines of 256 bytes; the default is 1 GiB
    #[arg(long, default_value_t = 1 << 22, value_parser = clap::value_parser!(u64).range(1..))]
    lines: u64,
}

#[derive(Debug, Serialize)]
struct LogsRow {
    work: &'static str,
    seconds: f64,
    cpu_seconds: f64,
}

#[derive(Debug, Serialize)]
struct LogsReport {
    machine: Machine,
    lines: u64,
    rows: Vec<LogsRow>,
}

struct Stopwatch {
    start: Instant,
    cpu: Duration,
}

impl Stopwatch {
    fn start() -> Self {
        Self { start: Instant::now(), cpu: own_usage().cpu }
    }

    fn row(&self, work: &'static str) -> LogsRow {
        let cpu_seconds = own_usage().cpu.saturating_sub(self.cpu).as_secs_f64();
        LogsRow { work, seconds: self.start.elapsed().as_secs_f64(), cpu_seconds }
    }
}

/// Runs the benchmark and prints the report.
pub(crate) async fn logs(options: &LogsOptions) -> anyhow::Result<()> {
    let temporary = tempfile::Builder::new().prefix("bench-logs-").tempdir_in(&options.dir)?;
    let directory = std::path::absolute(temporary.path())?;
    let lines = options.lines;
    let file = directory.join(format!("pods/shop_web-0_{POD_UID}/web/0.log"));
    write_log(&file, lines).with_context(|| format!("write {}", file.display()))?;

    let machine = Machine::current();
    let store = open_store(&directory.join("node"))?;
    let mut rows = vec![collect_and_copy(&directory, &store, lines).await?];
    for kind in [LogSinkKind::OpenSearch, LogSinkKind::Otlp, LogSinkKind::Syslog] {
        rows.push(ship(&directory, &store, kind, lines).await?);
    }
    rows.push(search(store).await?);
    if let Some(binary) = &options.rsyslog {
        rows.push(forward_with_rsyslog(binary, &directory, &file, lines).await?);
    }

    let report = LogsReport { machine, lines, rows };
    print(&table(&report), &report, options.json.as_deref())
}

/// Writes an access log in the CRI format. Its random IDs keep it from compressing unrealistically well.
fn write_log(path: &Path, lines: u64) -> anyhow::Result<()> {
    std::fs::create_dir_all(path.parent().context("no parent directory")?)?;
    let mut file = BufWriter::new(File::create(path)?);
    let second = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S").to_string();

    for number in 0..lines {
        let (trace, user): (u128, u32) = rand::random();
        let message = if number + 1 == lines { RARE_WORD } else { "request completed" };
        let mut text = format!(
            "level=info msg=\"{message}\" seq={number} trace={trace:032x} method=GET path=/api/v1/users/{user}/orders \
             status=200 duration_ms={} agent=\"Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) \
             Chrome/126.0.0.0 Safari/537.36\" referrer=https://shop.example.com/account/orders",
            user % 1000
        );
        text.truncate(LINE_BYTES);
        writeln!(file, "{second}.{:09}Z stdout F {text}", number.min(999_999_999))?;
    }

    Ok(file.flush()?)
}

fn open_store(directory: &Path) -> anyhow::Result<Arc<Store>> {
    Ok(Store::open(directory, Limits { max_bytes: 1 << 40, ..Limits::default() })?)
}

fn describe(instance: &ContainerInstance) -> Option<ContainerSource> {
    (instance.pod_uid == POD_UID).then(|| ContainerSource {
        namespace: NamespaceRef { name: "shop".to_owned(), uid: Some(POD_UID.to_owned()) },
        pod: "web-0".to_owned(),
        pod_uid: POD_UID.to_owned(),
        container: instance.container.clone(),
        is_default: true,
        restart_count: instance.restart_count,
        image: "registry.example.com/shop/web:1.2.3".to_owned(),
        labels: [("app".to_owned(), "web".to_owned())].into(),
        workload: Some(WorkloadRef { kind: "StatefulSet".to_owned(), name: "web".to_owned() }),
    })
}

/// Polls `progress` until it reaches `lines`.
async fn wait_for(lines: u64, progress: &mut dyn FnMut() -> anyhow::Result<u64>) -> anyhow::Result<()> {
    let mut done = 0;
    let mut changed = Instant::now();
    while done < lines {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let now_done = progress()?;
        if now_done != done {
            done = now_done;
            changed = Instant::now();
        }

        ensure!(changed.elapsed() < STALL_TIMEOUT, "no progress after {done} of {lines} lines");
    }

    Ok(())
}

/// A master's copy service, without TLS and without a rate limit.
struct CopyReceiver(Arc<Ingest>);

#[async_trait::async_trait]
impl LogCopies for CopyReceiver {
    async fn append(&self, request: Request<AppendLogsRequest>) -> Result<Response<AppendLogsResponse>, Status> {
        let ingest = self.0.clone();
        let request = request.into_inner();
        blocking(move || ingest.append(HOST, &request, &Ok)).await.map(Response::new)
    }
}

struct OneMaster(SocketAddr);

#[async_trait::async_trait]
impl CopyTargets for OneMaster {
    fn list(&self) -> Vec<Target> {
        vec![Target { address: self.0.to_string(), is_in_same_zone: false }]
    }

    async fn connect(&self, address: &str) -> Result<Channel, raftsman_logs::replicate::ConnectError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        Ok(endpoint.connect().await?)
    }
}

async fn collect_and_copy(directory: &Path, store: &Arc<Store>, lines: u64) -> anyhow::Result<LogsRow> {
    let copies = open_store(&directory.join("master"))?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let targets = Arc::new(OneMaster(listener.local_addr()?));
    let service = LogCopiesServer::new(CopyReceiver(Arc::new(Ingest::new(copies.clone(), u64::MAX))));
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let server = Server::builder().add_service(service).serve_with_incoming(incoming);

    let logs = HostLogs::new(store.clone(), HOST, CLUSTER_ID, LogsConfig::default());
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    tasks.spawn_boxed(async move { drop(server.await) });
    tasks.spawn_boxed(replicate::run(logs.clone(), targets));
    tasks.spawn_boxed(ContainerCollector::new(logs, directory.join("pods"), Box::new(describe)).run());
    wait_for(lines, &mut || Ok(copies.streams().iter().map(|stream| stream.extent.end_offset).sum())).await?;

    let is_whole = |store: &Store| store.streams().iter().all(|stream| stream.extent.first_offset == 0);
    ensure!(is_whole(store) && is_whole(&copies), "{} has too little free space", directory.display());
    Ok(stopwatch.row("collect, compress and copy"))
}

async fn ship(directory: &Path, store: &Arc<Store>, kind: LogSinkKind, lines: u64) -> anyhow::Result<LogsRow> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (name, scheme, work) = match kind {
        LogSinkKind::OpenSearch => ("bulk", "http", "ship: bulk API"),
        LogSinkKind::Otlp => ("otlp", "http", "ship: OTLP/HTTP"),
        LogSinkKind::Syslog => ("syslog", "tcp", "ship: syslog"),
    };
    let sink = LogSink::new(name, kind, &format!("{scheme}://{}", listener.local_addr()?));

    let mut receiver = JoinSet::new();
    if kind == LogSinkKind::Syslog {
        receiver.spawn_boxed(discard_tcp(listener, None));
    } else {
        receiver.spawn_boxed(discard_http(listener));
    }

    let shipper = Shipper::new(&[sink], CLUSTER_ID, directory.join("cursors"));
    let mut shipped = || -> anyhow::Result<u64> {
        let status = shipper.status().pop().unwrap_or_default();
        ensure!(status.error.is_none(), "{work}: {}", status.error.unwrap_or_default());
        Ok(status.shipped)
    };

    let stopwatch = Stopwatch::start();
    tokio::select! {
        () = shipper.run(store.clone(), Default::default()) => anyhow::bail!("{work}: the shipper stopped"),
        result = wait_for(lines, &mut shipped) => result.map(|()| stopwatch.row(work)),
    }
}

/// Acknowledges bulk and OTLP requests.
async fn discard_http(listener: TcpListener) {
    async fn respond(request: http::Request<hyper::body::Incoming>) -> hyper::Result<http::Response<Full<Bytes>>> {
        let is_bulk = request.uri().path() == "/_bulk";
        let body = request.into_body().collect().await?.to_bytes();

        let mut response = String::new();
        if is_bulk {
            let items = r#"{"create":{"status":201}},"#.repeat(count_lines(&body) / 2);
            response = format!(r#"{{"items":[{}]}}"#, items.trim_end_matches(','));
        }
        Ok(http::Response::new(Full::new(response.into())))
    }

    while let Ok((stream, _)) = listener.accept().await {
        task::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)));
    }
}

/// Reads one connection at a time, and counts its lines if asked to.
async fn discard_tcp(listener: TcpListener, lines: Option<Arc<AtomicU64>>) {
    let mut buffer = vec![0; 1 << 20];
    while let Ok((mut stream, _)) = listener.accept().await {
        while let Ok(length @ 1..) = stream.read(&mut buffer).await {
            if let Some(lines) = &lines {
                lines.fetch_add(count_lines(&buffer[..length]) as u64, Ordering::Relaxed);
            }
        }
    }
}

/// Everything that the benchmark sends as text is ASCII.
fn count_lines(bytes: &[u8]) -> usize {
    std::str::from_utf8(bytes).map_or(0, |text| text.matches('\n').count())
}

async fn search(store: Arc<Store>) -> anyhow::Result<LogsRow> {
    let stream = store.streams().pop().context("nothing was collected")?;
    let host = stream.info.id.host.to_string();
    let key = stream.info.id.key.to_string();
    let ranges = vec![LogReadRange { host, key, start: 0, end: stream.extent.end_offset }];
    let request = ReadLogLinesRequest { query: format!("text={RARE_WORD}"), ranges, ..Default::default() };

    let stopwatch = Stopwatch::start();
    let batches: Vec<LogLineBatch> = LogHost::read(&LogSearchService::new(store), request).try_collect().await?;

    let match_count: usize = batches.iter().map(|batch| batch.lines.len()).sum();
    ensure!(match_count == 1, "the search found {match_count} lines instead of 1");
    Ok(stopwatch.row("search for a word"))
}

/// rsyslog neither parses the lines nor adds metadata.
async fn forward_with_rsyslog(binary: &Path, directory: &Path, file: &Path, lines: u64) -> anyhow::Result<LogsRow> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let dir = directory.display();
    let file = file.display();
    let port = listener.local_addr()?.port();
    let config = format!(
        "global(workDirectory=\"{dir}\")\nmodule(load=\"imfile\")\n\
         input(type=\"imfile\" file=\"{file}\" tag=\"web\")\n\
         if $inputname == \"imfile\" then action(type=\"omfwd\" protocol=\"tcp\" target=\"127.0.0.1\" port=\"{port}\")\n"
    );
    std::fs::write(directory.join("rsyslog.conf"), config)?;

    let received = Arc::new(AtomicU64::new(0));
    let mut receiver = JoinSet::new();
    receiver.spawn_boxed(discard_tcp(listener, Some(received.clone())));

    let start = Instant::now();
    let arguments = ["-n".to_owned(), "-iNONE".to_owned(), format!("-f{dir}/rsyslog.conf")];
    let mut process = Process::spawn(binary, &arguments, &directory.join("rsyslog.log"))?;
    let mut forwarded = || process.check_running().map(|()| received.load(Ordering::Relaxed));
    wait_for(lines, &mut forwarded).await.context("rsyslog")?;

    let seconds = start.elapsed().as_secs_f64();
    let cpu_seconds = process.usage().cpu.as_secs_f64();
    Ok(LogsRow { work: "rsyslog: imfile to TCP", seconds, cpu_seconds })
}

fn table(report: &LogsReport) -> String {
    let rate = |seconds: f64| {
        if seconds > 0.0 { format!("{:.0}", report.lines as f64 / seconds) } else { "-".to_owned() }
    };
    let mut rows = vec![["WORK", "SECONDS", "LINES/S", "LINES/CPU SECOND"].map(str::to_owned)];
    for row in &report.rows {
        rows.push([row.work.to_owned(), format!("{:.2}", row.seconds), rate(row.seconds), rate(row.cpu_seconds)]);
    }
    let LogsReport { lines, machine, .. } = report;
    format!("{}\n{lines} lines of {LINE_BYTES} bytes, in the page cache; {machine}\n", columns(&rows))
}
