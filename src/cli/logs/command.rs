//! Flags of `raftsman logs`, and selection of the pods and containers.

use crate::logs::escaping::Escaping;
use crate::logs::follow::Follower;
use crate::logs::retained::{self, Outcome};
use crate::logs::search;
use crate::pods::{default_container, list_by_selector, resolve_pods};
use crate::resources::{escape, query};
use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::duration_flags::{parse_duration, parse_timeout};
use raftsman_client::kubeconfig::Target;
use raftsman_client::output::print_error;
use raftsman_logs::model::UnixNanos;
use raftsman_logs::search::api::{SourceKind, parse_time, unix_nanos};
use raftsman_logs::search::{Instance, Query};
use regex::bytes::Regex;
use serde_json::Value;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Default `--tail` for a selector or a search.
const DEFAULT_TAIL_LINES: i64 = 10;
/// Default `--max-log-requests` for a search.
const MAX_SEARCH_STREAMS: usize = 200;

/// `raftsman logs`.
#[derive(Debug, Clone, Args)]
pub struct LogsOptions {
    #[command(flatten)]
    pub(super) target: Target,
    /// POD or TYPE/NAME, optionally followed by the container
    #[arg(value_name = "POD CONTAINER", num_args = 0..=2)]
    what: Vec<String>,
    /// Print the logs of all pods in all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Print the logs of all pods on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Print only lines that match this regular expression; without a name, search all pods. Prefix `(?i)` to ignore
    /// case
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    grep: Option<Regex>,
    /// Print only lines that contain this text
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,
    /// Ignore case in --text and --grep
    #[arg(short, long)]
    ignore_case: bool,
    /// Print only JSON lines with this field, such as `level=error` or `http.status!=200`; repeatable
    #[arg(long, value_name = "PATH=VALUE")]
    field: Vec<String>,
    /// Also print this many lines before and after each match
    #[arg(short = 'C', long, value_name = "N")]
    context_lines: Option<usize>,
    /// Print the logs of all past and present pods of this workload
    #[arg(long, value_name = "[KIND/]NAME", conflicts_with = "what")]
    workload: Option<String>,
    /// Print retained Kubernetes Events instead of the logs of containers
    #[arg(long, conflicts_with_all = ["what", "hosts", "node"])]
    events: bool,
    /// Print the logs of raftsman itself instead of those of containers; --node selects a host
    #[arg(long, conflicts_with = "what")]
    hosts: bool,
    /// Print only lines before this time (RFC 3339), or older than this duration
    #[arg(long, value_name = "TIME", value_parser = parse_until, conflicts_with = "follow")]
    until: Option<UnixNanos>,
    /// Print only the newest N matching lines of all containers together
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<OutputFormat>,
    /// Stream new lines as they are written
    #[arg(short, long)]
    pub(super) follow: bool,
    /// Container name
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Print the logs of all containers
    #[arg(long)]
    all_containers: bool,
    /// Print the logs of all pods that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Print the logs of the previous instance of the container
    #[arg(short, long)]
    pub(super) previous: bool,
    /// Print the logs of all pods of a workload
    #[arg(long)]
    all_pods: bool,
    /// Number of recent lines to print; -1 for all [default: 10 per container with a selector or a search, else all]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    tail: Option<i64>,
    /// Print only lines newer than this duration, such as 10s, 2m or 3h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Print only lines after this time (RFC 3339)
    #[arg(long, value_name = "TIME")]
    pub(super) since_time: Option<String>,
    /// Include a timestamp on each line
    #[arg(long)]
    pub(super) timestamps: bool,
    /// Prefix each line with the pod and container name
    #[arg(long)]
    prefix: bool,
    /// Continue with the other logs if one cannot be read
    #[arg(long)]
    ignore_errors: bool,
    /// With --follow, the maximum number of concurrent logs [default: 5, or 200 without a name]
    #[arg(long, value_name = "N")]
    max_log_requests: Option<usize>,
    /// How long to wait for a workload's pod to be running
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_timeout)]
    pod_running_timeout: Duration,
    /// Accepted for compatibility with kubectl; masters always verify their nodes
    #[arg(long, hide = true)]
    insecure_skip_tls_verify_backend: bool,
    /// Maximum number of bytes to print
    #[arg(long, value_name = "BYTES")]
    limit_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// One object per line, with its source
    Json,
}

fn parse_until(text: &str) -> Result<UnixNanos, &'static str> {
    let ago = || unix_nanos(Timestamp::now()).checked_sub(parse_duration(text).ok()?.as_nanos().try_into().ok()?);
    parse_time(text).or_else(ago).ok_or("expected a time such as 2026-01-02T15:04:05Z, or a duration such as 10m")
}

