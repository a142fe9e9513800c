//! Flags of `raftsman logs`, and the query that they stand for.

use crate::logs::escaping::Escaping;
use crate::resources::{escape, query};
use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use raftsman_client::connect::Cluster;
use raftsman_client::duration_flags::{parse_days, parse_timeout};
use raftsman_client::kubeconfig::Target;
use raftsman_logs::line::Level;
use raftsman_logs::model::UnixNanos;
use raftsman_logs::search::api::{SourceKind, parse_time, unix_nanos};
use raftsman_logs::search::{Instance, Query, is_pod_pattern};
use regex::bytes::Regex;
use std::convert::Infallible;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

/// Default `--tail` for a search without a name or a filter.
const DEFAULT_TAIL_LINES: i64 = 10;
/// Default `--max-log-requests` for a search.
const MAX_SEARCH_STREAMS: usize = 200;

/// `raftsman logs`.
#[derive(Debug, Clone, Args)]
pub struct LogsOptions {
    #[command(flatten)]
    pub(super) target: Target,
    /// POD, a pattern such as `web-*`, or TYPE/NAME, optionally followed by the container
    #[arg(value_name = "POD CONTAINER", num_args = 0..=2)]
    pub(super) what: Vec<String>,
    /// Print the logs of all pods in all namespaces
    #[arg(short = 'A', long)]
    pub(super) all_namespaces: bool,
    /// Print the logs of all pods on this node
    #[arg(long, value_name = "NODE")]
    pub(super) node: Option<String>,
    /// Print only lines that match this regular expression; without a name, search all pods. Prefix `(?i)` to ignore
    /// case; repeatable
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    grep: Vec<Regex>,
    /// Print only lines that contain this text; repeatable
    #[arg(long, value_name = "TEXT")]
    text: Vec<String>,
    /// Leave out lines that contain this text; repeatable
    #[arg(long, value_name = "TEXT")]
    exclude: Vec<String>,
    /// Leave out lines that match this regular expression; repeatable
    #[arg(long, value_name = "PATTERN")]
    exclude_grep: Vec<String>,
    /// Print only lines of this level or a higher one: trace, debug, info, warn, error or fatal
    #[arg(long, value_name = "LEVEL")]
    level: Option<Level>,
    /// Count the matching lines by a field, or by level, namespace, workload, pod, container or node
    #[arg(long, value_name = "FIELD")]
    count_by: Vec<String>,
    /// Ignore case in --text, --grep, --exclude and --exclude-grep
    #[arg(short, long)]
    ignore_case: bool,
    /// Print only JSON and logfmt lines with this field, such as `user=jane` or `http.status>=500`; repeatable
    #[arg(long, value_name = "PATH=VALUE")]
    field: Vec<String>,
    /// Also print this many lines before and after each match
    #[arg(short = 'C', long, value_name = "N")]
    context_lines: Option<usize>,
    /// Print the logs of all past and present pods of this workload
    #[arg(long, value_name = "[KIND/]NAME", conflicts_with = "what")]
    workload: Vec<String>,
    /// Print retained Kubernetes Events instead of the logs of containers
    #[arg(long, conflicts_with_all = ["what", "hosts", "node"])]
    events: bool,
    /// Print the logs of raftsman itself instead of those of containers; --node selects a host
    #[arg(long, conflicts_with = "what")]
    hosts: bool,
    /// Print only lines before this time (RFC 3339, or a local date and time), or older than this duration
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
    pub(super) container: Option<String>,
    /// Print the logs of all containers
    #[arg(long)]
    pub(super) all_containers: bool,
    /// Print the logs of all pods that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub(super) selector: Option<String>,
    /// Print the logs of the previous instance of the container
    #[arg(short, long)]
    pub(super) previous: bool,
    /// Print the logs of all pods of a workload
    #[arg(long)]
    pub(super) all_pods: bool,
    /// Number of recent lines to print; -1 for all [default: 10 per container without a name or a filter, else all; -l counts
    /// as a name except with -f or -p]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    tail: Option<i64>,
    /// Print only lines newer than this duration, such as 10s, 3h or 1d
    #[arg(long, value_name = "DURATION", value_parser = parse_days)]
    pub(super) since: Option<Duration>,
    /// Print only lines after this time (RFC 3339, or a local date and time)
    #[arg(long, value_name = "TIME", value_parser = complete_time)]
    pub(super) since_time: Option<String>,
    /// Include a timestamp on each line
    #[arg(long)]
    pub(super) timestamps: bool,
    /// Prefix each line with the pod and container name
    #[arg(long)]
    prefix: bool,
    /// Continue with the other logs if one cannot be read
    #[arg(long)]
    pub(super) ignore_errors: bool,
    /// With --follow, the maximum number of concurrent logs [default: 5, or 200 without a name]
    #[arg(long, value_name = "N")]
    max_log_requests: Option<usize>,
    /// How long to wait for a workload's pod to be running
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_timeout)]
    pub(super) pod_running_timeout: Duration,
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
    let ago = || unix_nanos(Timestamp::now()).checked_sub(parse_days(text).ok()?.as_nanos().try_into().ok()?);

    parse_time(text)
        .or_else(|| parse_local_time(text).map(unix_nanos))
        .or_else(ago)
        .ok_or("expected a time such as 2026-01-02T15:04:05Z, a date, or a duration such as 10m")
}

