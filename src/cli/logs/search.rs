//! Logs of whatever fits: of a namespace or of the whole cluster, by labels, by node, and only lines that match.

use crate::connect::{Cluster, Failure};
use crate::logs::LogsOptions;
use crate::logs::arrivals::Arrivals;
use crate::logs::follow::{Follower, running};
use crate::output::{Finish, cannot_print, print_error};
use anyhow::{Context, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use serde_json::Value;
use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Nodes that are read at a time. Each has its own limit, so that one that is down takes no turns from the others.
const CONCURRENT_NODES: usize = 16;
const CONCURRENT_LOGS_PER_NODE: usize = 8;
/// When nothing has arrived for this long, the lines found so far are printed without waiting for the silent nodes.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A master may go down while it sends one.
const ATTEMPTS: usize = 3;

/// Prints.
pub(super) async fn run(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<ExitCode> {
    let mut arrivals = Arrivals::new(cluster, options);
    let pods = arrivals.list().await?;
    if options.follow {
        return follow(cluster, options, &pods, arrivals).await;
    }
    if pods.is_empty() {
        eprintln!("No pods found");
    }
    let mut finish = Finish::default();
    find(cluster, options, &pods, print, |error| finish.error(&error)).await;
    Ok(finish.code())
}

/// Passes the wanted lines of these pods to `emit`, sorted by time. Lines of a node that stalls follow in a later batch.
pub(super) async fn find(
    cluster: &Cluster,
    options: &LogsOptions,
    pods: &[Value],
    mut emit: impl FnMut(&[Line]),
    report: impl FnMut(anyhow::Error),
) {
    let mut by_node: BTreeMap<&str, Vec<(&Value, String)>> = BTreeMap::new();
    for pod in pods {
        let containers = started(pod, options).into_iter().map(|container| (pod, container));
        by_node.entry(pod["spec"]["nodeName"].as_str().unwrap_or_default()).or_default().extend(containers);
    }
    let search = Search { cluster, options, last_progress: Cell::new(Instant::now()) };
    let mut nodes =
        stream::iter(by_node).map(|(node, sources)| search.node(node, sources)).buffer_unordered(CONCURRENT_NODES);
    let mut flush = |found: &mut Vec<Line>| {
        // Lines of one container keep their order, whatever its clock did.
        found.sort_by(|a, b| (a.time, &a.label).cmp(&(b.time, &b.label)));
        emit(found);
        found.clear();
    };
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    loop {
        tokio::select! {
            next = nodes.next() => {
                let Some((lines, failed)) = next else { break };
                found.extend(lines);
                errors.extend(failed);
            }
            () = sleep_until(search.last_progress.get() + STALL_TIMEOUT), if !found.is_empty() => {
                if search.last_progress.get().elapsed() >= STALL_TIMEOUT {
                    flush(&mut found);
                }
            }
        }
    }
    flush(&mut found);
    // Last, where they do not scroll out of sight.
    errors.into_iter().for_each(report);
}

/// What the concurrent reads of one search share.
struct Search<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    /// When a response or a line last arrived.
    last_progress: Cell<Instant>,
}

impl Search<'_> {
    /// Reads the logs of one node, and gives up on all of them once the node turns out to be unreachable.
    async fn node(&self, node: &str, sources: Vec<(&Value, String)>) -> (Vec<Line>, Vec<anyhow::Error>) {
        let (total, mut unread) = (sources.len(), sources.len());
        let logs = stream::iter(sources).map(|(pod, container)| lines(self, pod, container));
        let mut logs = logs.buffer_unordered(CONCURRENT_LOGS_PER_NODE);
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        while let Some(log) = logs.next().await {
            match log {
                Ok(lines) => found.extend(lines),
                Err(error) if error.downcast_ref().is_some_and(Failure::is_node_unreachable) => {
                    errors.push(error.context(format!("{unread} of the {total} logs on node {node} were not read")));
                    break;
                }
                Err(error) => errors.push(error),
            }
            unread -= 1;
        }
        (found, errors)
    }
}

/// A line that was found.
pub(super) struct Line {
    /// When it was written, or the one before it if it does not say.
    time: Timestamp,
    /// Whose it is.
    pub(super) label: String,
    /// With its end.
    pub(super) text: Vec<u8>,
}

/// What lines begin with, for each container in a colour of its own where somebody looks at a terminal.
pub(super) fn shown(label: &str) -> String {
    if std::env::var_os("NO_COLOR").is_some() || !std::io::stdout().is_terminal() {
        return label.to_owned();
    }
    let sum = label.bytes().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    format!("\x1b[{}m{}\x1b[0m ", 31 + sum % 6, label.trim_end())
}

fn print(lines: &[Line]) {
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let written = lines.iter().try_for_each(|line| {
        out.write_all(shown(&line.label).as_bytes())?;
        out.write_all(&line.text)
    });
    if let Err(error) = written.and_then(|()| out.flush()) {
        cannot_print(&error);
    }
}