/// Replaces kubectl's plural and short names in `TYPE/NAME`. The workload may be gone, and so may its CRD.
fn with_kind(workload: &str) -> anyhow::Result<String> {
    let Some((kind, name)) = workload.split_once('/') else { return Ok(workload.to_owned()) };
    let kind = match kind.split('.').next().unwrap_or(kind) {
        "deploy" | "deployments" => "Deployment",
        "sts" | "statefulsets" => "StatefulSet",
        "ds" | "daemonsets" => "DaemonSet",
        "rs" | "replicasets" => "ReplicaSet",
        "rc" | "replicationcontrollers" => "ReplicationController",
        "jobs" => "Job",
        "cj" | "cronjobs" => "CronJob",
        "svc" | "service" | "services" => bail!("{workload}: retained logs have no Service; select its pods with -l"),
        other => other,
    };
    Ok(format!("{kind}/{name}"))
}

fn parse_pattern(text: &str) -> Result<Regex, regex::Error> {
    Regex::new(text)
}

impl LogsOptions {
    fn is_multi_pod(&self) -> bool {
        self.selector.is_some() || self.all_pods
    }

    /// Whether pods are selected by `-A`, `--node` or a filter rather than by name.
    pub(super) fn is_search(&self) -> bool {
        self.what.is_empty()
            && (self.all_namespaces || self.node.is_some() || self.grep.is_some() || self.needs_retained_logs())
    }

    /// Without a filter on lines or time, `-A` and `--node` mean what runs now. Only the node knows which instance is the
    /// previous one if the latest has written nothing.
    pub(super) fn searches_retained_logs(&self) -> bool {
        let has_filter = self.grep.is_some() || self.since_seconds().is_some() || self.since_time.is_some();
        self.needs_retained_logs() || (self.is_search() && has_filter && !self.previous)
    }

    /// Scripts rely on the exact bytes from the flags that also work without retained logs.
    pub(super) fn escaping(&self) -> Escaping {
        match (self.needs_retained_logs(), std::io::stdout().is_terminal()) {
            (true, _) => Escaping::All,
            (false, true) => Escaping::KeepColors,
            (false, false) => Escaping::None,
        }
    }

    fn exit_code(&self, code: ExitCode) -> ExitCode {
        if self.ignore_errors { ExitCode::SUCCESS } else { code }
    }

    /// Whether a flag is given that the logs of existing pods cannot serve.
    pub(super) fn needs_retained_logs(&self) -> bool {
        self.narrows_retained_logs()
            || self.ignore_case
            || self.context_lines.is_some()
            || self.workload.is_some()
            || self.events
            || self.hosts
            || self.output.is_some()
    }

    fn narrows_retained_logs(&self) -> bool {
        self.text.is_some() || !self.field.is_empty() || self.until.is_some() || self.limit.is_some()
    }

    pub(super) fn is_json(&self) -> bool {
        self.output == Some(OutputFormat::Json)
    }

    /// The pod that the arguments name, unless they name a workload or nothing.
    pub(super) fn pod_name(&self) -> Option<&str> {
        let what = self.what.first()?;
        match what.split_once('/') {
            None => Some(what.as_str()),
            Some(("pod" | "pods" | "po", name)) => Some(name),
            Some(_) => None,
        }
    }

    /// The flags as a search of the retained logs.
    pub(super) fn query(&self, namespace: &str) -> anyhow::Result<Query> {
        let pod = self.pod_name();
        ensure!(pod != Some(""), "the pod's name is empty");
        let container = self.container.as_ref().or(self.what.get(1)).cloned();
        let since = self.since_time.as_deref().map(|text| {
            parse_time(text)
                .with_context(|| format!("--since-time: {text:?} is not a time such as 2026-01-02T15:04:05Z"))
        });
        Ok(Query {
            source: match (self.events, self.hosts) {
                (true, _) => SourceKind::Events,
                (_, true) => SourceKind::Hosts,
                _ => SourceKind::Containers,
            },
            namespace: (!self.all_namespaces && !self.hosts).then(|| namespace.to_owned()),
            pod: pod.map(str::to_owned),
            default_container: pod.is_some() && container.is_none() && !self.all_containers,
            container,
            node: self.node.clone(),
            workload: self
                .what
                .first()
                .filter(|_| pod.is_none())
                .or(self.workload.as_ref())
                .map(|name| with_kind(name))
                .transpose()?,
            label_selector: self.selector.clone(),
            instance: match (self.previous, pod) {
                (true, _) => Instance::Previous,
                (false, Some(_)) => Instance::Latest,
                (false, None) => Instance::All,
            },
            since: since.transpose()?,
            since_seconds: self.since_seconds(),
            until: self.until,
            text: self.text.clone(),
            regex: self.grep.as_ref().map(|pattern| pattern.as_str().to_owned()),
            ignore_case: self.ignore_case,
            fields: self.field.clone(),
            context: self.context_lines.unwrap_or_default(),
            tail: self.tail_lines(),
            limit: self.limit,
            follow: self.follow && !self.previous,
            ..Query::default()
        })
    }

