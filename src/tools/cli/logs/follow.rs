//! Reads or follows one container's log.

use crate::logs::LogsOptions;
use crate::logs::escaping::Escaping;
use crate::logs::resume::ResumeState;
use crate::logs::search::colorize;
use crate::pods::pod_path;
use crate::resources::query;
use anyhow::{Context, bail};
use raftsman_client::connect::{ClientError, Cluster, ConnectError};
use raftsman_client::output::warnings::warn;
use serde_json::Value;
use std::io::Write;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Limit on consecutive attempts without a new line.
const MAX_RETRIES: u32 = 20;

/// Why no more of a response is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ResponseEnd {
    /// The output is closed, or the byte limit is reached.
    Unwanted,
    Complete,
    Broken,
}

/// What has become of the container instance whose log is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Instance {
    Running,
    /// It has ended, and the node still serves its log.
    Ended,
    /// Its pod is gone, or another instance has taken its place.
    Gone,
}

/// Prints one container's log, resuming on another master if one fails.
pub(super) struct Follower<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    namespace: String,
    pod: String,
    uid: String,
    container: String,
    /// The container ID at the start. The log ends when this instance does.
    id: String,
    resume: ResumeState,
    /// Prefix of each line.
    label: String,
    /// Read from the first line, ignoring `--tail` and `--since`.
    from_start: bool,
    remaining_bytes: Option<u64>,
    /// The end of the last complete response, if it lacks a newline. It is printed once the container has ended.
    unterminated: Vec<u8>,
    has_printed: bool,
    escaping: Escaping,
    out: Box<dyn Write + Send>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(cluster: &'a Cluster, options: &'a LogsOptions, pod: &Value, container: String) -> Self {
        let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default().to_owned();
        let id = running_instance(pod, &container).map(|instance| instance.id.to_owned()).unwrap_or_default();
        let label = options.label(&text("namespace"), &text("name"), &container);
        let label = if options.is_search() { colorize(&label) } else { label };

        Self {
            cluster,
            options,
            namespace: text("namespace"),
            pod: text("name"),
            uid: text("uid"),
            container,
            id,
            resume: ResumeState::default(),
            label,
            from_start: false,
            remaining_bytes: options.byte_limit(),
            unterminated: Vec::new(),
            has_printed: false,
            escaping: options.escaping(),
            out: Box::new(std::io::stdout()),
        }
    }

    /// Reads from the first line, for a container that started during the watch.
    pub(super) fn starting_at_beginning(mut self) -> Self {
        self.from_start = true;
        self
    }

    pub(super) fn has_printed(&self) -> bool {
        self.has_printed
    }

    #[cfg(test)]
    pub(super) fn with_output(mut self, out: Box<dyn Write + Send>) -> Self {
        self.out = out;
        self
    }

    /// Prints the log until it ends.
    pub(super) async fn run(&mut self) -> anyhow::Result<()> {
        let mut failures = 0;
        let mut last_end = None;

        loop {
            let before = self.resume.clone();
            match self.stream_once().await {
                Ok(ResponseEnd::Unwanted) => return Ok(()),
                Ok(_) if !self.options.follow => return Ok(()),
                Ok(end) => last_end = Some(end),
                // After a successful request, an error is not the user's: the node has just removed the container, and
                // the pod's status will show it.
                Err(error) if self.options.follow && (last_end.is_some() || is_transient(&error)) => {}
                Err(error) => {
                    return Err(error).with_context(|| format!("logs of {}/{}", self.pod, self.container));
                }
            }

            // A master of 0.2.0 that shuts down also ends the response cleanly, so check whether the container still runs.
            match (self.instance().await?, last_end) {
                (Instance::Running, _) | (Instance::Ended, None | Some(ResponseEnd::Broken)) => {}
                (Instance::Gone, Some(ResponseEnd::Broken)) => {
                    warn(&format!(
                        "the end of the log of {}/{} may be missing: its connection broke, and the container is gone",
                        self.pod, self.container
                    ));
                    return Ok(());
                }
                _ => {
                    let line = std::mem::take(&mut self.unterminated);
                    // As for other lines, a closed output is no error.
                    let _ = (!line.is_empty()).then(|| self.print(&line));
                    return Ok(());
                }
            }

            failures = if before == self.resume { failures + 1 } else { 0 };
            if failures > MAX_RETRIES {
                bail!("the log of {} keeps disconnecting; check the masters with `raftsman status`", self.pod);
            }

            tokio::time::sleep(RETRY_DELAY).await;
            self.resume.start_resume();
        }
    }

    /// Path and query of the next log request.
    pub(super) fn path(&self) -> String {
        let options = self.options;
        let flag = |set: bool| set.then(|| "true".to_owned());
        let resume_from = self.resume.since().map(str::to_owned);
        let first = resume_from.is_none() && !self.from_start;

        let pairs = [
            ("container", Some(self.container.clone())),
            ("follow", flag(options.follow)),
            ("previous", flag(options.previous)),
            // Timestamps are needed to resume, and to merge the lines of several containers.
            ("timestamps", flag(options.follow || options.timestamps || options.is_search())),
            ("tailLines", options.tail_lines().filter(|_| first).map(|lines| lines.to_string())),
            ("sinceSeconds", options.since_seconds().filter(|_| first).map(|seconds| seconds.to_string())),
            (
                "sinceTime",
                resume_from
                    .map(|time| to_whole_second(&time))
                    .or_else(|| options.since_time.clone().filter(|_| !self.from_start)),
            ),
            // Otherwise the server would count hidden timestamps and repeated lines.
            (
                "limitBytes",
                self.remaining_bytes.filter(|_| options.server_limits_bytes()).map(|bytes| bytes.to_string()),
            ),
        ];

        format!("{}/log{}", pod_path(&self.namespace, &self.pod), query(&pairs))
    }

    /// Prints one response.
    async fn stream_once(&mut self) -> anyhow::Result<ResponseEnd> {
        let mut lines = self.cluster.lines(&self.path(), "*/*").await?;
        self.unterminated.clear();

        loop {
            let line = match lines.next().await {
                Ok(Some(line)) => line,
                Ok(None) => return Ok(ResponseEnd::Complete),
                Err(reason) if self.options.follow => {
                    tracing::debug!(reason = reason.to_string(), "log stream disconnected; resuming");
                    return Ok(ResponseEnd::Broken);
                }
                Err(error) => return Err(error.into()),
            };

            // If the container still runs, the line is sent again after resuming, and may be longer.
            if self.options.follow && !line.ends_with(b"\n") {
                self.unterminated = line.to_vec();
                return Ok(ResponseEnd::Complete);
            }
            if self.print(&line).is_err() || self.remaining_bytes == Some(0) {
                return Ok(ResponseEnd::Unwanted);
            }
        }
    }

    fn print(&mut self, line: &[u8]) -> std::io::Result<()> {
        let output = if self.options.follow {
            match self.resume.accept(line) {
                Some(new) if self.options.timestamps => new.raw,
                Some(new) => new.text,
                None => return Ok(()),
            }
        } else {
            line
        };
        if !self.options.matches_line(output) {
            return Ok(());
        }

        let max_len = self.remaining_bytes.and_then(|remaining| usize::try_from(remaining).ok()).unwrap_or(usize::MAX);
        let output = &output[..output.len().min(max_len)];
        self.remaining_bytes = self.remaining_bytes.map(|remaining| remaining.saturating_sub(output.len() as u64));

        self.has_printed = true;
        self.escaping.write(&mut self.out, &self.label, output)?;
        self.out.flush()
    }

    async fn instance(&self) -> anyhow::Result<Instance> {
        match self.cluster.read(&pod_path(&self.namespace, &self.pod)).await {
            Ok(pod) => {
                let same = |RunningInstance { id, started }: RunningInstance<'_>| {
                    // A node that has just come back reports late. An instance that started before the last line is the
                    // one being read.
                    let older = self.resume.since().is_some_and(|line| strip_fraction(started) < strip_fraction(line));
                    !id.is_empty() && (id == self.id || (!started.is_empty() && older))
                };

                let has_ended = |status: &Value| {
                    status["state"]["terminated"].is_object()
                        && (self.id.is_empty() || status["containerID"] == *self.id)
                };

                Ok(if pod["metadata"]["uid"] != self.uid.as_str() {
                    Instance::Gone
                } else if running_instance(&pod, &self.container).is_some_and(same) {
                    Instance::Running
                } else if container_status(&pod, &self.container).is_some_and(has_ended) {
                    Instance::Ended
                } else {
                    Instance::Gone
                })
            }
            Err(error) if error.code() == Some(404) => Ok(Instance::Gone),
            Err(error) => {
                let error = error.into();
                if is_transient(&error) { Ok(Instance::Running) } else { Err(error) }
            }
        }
    }
}

