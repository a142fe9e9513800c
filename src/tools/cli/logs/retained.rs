//! Searches the logs that the cluster retains, resuming on another master if one fails.

use crate::logs::LogsOptions;
use crate::logs::follow::is_transient;
use crate::logs::printer::Printer;
use anyhow::{anyhow, bail};
use futures::FutureExt as _;
use jiff::Timestamp;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::{ErrorReporter, escape, exit_on_write_error};
use raftsman_logs::model::{Channel, UnixNanos};
use raftsman_logs::search::Query;
use raftsman_logs::search::api::{Counts, Frame, Line, SEARCH_PATH, Warning, parse_time, unix_nanos};
use std::collections::HashMap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Limit on consecutive attempts that neither print a line nor reach the end of the existing ones.
const MAX_RETRIES: u32 = 20;
/// Following resumes this long before the newest line, because the lines of different nodes arrive out of order.
const RESUME_OVERLAP: UnixNanos = 30_000_000_000;

#[derive(Debug, PartialEq)]
pub(super) enum Outcome {
    Searched {
        has_lines: bool,
        code: ExitCode,
    },
    /// Nothing was printed.
    Unsupported,
}

/// The effect of a host that keeps no logs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HostsWithoutLogs {
    /// It is left out, with a warning.
    Skip,
    /// The search is [`Outcome::Unsupported`].
    GiveUp,
}