    /// `None` for all lines. As in kubectl, selecting several pods defaults to a short tail, unless lines are filtered.
    pub(super) fn tail_lines(&self) -> Option<u64> {
        let use_default_tail =
            (self.selector.is_some() || self.is_search()) && self.grep.is_none() && !self.narrows_retained_logs();
        u64::try_from(self.tail.unwrap_or(if use_default_tail { DEFAULT_TAIL_LINES } else { -1 })).ok()
    }

    /// Whether the server sends exactly what is printed, so that it can apply `--limit-bytes`.
    pub(super) fn server_limits_bytes(&self) -> bool {
        !(self.follow || self.grep.is_some() || self.is_search())
    }

    /// Whether the line passes `--grep`.
    pub(super) fn matches_line(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        self.grep.as_ref().is_none_or(|pattern| pattern.is_match(line))
    }

    pub(super) fn max_streams(&self) -> usize {
        self.max_log_requests.unwrap_or(if self.is_search() { MAX_SEARCH_STREAMS } else { 5 })
    }

    /// Path and query for listing the pods of a search.
    pub(super) fn pods_path(&self, cluster: &Cluster, extra_params: &[(&str, Option<String>)]) -> String {
        let namespace =
            if self.all_namespaces { String::new() } else { format!("/namespaces/{}", escape(cluster.namespace())) };
        let mut pairs = vec![
            ("labelSelector", self.selector.clone()),
            ("fieldSelector", self.node.as_ref().map(|node| format!("spec.nodeName={node}"))),
        ];
        pairs.extend(extra_params.iter().cloned());
        format!("/api/v1{namespace}/pods{}", query(&pairs))
    }

    /// `--limit-bytes`. As in kubectl, 0 means no limit.
    pub(super) fn byte_limit(&self) -> Option<u64> {
        self.limit_bytes.filter(|bytes| *bytes > 0)
    }

    /// `--since`, rounded up to whole seconds.
    pub(super) fn since_seconds(&self) -> Option<u64> {
        let since = self.since.filter(|since| !since.is_zero())?;
        Some(since.as_secs() + u64::from(since.subsec_nanos() > 0))
    }

    /// The prefix for this container's lines.
    pub(super) fn label(&self, namespace: &str, pod: &str, container: &str) -> String {
        if self.is_search() {
            format!("[{namespace}/{pod}/{container}] ")
        } else if self.prefix || self.all_pods {
            format!("[pod/{pod}/{container}] ")
        } else {
            String::new()
        }
    }

    /// Whether a search covers this container.
    pub(super) fn includes_container(&self, container: &str) -> bool {
        self.container.as_ref().is_none_or(|name| name == container)
    }
}

pub async fn run(options: &LogsOptions) -> anyhow::Result<ExitCode> {
    if options.since.is_some() && options.since_time.is_some() {
        bail!("--since and --since-time are mutually exclusive");
    }
    let has_container = options.container.is_some() || options.what.len() > 1;
    if options.all_containers && has_container {
        bail!("--all-containers cannot be combined with a container name");
    }
    ensure!(
        options.is_search() || !(options.all_namespaces || options.node.is_some()),
        "a name cannot be combined with --all-namespaces or --node: omit it to see the logs of all pods"
    );
    let cluster = Cluster::open(&options.target).await?;
    if options.searches_retained_logs() {
        return search_retained_logs(&cluster, options).await;
    }
    if options.is_search() {
        return search::run(&cluster, options).await;
    }
    let mut followers = Vec::new();
    let error = match print_existing_pods(&cluster, options, &mut followers).await {
        Err(error) if is_out_of_reach(&error) && !followers.iter().any(Follower::has_printed) => error,
        result => return result,
    };
    let Some(pod) = options.pod_name().filter(|name| !name.is_empty()) else { return Err(error) };
    let query = Query { follow: false, ..options.query(cluster.namespace())? };
    match retained::search(&cluster, options, query, false, &mut std::io::stdout()).await? {
        Outcome::Searched { has_lines: true, code } => {
            eprintln!("This is the retained log: pod {pod} was deleted, or its node is unreachable.");
            Ok(options.exit_code(code))
        }
        _ => Err(error),
    }
}