/// The containers of a pod that have a log.
fn started(pod: &Value, options: &LogsOptions) -> Vec<String> {
    let has_log = |status: &&Value| {
        let (now, before) = (&status["state"], &status["lastState"]["terminated"]);
        if options.previous {
            before.is_object()
        } else {
            now["running"].is_object() || now["terminated"].is_object() || before.is_object()
        }
    };
    let names = statuses(pod).filter(has_log).filter_map(|status| status["name"].as_str());
    names.filter(|name| options.looks_into(name)).map(str::to_owned).collect()
}

fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| pod["status"][list].as_array().into_iter().flatten())
}

/// The lines of one container that are wanted.
async fn lines(search: &Search<'_>, pod: &Value, container: String) -> anyhow::Result<Vec<Line>> {
    let (cluster, options) = (search.cluster, search.options);
    let label = label(pod, options, &container);
    let path = Follower::new(cluster, options, pod, container).path();
    let mut attempt = 1;
    loop {
        match read(search, &path, &label).await {
            Err(Broken::Midway(_)) if attempt < ATTEMPTS => attempt += 1,
            Err(Broken::Midway(error) | Broken::Refused(error)) => return Err(error).context(label.trim().to_owned()),
            Ok(found) => return Ok(found),
        }
    }
}

fn label(pod: &Value, options: &LogsOptions, container: &str) -> String {
    let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
    options.label(text("namespace"), text("name"), container)
}

/// Why a log was not read to its end.
enum Broken {
    /// The connection broke: another master has it too.
    Midway(anyhow::Error),
    Refused(anyhow::Error),
}

async fn read(search: &Search<'_>, path: &str, label: &str) -> Result<Vec<Line>, Broken> {
    let (cluster, options) = (search.cluster, search.options);
    let mut lines = match cluster.lines(path, "*/*").await {
        Ok(lines) => lines,
        // The pod has gone since it was listed.
        Err(error) if error.code() == Some(404) => return Ok(Vec::new()),
        Err(error) => return Err(Broken::Refused(error.into())),
    };
    search.last_progress.set(Instant::now());
    let (mut found, mut time, mut left) = (Vec::new(), Timestamp::MIN, options.limit());
    while let Some(line) = lines.next().await.map_err(|reason| Broken::Midway(anyhow::Error::msg(reason)))? {
        search.last_progress.set(Instant::now());
        let split = line.iter().position(|byte| *byte == b' ').unwrap_or(line.len());
        let said = line.get(..split).and_then(|said| std::str::from_utf8(said).ok()?.parse().ok());
        time = said.unwrap_or(time);
        let plain = if said.is_some() { line.get(split + 1..).unwrap_or_default() } else { &line[..] };
        if !options.wants(plain) || left == Some(0) {
            continue;
        }
        let mut text = if options.timestamps { line.to_vec() } else { plain.to_vec() };
        text.truncate(left.and_then(|left| usize::try_from(left).ok()).unwrap_or(usize::MAX));
        left = left.map(|left| left.saturating_sub(text.len() as u64));
        // The next line is another container's.
        if !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        found.push(Line { time, label: label.to_owned(), text });
    }
    Ok(found)
}

/// Goes on with all of them, and with those that begin later.
async fn follow(
    cluster: &Cluster,
    options: &LogsOptions,
    pods: &[Value],
    mut arrivals: Arrivals<'_>,
) -> anyhow::Result<ExitCode> {
    let mut following = Following { cluster, options, known: HashSet::new(), logs: FuturesUnordered::new() };
    for pod in pods {
        following.add(pod, false)?;
    }
    loop {
        tokio::select! {
            pod = arrivals.next() => following.add(&pod?, true)?,
            Some(ended) = following.logs.next(), if !following.logs.is_empty() => {
                if let Err(error) = ended {
                    print_error(&error);
                }
            }
        }
    }
}

struct Following<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    /// Containers by their ids: one that starts again has another.
    known: HashSet<String>,
    logs: FuturesUnordered<LocalBoxFuture<'a, anyhow::Result<()>>>,
}

impl Following<'_> {
    /// Follows the containers of a pod that run and are not followed yet; new ones from their first line on.
    fn add(&mut self, pod: &Value, new: bool) -> anyhow::Result<()> {
        let (cluster, options) = (self.cluster, self.options);
        for name in statuses(pod).filter_map(|status| status["name"].as_str()).filter(|name| options.looks_into(name)) {
            let Some((id, _)) = running(pod, name).filter(|(id, _)| !id.is_empty()) else { continue };
            if !self.known.insert(id.to_owned()) {
                continue;
            }
            ensure!(
                self.logs.len() < options.most(),
                "more than {} logs are to be followed at once: say which, by -n, -l, --node or -c, or allow more by --max-log-requests",
                options.most()
            );
            let follower = Follower::new(cluster, options, pod, name.to_owned());
            let mut follower = if new { follower.whole() } else { follower };
            self.logs.push(async move { follower.run().await }.boxed_local());
        }
        Ok(())
    }
}