/// Completes a local time, because the API takes only RFC 3339. Anything else is left for the query to reject.
fn complete_time(text: &str) -> Result<String, Infallible> {
    let local = parse_local_time(text).filter(|_| parse_time(text).is_none());

    Ok(local.map_or_else(|| text.to_owned(), |time| time.to_string()))
}

/// A time without an offset, in this machine's zone. A date alone means its first moment.
fn parse_local_time(text: &str) -> Option<Timestamp> {
    TimeZone::system().to_timestamp(text.parse().ok()?).ok()
}

fn parse_pattern(text: &str) -> Result<Regex, regex::Error> {
    Regex::new(text)
}

impl LogsOptions {
    pub(super) fn is_multi_pod(&self) -> bool {
        self.selector.is_some() || self.all_pods
    }

    /// Whether pods are selected by `-A`, `--node` or a filter rather than by name.
    pub(super) fn is_search(&self) -> bool {
        (self.what.is_empty() || self.has_pod_pattern())
            && (self.all_namespaces || self.node.is_some() || !self.grep.is_empty() || self.needs_retained_logs())
    }

    /// Without a filter on lines or time, `-A` and `--node` mean what runs now. Only the node knows which instance is the
    /// previous one if the latest has written nothing.
    pub(super) fn searches_retained_logs(&self) -> bool {
        let has_filter = !self.grep.is_empty() || self.since_seconds().is_some() || self.since_time.is_some();
        // Following a named pod ends with its container, which only the node reports.
        let reads_history =
            (self.has_grep() || self.has_workload_argument() || self.has_selector_as_name()) && !self.follow;

        self.needs_retained_logs() || (!self.previous && (reads_history || (self.is_search() && has_filter)))
    }

    /// Scripts rely on the exact bytes from the flags that also work without retained logs.
    pub(super) fn escaping(&self) -> Escaping {
        match (self.needs_retained_logs(), std::io::stdout().is_terminal()) {
            (true, _) => Escaping::All,
            (false, true) => Escaping::KeepColors,
            (false, false) => Escaping::None,
        }
    }

    pub(super) fn exit_code(&self, code: ExitCode) -> ExitCode {
        if self.ignore_errors { ExitCode::SUCCESS } else { code }
    }

    /// Whether a flag is given that the logs of existing pods cannot serve.
    pub(super) fn needs_retained_logs(&self) -> bool {
        self.narrows_retained_logs()
            || self.ignore_case
            || self.context_lines.is_some()
            || !self.workload.is_empty()
            || self.has_pod_pattern()
            || self.events
            || self.hosts
            || self.output.is_some()
    }