async fn search_retained_logs(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<ExitCode> {
    let (query, can_fall_back) = (options.query(cluster.namespace())?, !options.needs_retained_logs());
    match retained::search(cluster, options, query, can_fall_back, &mut std::io::stdout()).await? {
        Outcome::Searched { code, has_lines } => {
            if !has_lines {
                eprintln!("No lines found");
            }
            Ok(options.exit_code(code))
        }
        Outcome::Unsupported if can_fall_back => search::run(cluster, options).await,
        Outcome::Unsupported => bail!(
            "these flags need retained logs, but the master runs an older version or `logs.enabled` is false; \
             --grep searches the logs of existing pods"
        ),
    }
}

/// Whether the pod was deleted or its node is down.
fn is_out_of_reach(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(|error| error.code() == Some(404) || error.is_node_unreachable())
}

async fn print_existing_pods<'a>(
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    followers: &mut Vec<Follower<'a>>,
) -> anyhow::Result<ExitCode> {
    for pod in &wait_for_pods(cluster, options).await? {
        for container in containers(pod, options)? {
            followers.push(Follower::new(cluster, options, pod, container));
        }
    }
    if options.follow && followers.len() > options.max_streams() {
        bail!(
            "you are attempting to follow {} log streams, but maximum allowed concurrency is {}, use --max-log-requests to \
             increase the limit",
            followers.len(),
            options.max_streams()
        );
    }
    if options.follow {
        let all = followers.iter_mut().map(|follower| async { handle_error(options, follower.run().await) });
        futures::future::try_join_all(all).await?;
    } else {
        for follower in followers {
            handle_error(options, follower.run().await)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// With `--ignore-errors`, prints the error instead of returning it.
fn handle_error(options: &LogsOptions, result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if options.ignore_errors => {
            print_error(&error);
            Ok(())
        }
        other => other,
    }
}

/// Finds the pods. For a workload, waits while its first pod is pending.
async fn wait_for_pods(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<Vec<Value>> {
    let workload = options.what.first().is_some_and(|what| what.contains('/'));
    let start = Instant::now();
    loop {
        let found = find_pods(cluster, options).await?;
        let is_pending = workload && found.first().is_some_and(|pod| pod["status"]["phase"] == "Pending");
        if !is_pending || start.elapsed() >= options.pod_running_timeout {
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn find_pods(cluster: &Cluster, options: &LogsOptions) -> anyhow::Result<Vec<Value>> {
    let namespace = cluster.namespace();
    if let Some(selector) = &options.selector {
        if !options.what.is_empty() {
            bail!("a name cannot be combined with --selector");
        }
        let found = list_by_selector(cluster, namespace, selector).await?;
        if found.is_empty() {
            eprintln!("No resources found in {namespace} namespace.");
        }
        return Ok(found);
    }
    let Some(what) = options.what.first() else {
        bail!("specify the pods: `raftsman logs POD`, `raftsman logs -l SELECTOR`, or `raftsman logs -A` for all")
    };
    let mut found = resolve_pods(cluster, what).await?;
    if found.len() > 1 && !options.all_pods {
        let name = found[0]["metadata"]["name"].as_str().unwrap_or_default();
        eprintln!("Found {} pods, using pod/{name}", found.len());
        found.truncate(1);
    }
    Ok(found)
}

/// The selected containers. Defaults to the annotated container, or else the first.
fn containers(pod: &Value, options: &LogsOptions) -> anyhow::Result<Vec<String>> {
    let names = |field: &str| {
        let list = pod["spec"][field].as_array().into_iter().flatten();
        list.filter_map(|container| container["name"].as_str().map(str::to_owned)).collect::<Vec<_>>()
    };
    let (main, init) = (names("containers"), names("initContainers"));
    if options.all_containers {
        return Ok(init.into_iter().chain(main).chain(names("ephemeralContainers")).collect());
    }
    if let Some(name) = options.container.as_ref().or(options.what.get(1)) {
        if !main.contains(name) && !init.contains(name) && !names("ephemeralContainers").contains(name) {
            let pod = pod["metadata"]["name"].as_str().unwrap_or_default();
            bail!("container {name} is not valid for pod {pod}; it has: {}", [init, main].concat().join(", "));
        }
        return Ok(vec![name.clone()]);
    }
    Ok(default_container(pod, options.is_multi_pod()).into_iter().collect())
}
