//! Searches the logs of existing pods by reading each of them.

use crate::logs::LogsOptions;
use crate::logs::escaping::Escaping;
use crate::logs::follow::{Follower, running_instance};
use crate::logs::pod_watch::PodWatch;
use anyhow::{Context, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::{ErrorReporter, exit_on_write_error, print_error};
use serde_json::Value;
use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Nodes read concurrently. Each has its own request limit, so that a dead node does not starve the others.
const CONCURRENT_NODES: usize = 16;
const CONCURRENT_LOGS_PER_NODE: usize = 8;
/// When nothing has arrived for this long, the lines found so far are printed without waiting for the silent nodes.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts per log: a master may fail mid-response.
const MAX_ATTEMPTS: usize = 3;

pub(super) async fn run(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<ExitCode> {
    let mut pod_watch = PodWatch::new(cluster, options);
    let pods = pod_watch.list().await?;
    if options.follow {
        return follow(cluster, options, &pods, pod_watch).await;
    }

    if pods.is_empty() {
        eprintln!("No pods found");
    }

    let mut errors = ErrorReporter::default();
    find(cluster, options, &pods, |lines| print(lines, options.escaping()), |error| errors.report(&error)).await;
    if !options.searches_retained_logs() && (pods.is_empty() || !errors.is_clean()) {
        eprintln!("With --limit, --since or --grep, the search includes deleted pods and dead nodes.");
    }

    Ok(errors.exit_code())
}

/// Passes the wanted lines of these pods to `emit`, sorted by time. Lines of a node that stalls follow in a later batch.
pub(super) async fn find(
    cluster: &Cluster,
    options: &LogsOptions,
    pods: &[Value],
    mut emit: impl FnMut(&[MatchedLine]),
    report: impl FnMut(anyhow::Error),
) {
    let mut by_node: BTreeMap<&str, Vec<(&Value, String)>> = BTreeMap::new();
    for pod in pods {
        let containers = containers_with_logs(pod, options).into_iter().map(|container| (pod, container));
        by_node.entry(pod["spec"]["nodeName"].as_str().unwrap_or_default()).or_default().extend(containers);
    }

    let search = Search { cluster, options, last_progress: Cell::new(Instant::now()) };
    let mut nodes =
        stream::iter(by_node).map(|(node, sources)| search.read_node(node, sources)).buffer_unordered(CONCURRENT_NODES);

    let mut flush = |matches: &mut Vec<MatchedLine>| {
        // Lines of one container keep their order, whatever its clock did.
        matches.sort_by(|a, b| (a.time, &a.label).cmp(&(b.time, &b.label)));
        emit(matches);
        matches.clear();
    };

    let mut matches = Vec::new();
    let mut errors = Vec::new();
    loop {
        tokio::select! {
            next = nodes.next() => {
                let Some((lines, failed)) = next else { break };
                matches.extend(lines);
                errors.extend(failed);
            }
            () = sleep_until(search.last_progress.get() + STALL_TIMEOUT), if !matches.is_empty() => {
                if search.last_progress.get().elapsed() >= STALL_TIMEOUT {
                    flush(&mut matches);
                }
            }
        }
    }

    flush(&mut matches);
    // Report errors last, so that they do not scroll out of sight.
    errors.into_iter().for_each(report);
}

/// State shared by the concurrent reads of one search.
struct Search<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    /// When a response or a line last arrived.
    last_progress: Cell<Instant>,
}

impl Search<'_> {
    /// Reads the logs of one node, and gives up on all of them once the node turns out to be unreachable.
    async fn read_node(&self, node: &str, sources: Vec<(&Value, String)>) -> (Vec<MatchedLine>, Vec<anyhow::Error>) {
        let total = sources.len();
        let mut unread = sources.len();
        let logs = stream::iter(sources).map(|(pod, container)| read_with_retries(self, pod, container));
        let mut logs = logs.buffer_unordered(CONCURRENT_LOGS_PER_NODE);

        let mut matches = Vec::new();
        let mut errors = Vec::new();
        while let Some(log) = logs.next().await {
            match log {
                Ok(lines) => matches.extend(lines),
                Err(error) if error.downcast_ref().is_some_and(ClientError::is_node_unreachable) => {
                    errors.push(error.context(format!("{unread} of the {total} logs on node {node} were not read")));
                    break;
                }
                Err(error) => errors.push(error),
            }
            unread -= 1;
        }

        (matches, errors)
    }
}

pub(super) struct MatchedLine {
    /// The line's timestamp, or the previous line's if it has none.
    time: Timestamp,
    /// Prefix that names the container.
    pub(super) label: String,
    /// Includes the newline.
    pub(super) text: Vec<u8>,
}

/// Gives each container's label its own color if standard output is a terminal.
pub(super) fn colorize(label: &str) -> String {
    if std::env::var_os("NO_COLOR").is_some() || !std::io::stdout().is_terminal() {
        return label.to_owned();
    }
    let sum = label.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    format!("\x1b[{}m{}\x1b[0m ", 31 + sum % 6, label.trim_end())
}

fn print(lines: &[MatchedLine], escaping: Escaping) {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let written = lines.iter().try_for_each(|line| escaping.write(&mut out, &colorize(&line.label), &line.text));
    if let Err(error) = written.and_then(|()| out.flush()) {
        exit_on_write_error(&error);
    }
}