pub(super) async fn search(
    cluster: &Cluster,
    options: &LogsOptions,
    query: Query,
    without_logs: HostsWithoutLogs,
    out: &mut (dyn Write + Send),
) -> anyhow::Result<Outcome> {
    query.validate()?;

    let mut search = Search {
        query,
        without_logs,
        printer: Printer::new(options, out),
        printed: HashMap::new(),
        counts: None,
        oldest: None,
        newest: None,
        is_live: false,
        progress: 0,
        warnings: Vec::new(),
        errors: ErrorReporter::default(),
    };

    let mut failures = 0;
    loop {
        let before = search.progress;
        match search.request(cluster).await {
            Ok(Some(outcome)) => return Ok(outcome),
            Ok(None) => {}
            Err(error) if is_disabled(&error) && search.progress == 0 => return Ok(Outcome::Unsupported),
            Err(error) if search.progress > 0 && failures < MAX_RETRIES && may_pass(&error) => {}
            Err(error) => return Err(error),
        }

        failures = if search.progress == before { failures + 1 } else { 0 };
        if failures > MAX_RETRIES {
            bail!("the search keeps disconnecting; check the masters with `raftsman status`");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn may_pass(error: &anyhow::Error) -> bool {
    is_transient(error) || matches!(error.downcast_ref(), Some(ClientError::Connect(_)))
}

/// Whether no host keeps logs.
fn is_disabled(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ClientError>().is_some_and(|error| error.code() == Some(404))
}

struct Search<'a> {
    query: Query,
    without_logs: HostsWithoutLogs,
    printer: Printer<'a>,
    /// The highest offset printed, by stream and whether it is standard error.
    printed: HashMap<(String, bool), u64>,
    /// Printed at the end, because a response that breaks off is requested again.
    counts: Option<Counts>,
    oldest: Option<UnixNanos>,
    newest: Option<UnixNanos>,
    /// All lines that existed at the start were printed.
    is_live: bool,
    /// Counts lines and `end` frames.
    progress: u64,
    /// Reported after the existing lines, so that they do not scroll out of sight.
    warnings: Vec<Warning>,
    errors: ErrorReporter,
}

impl Search<'_> {
    /// Prints one response. `None` if it broke off.
    async fn request(&mut self, cluster: &Cluster) -> anyhow::Result<Option<Outcome>> {
        if self.is_live {
            // Only the first master knew the time that `sinceSeconds` stood for.
            if self.query.since_seconds.is_some() && self.query.since.or(self.oldest).is_some() {
                self.query.since = self.query.since.or(self.oldest);
                self.query.since_seconds = None;
            }
            self.query.since = self.query.since.max(self.newest.map(|newest| newest.saturating_sub(RESUME_OVERLAP)));
        }

        let earlier = self.printed.clone();
        self.warnings.clear();
        let path = format!("{SEARCH_PATH}?{}", self.query.encode());
        let mut frames = cluster.lines(&path, "application/x-ndjson").await?;

        loop {
            let mut next = frames.next().now_or_never();
            if next.is_none() {
                self.flush();
                next = Some(frames.next().await);
            }
            let Some(frame) = next.and_then(Result::ok).flatten().filter(|frame| frame.ends_with(b"\n")) else {
                self.flush();
                return Ok(None);
            };

            match serde_json::from_slice(&frame).map_err(|error| anyhow!("invalid search response: {error}"))? {
                Frame::Stream(stream) => self.printer.add_stream(stream),
                Frame::Line(line) => self.print(&line, &earlier),
                Frame::Warning(warning)
                    if warning.unsupported && self.without_logs == HostsWithoutLogs::GiveUp && self.progress == 0 =>
                {
                    return Ok(Some(Outcome::Unsupported));
                }
                Frame::Warning(warning) => self.warnings.push(warning),
                Frame::End { truncated } => self.end_existing(truncated),
                Frame::Error { message } => bail!("{message}"),
                Frame::Counts(counts) => self.counts = Some(counts),
                Frame::Unknown => {}
            }

            if !self.is_live || (self.query.follow && self.warnings.is_empty()) {
                continue;
            }

            self.flush();
            for Warning { host, message, .. } in self.warnings.drain(..) {
                if self.printer.has_whole_log_without(&host) {
                    eprintln!(
                        "{}",
                        escape(&format!("Host {host} was not searched for another pod of this name: {message}"))
                    );
                } else {
                    self.errors.report(&anyhow!("lines of {host} may be missing: {message}"));
                }
            }
            if !self.query.follow {
                return Ok(Some(Outcome::Searched { has_lines: self.has_matches(), code: self.errors.exit_code() }));
            }
        }
    }

    fn has_matches(&self) -> bool {
        match &self.counts {
            Some(counts) => !counts.values.is_empty() || counts.missing > 0 || counts.other > 0,
            None => !self.printed.is_empty(),
        }
    }

    fn flush(&mut self) {
        self.printer.flush().unwrap_or_else(|error| exit_on_write_error(&error));
    }

    /// Skips the lines that `earlier` responses had.
    fn print(&mut self, line: &Line, earlier: &HashMap<(String, bool), u64>) {
        let key = (line.stream.clone(), line.channel == Channel::Stderr);
        if earlier.get(&key).is_some_and(|last| line.offset <= *last) {
            return;
        }
        let last = self.printed.entry(key).or_default();
        *last = line.offset.max(*last);
        let time = parse_time(&line.time);
        self.oldest = self.oldest.or(time);
        self.newest = self.newest.max(time);
        self.progress += 1;
        self.printer.print(line).unwrap_or_else(|error| exit_on_write_error(&error));
    }

    fn end_existing(&mut self, truncated: bool) {
        self.progress += 1;
        if std::mem::replace(&mut self.is_live, true) {
            return;
        }

        if let Some(counts) = &self.counts {
            self.printer.print_counts(counts).unwrap_or_else(|error| exit_on_write_error(&error));
        }

        let tail = self.query.tail.take();
        let limit = self.query.limit.take();
        if truncated && limit.is_none() {
            self.flush();
            self.errors.report(&anyhow!(
                "the results are too large, so older lines were left out; lower --tail, or use --tail=-1"
            ));
        }
        // A resumed response must not contain the lines that were left out on purpose.
        if tail == Some(0) || limit == Some(0) {
            self.query.since = Some(unix_nanos(Timestamp::now()));
        } else if tail.is_some() || limit.is_some() {
            self.query.since = self.query.since.max(self.newest);
        }
    }
}