/// A container between two restarts.
pub(super) struct RunningInstance<'a> {
    pub(super) id: &'a str,
    started: &'a str,
}

fn container_status<'a>(pod: &'a Value, container: &str) -> Option<&'a Value> {
    let lists = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
    let mut all = lists.iter().flat_map(|list| pod["status"][*list].as_array().into_iter().flatten());

    all.find(|status| status["name"] == container)
}

pub(super) fn running_instance<'a>(pod: &'a Value, container: &str) -> Option<RunningInstance<'a>> {
    let status = container_status(pod, container)?;
    let state = status["state"]["running"].as_object()?;
    let text = |value: Option<&'a Value>| value.and_then(Value::as_str).unwrap_or_default();

    Some(RunningInstance { id: text(status.get("containerID")), started: text(state.get("startedAt")) })
}

/// Strips the fraction from a UTC timestamp. The results sort chronologically.
fn strip_fraction(time: &str) -> &str {
    time.split(['.', 'Z']).next().unwrap_or(time)
}

/// `sinceTime` is in whole seconds (meta/v1 Time).
fn to_whole_second(time: &str) -> String {
    format!("{}Z", strip_fraction(time))
}

/// Whether a retry, or another master, may succeed.
pub(super) fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Status(status)) => status["code"].as_u64().is_some_and(|code| code >= 500 || code == 429),
        Some(ClientError::Connect(ConnectError::NoQuorum { .. })) => true,
        _ => false,
    }
}