fn containers_with_logs(pod: &Value, options: &LogsOptions) -> Vec<String> {
    let has_log = |status: &&Value| {
        let now = &status["state"];
        let before = &status["lastState"]["terminated"];
        if options.previous {
            return before.is_object();
        }

        // A container whose pod ended before it could start is reported as terminated, too.
        let has_exited = now["terminated"].is_object() && now["terminated"]["reason"] != "ContainerStatusUnknown";
        now["running"].is_object() || has_exited || before.is_object()
    };
    let names = statuses(pod).filter(has_log).filter_map(|status| status["name"].as_str());
    names.filter(|name| options.includes_container(name)).map(str::to_owned).collect()
}

pub(super) fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| pod["status"][list].as_array().into_iter().flatten())
}

/// Reads the matching lines of one container.
async fn read_with_retries(search: &Search<'_>, pod: &Value, container: String) -> anyhow::Result<Vec<MatchedLine>> {
    let cluster = search.cluster;
    let options = search.options;
    let label = label(pod, options, &container);
    let path = Follower::new(cluster, options, pod, container).path();

    let mut attempt = 1;
    loop {
        match read(search, &path, &label).await {
            Err(ReadError::Disconnected(_)) if attempt < MAX_ATTEMPTS => attempt += 1,
            Err(ReadError::Disconnected(error) | ReadError::RequestFailed(error)) => {
                return Err(error).context(label.trim().to_owned());
            }
            Ok(matches) => return Ok(matches),
        }
    }
}

fn label(pod: &Value, options: &LogsOptions, container: &str) -> String {
    let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
    options.label(text("namespace"), text("name"), container)
}

/// Why a log was not read to its end.
enum ReadError {
    /// The connection broke; retry on another master.
    Disconnected(anyhow::Error),
    RequestFailed(anyhow::Error),
}

async fn read(search: &Search<'_>, path: &str, label: &str) -> Result<Vec<MatchedLine>, ReadError> {
    let cluster = search.cluster;
    let options = search.options;
    let mut lines = match cluster.lines(path, "*/*").await {
        Ok(lines) => lines,
        // The pod was deleted after it was listed.
        Err(error) if error.code() == Some(404) => return Ok(Vec::new()),
        Err(error) => return Err(ReadError::RequestFailed(error.into())),
    };
    search.last_progress.set(Instant::now());

    let mut matches = Vec::new();
    let mut time = Timestamp::MIN;
    let mut remaining = options.byte_limit();
    while let Some(line) = lines.next().await.map_err(|error| ReadError::Disconnected(error.into()))? {
        search.last_progress.set(Instant::now());

        let split = line.iter().position(|byte| *byte == b' ').unwrap_or(line.len());
        let timestamp = line.get(..split).and_then(|timestamp| std::str::from_utf8(timestamp).ok()?.parse().ok());
        time = timestamp.unwrap_or(time);
        let message = if timestamp.is_some() { line.get(split + 1..).unwrap_or_default() } else { &line[..] };
        if !options.matches_line(message) || remaining == Some(0) {
            continue;
        }

        let mut text = if options.timestamps { line.to_vec() } else { message.to_vec() };
        text.truncate(remaining.and_then(|remaining| usize::try_from(remaining).ok()).unwrap_or(usize::MAX));
        remaining = remaining.map(|remaining| remaining.saturating_sub(text.len() as u64));
        // Terminate the line, as another container's may follow.
        if !text.ends_with(b"\n") {
            text.push(b'\n');
        }

        matches.push(MatchedLine { time, label: label.to_owned(), text });
    }

    Ok(matches)
}

/// Follows all containers, including those that start later.
async fn follow(
    cluster: &Cluster,
    options: &LogsOptions,
    pods: &[Value],
    mut pod_watch: PodWatch<'_>,
) -> anyhow::Result<ExitCode> {
    let mut following = FollowSet { cluster, options, container_ids: HashSet::new(), logs: FuturesUnordered::new() };
    for pod in pods {
        following.add(pod, Start::AsRequested)?;
    }

    loop {
        tokio::select! {
            pod = pod_watch.next() => following.add(&pod?, Start::FirstLine)?,
            Some(ended) = following.logs.next(), if !following.logs.is_empty() => {
                if let Err(error) = ended {
                    print_error(&error);
                }
            }
        }
    }
}

/// Where a followed log starts.
#[derive(Clone, Copy)]
enum Start {
    /// At `--tail` or `--since`.
    AsRequested,
    /// For a container that started after the command.
    FirstLine,
}

struct FollowSet<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    /// IDs of the containers seen so far. A restarted container has a new ID.
    container_ids: HashSet<String>,
    logs: FuturesUnordered<LocalBoxFuture<'a, anyhow::Result<()>>>,
}

impl FollowSet<'_> {
    /// Follows the pod's running containers that are not followed yet.
    fn add(&mut self, pod: &Value, start: Start) -> anyhow::Result<()> {
        let cluster = self.cluster;
        let options = self.options;

        for name in
            statuses(pod).filter_map(|status| status["name"].as_str()).filter(|name| options.includes_container(name))
        {
            let Some(id) = running_instance(pod, name).map(|instance| instance.id).filter(|id| !id.is_empty()) else {
                continue;
            };
            if !self.container_ids.insert(id.to_owned()) {
                continue;
            }

            ensure!(
                self.logs.len() < options.max_streams(),
                "cannot follow more than {} logs at once: narrow the selection with -n, -l, --node or -c, or raise --max-log-requests",
                options.max_streams()
            );

            let follower = Follower::new(cluster, options, pod, name.to_owned());
            let mut follower = match start {
                Start::AsRequested => follower,
                Start::FirstLine => follower.starting_at_beginning(),
            };
            self.logs.push(async move { follower.run().await }.boxed_local());
        }

        Ok(())
    }
}
