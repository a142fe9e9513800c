//! Formats the results of a search of retained logs.

use crate::logs::LogsOptions;
use crate::logs::escaping::Escaping;
use crate::logs::event_line;
use crate::logs::search::colorize;
use raftsman_client::output::escape;
use raftsman_logs::line::Level;
use raftsman_logs::model::Channel;
use raftsman_logs::search::api::{Counts, Line, SourceKind, Stream};
use serde::Serialize;
use std::collections::HashMap;
use std::io::{self, BufWriter, Write};

pub(super) struct Printer<'a> {
    options: &'a LogsOptions,
    out: BufWriter<&'a mut (dyn Write + Send)>,
    escaping: Escaping,
    sources: HashMap<String, Source>,
}

struct Source {
    stream: Stream,
    label: String,
    /// The unused part of `--limit-bytes`.
    remaining_bytes: usize,
}

/// A line of `--output json`.
#[derive(Serialize)]
struct JsonLine<'a> {
    time: &'a str,
    #[serde(flatten)]
    stream: &'a Stream,
    offset: u64,
    channel: Channel,
    level: Level,
    text: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    context: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    partial: bool,
}

impl<'a> Printer<'a> {
    pub(super) fn new(options: &'a LogsOptions, out: &'a mut (dyn Write + Send)) -> Self {
        Self { options, out: BufWriter::new(out), escaping: options.escaping(), sources: HashMap::new() }
    }

    pub(super) fn add_stream(&mut self, stream: Stream) {
        let [namespace, pod, container] =
            [&stream.namespace, &stream.pod, &stream.container].map(|name| name.as_deref().unwrap_or_default());

        let has_kubectl_format =
            self.options.pod_name().is_some() || !(self.options.is_search() || self.options.needs_retained_logs());
        let label = match stream.source {
            SourceKind::Containers if has_kubectl_format => self.options.label(namespace, pod, container),
            SourceKind::Containers => format!("[{namespace}/{pod}/{container}] "),
            SourceKind::Events => format!("[{namespace}] "),
            SourceKind::Hosts => format!("[{}] ", stream.node),
        };
        let label = escape(&label).replace('\n', " ");
        let label = if has_kubectl_format { label } else { colorize(&label) };

        let remaining_bytes =
            self.options.byte_limit().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX);
        self.sources.entry(stream.id.clone()).or_insert(Source { stream, label, remaining_bytes });
    }

    pub(super) fn print(&mut self, line: &Line) -> io::Result<()> {
        let is_whole_log = self.prints_whole_log();
        let Some(source) = self.sources.get_mut(&line.stream).filter(|source| source.remaining_bytes > 0) else {
            return Ok(());
        };

        if self.options.is_json() {
            source.remaining_bytes = source.remaining_bytes.saturating_sub(line.text.len() + 1);
            let json = JsonLine {
                time: &line.time,
                stream: &source.stream,
                offset: line.offset,
                channel: line.channel,
                level: line.level,
                text: &line.text,
                base64: line.base64.as_deref(),
                context: line.context,
                partial: line.partial,
            };
            return writeln!(self.out, "{}", escape(&serde_json::to_string(&json)?));
        }

        let mut text = if self.options.timestamps { format!("{} ", line.time).into_bytes() } else { Vec::new() };
        let is_event = source.stream.source == SourceKind::Events;
        match is_event.then(|| event_line::format(&line.text)).flatten() {
            Some(event) => text.extend_from_slice(event.as_bytes()),
            None => text.extend_from_slice(&line.bytes()),
        }

        if !(is_whole_log && line.partial) {
            text.push(b'\n');
        }

        text.truncate(source.remaining_bytes);
        source.remaining_bytes -= text.len();

        // The log of a named pod is the same bytes before and after its deletion. In a search, another's line may follow.
        if !is_whole_log && !text.ends_with(b"\n") {
            text.push(b'\n');
        }

        self.escaping.write(&mut self.out, &source.label, &text)
    }

    /// Whether a named pod's whole log was printed, and came from another node than `host`.
    pub(super) fn has_whole_log_without(&self, host: &str) -> bool {
        self.prints_whole_log()
            && !self.sources.is_empty()
            && self.sources.values().all(|source| source.stream.node != host)
    }

    fn prints_whole_log(&self) -> bool {
        self.options.pod_name().is_some() && !self.options.searches_retained_logs()
    }

    pub(super) fn print_counts(&mut self, counts: &Counts) -> io::Result<()> {
        if self.options.is_json() {
            return writeln!(self.out, "{}", escape(&serde_json::to_string(counts)?));
        }

        let values = counts.values.iter().map(|entry| (entry.count, entry.value.as_str()));
        let rows = values.chain([(counts.other, "<other>"), (counts.missing, "<none>")]);
        for (count, value) in rows.filter(|(count, _)| *count > 0) {
            writeln!(self.out, "{count:>8} {}", escape(value).replace('\n', " "))?;
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