    fn narrows_retained_logs(&self) -> bool {
        let lists = [&self.text, &self.exclude, &self.exclude_grep, &self.field, &self.count_by];
        lists.iter().any(|list| !list.is_empty())
            || self.level.is_some()
            || self.until.is_some()
            || self.limit.is_some()
    }

    pub(super) fn is_json(&self) -> bool {
        self.output == Some(OutputFormat::Json)
    }

    /// The pod that the arguments name, unless they name a pattern, a workload or nothing.
    pub(super) fn pod_name(&self) -> Option<&str> {
        self.pod_argument().filter(|pod| !is_pod_pattern(pod))
    }

    pub(super) fn has_grep(&self) -> bool {
        !self.grep.is_empty()
    }

    /// With `-f` or `-p`, a selector reads existing pods, as in kubectl.
    fn has_selector_as_name(&self) -> bool {
        self.what.is_empty() && self.selector.is_some() && !self.follow && !self.previous
    }

    /// Whether `TYPE/NAME` or `-l` is given without `--grep` or a search flag.
    pub(super) fn is_unfiltered_workload(&self) -> bool {
        (self.has_workload_argument() || self.has_selector_as_name()) && !self.has_grep() && !self.needs_retained_logs()
    }

    fn has_workload_argument(&self) -> bool {
        !self.what.is_empty() && self.pod_argument().is_none()
    }

    fn has_pod_pattern(&self) -> bool {
        self.pod_argument().is_some_and(is_pod_pattern)
    }

    fn pod_argument(&self) -> Option<&str> {
        let what = self.what.first()?;
        match what.split_once('/') {
            None => Some(what.as_str()),
            Some(("pod" | "pods" | "po", name)) => Some(name),
            Some(_) => None,
        }
    }

    /// The flags as a search of the retained logs.
    pub(super) fn query(&self, namespace: &str) -> anyhow::Result<Query> {
        ensure!(self.workload.len() <= 1, "--workload may be given only once; select several workloads with -l");
        ensure!(self.count_by.len() <= 1, "--count-by may be given only once");

        let pod = self.pod_argument();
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
            default_container: self.pod_name().is_some() && container.is_none() && !self.all_containers,
            container,
            node: self.node.clone(),
            workload: self.what.first().filter(|_| pod.is_none()).or(self.workload.first()).cloned(),
            label_selector: self.selector.clone(),
            instance: match (self.previous, pod) {
                (true, _) => Instance::Previous,
                (false, Some(_)) if !self.searches_retained_logs() => Instance::Latest,
                (false, _) => Instance::All,
            },
            since: since.transpose()?,
            since_seconds: self.since_seconds(),
            until: self.until,
            texts: self.text.clone(),
            regexes: self.grep.iter().map(|pattern| pattern.as_str().to_owned()).collect(),
            excluded_texts: self.exclude.clone(),
            excluded_regexes: self.exclude_grep.clone(),
            level: self.level,
            count_by: self.count_by.first().cloned(),
            ignore_case: self.ignore_case,
            fields: self.field.clone(),
            context: self.context_lines.unwrap_or_default(),
            tail: self.tail_lines(),
            limit: self.limit,
            follow: self.follow && !self.previous,
            ..Query::default()
        })
    }

    /// `None` for all lines. Selecting pods without a name defaults to a short tail, unless lines are filtered.
    pub(super) fn tail_lines(&self) -> Option<u64> {
        let has_name = !self.what.is_empty() || !self.workload.is_empty() || self.has_selector_as_name();
        let use_default_tail = !has_name
            && (self.selector.is_some() || self.is_search())
            && self.grep.is_empty()
            && !self.narrows_retained_logs();
        u64::try_from(self.tail.unwrap_or(if use_default_tail { DEFAULT_TAIL_LINES } else { -1 })).ok()
    }

    /// Whether the server sends exactly what is printed, so that it can apply `--limit-bytes`.
    pub(super) fn server_limits_bytes(&self) -> bool {
        !(self.follow || !self.grep.is_empty() || self.is_search())
    }

    /// Whether the line passes `--grep`.
    pub(super) fn matches_line(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        self.grep.iter().all(|pattern| pattern.is_match(line))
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
