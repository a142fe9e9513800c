//! The SVG timeline: faults, leadership, availability and latency.

mod faults;

use super::model::ReportModel;
use crate::record::{FaultSpan, Stream};
use std::fmt::Write;
use std::time::Duration;

/// The usual upper limit for one CLI command and the pause after it.
const MAX_COMMAND_SECONDS: usize = 4;
const LEFT_MARGIN: f64 = 150.0;
const WIDTH: f64 = 1180.0;

/// Escapes text for HTML.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

pub(super) fn host_colour(host: &str) -> &'static str {
    match host {
        "m1" => "#0ea5e9",
        "m2" => "#22c55e",
        "m3" => "#f59e0b",
        "n1" => "#7e22ce",
        "n2" => "#be185d",
        _ => "#64748b",
    }
}

struct Chart<'a> {
    model: &'a ReportModel<'a>,
    /// Drawn behind everything else.
    background: String,
    text: String,
    y: f64,
    /// Where the rows below the faults begin.
    rows_top: f64,
}

impl Chart<'_> {
    fn x(&self, at: Duration) -> f64 {
        let total = self.model.end.as_secs_f64().max(1.0);
        LEFT_MARGIN + (WIDTH - LEFT_MARGIN) * (at.as_secs_f64() / total).min(1.0)
    }

    fn draw(&mut self, text: std::fmt::Arguments<'_>) {
        // Writing into a string does not fail.
        let _ = self.text.write_fmt(text);
        self.text.push('\n');
    }

    fn draw_background(&mut self, text: std::fmt::Arguments<'_>) {
        let _ = self.background.write_fmt(text);
        self.background.push('\n');
    }

    /// The x coordinates of a fault's start and end.
    fn x_range(&self, span: &FaultSpan) -> (f64, f64) {
        let from = self.x(span.started);
        let to = self.x(span.healed.unwrap_or(self.model.end));
        (from, to.max(from + 3.0))
    }

    fn label(&mut self, y: f64, text: &str) {
        let x = LEFT_MARGIN - 8.0;
        self.draw(format_args!(r#"<text class="label" x="{x}" y="{y:.1}">{}</text>"#, escape(text)));
    }

    fn leadership(&mut self) {
        let y = self.y;
        self.label(y + 12.0, "leader");
        for term in &self.model.leader_terms {
            let from = self.x(term.from);
            let to = self.x(term.until);
            let width = (to - from).max(1.0);
            let fill = host_colour(&term.leader);
            let leader = escape(&term.leader);
            self.draw(format_args!(
                r#"<rect x="{from:.1}" y="{y:.1}" width="{width:.1}" height="16" fill="{fill}"><title>{leader} in term {} from {:.1} s on</title></rect>"#,
                term.term,
                term.from.as_secs_f64()
            ));
            if width > 22.0 {
                self.draw(format_args!(
                    r#"<text class="in" x="{:.1}" y="{:.1}">{leader}</text>"#,
                    from + 4.0,
                    y + 12.0
                ));
            }
        }

        // A term lasts until the next one is seen, but nobody leads without a quorum.
        for span in &self.model.record.faults {
            if span.kind == "quorum-loss" && span.skipped.is_none() && span.error.is_none() {
                let (from, to) = self.x_range(span);
                self.draw(format_args!(
                    r#"<rect x="{from:.1}" y="{y:.1}" width="{:.1}" height="16" fill="white"><title>no quorum</title></rect>"#,
                    to - from
                ));
            }
        }
        self.y += 26.0;
    }

    /// One column per second, showing the share of successful requests.
    fn availability(&mut self) {
        let height = 22.0;
        for stream in self.model.streams() {
            let seconds = self.model.seconds.get(&stream).map_or(&[][..], Vec::as_slice);
            let y = self.y;
            self.label(y + 14.0, stream.name());

            for (number, second) in seconds.iter().enumerate() {
                let all = second.total();
                if all == 0 {
                    continue;
                }

                // A sequential client starts no request while the previous one is running.
                let more = seconds
                    .iter()
                    .skip(number + 1)
                    .take(MAX_COMMAND_SECONDS)
                    .take_while(|later| later.total() == 0)
                    .count();
                let span_seconds = if stream.is_continuous() { 1 } else { 1 + more };
                let from = self.x(Duration::from_secs(number as u64));
                // Slightly wider than a second, so that columns leave no gaps.
                let width = (self.x(Duration::from_secs((number + span_seconds) as u64)) - from).max(0.8) + 0.02;

                let mut at = y + height;
                for (count, class, label) in [
                    (second.succeeded, "good", "succeeded"),
                    (second.excused, "excused", "failed because of a fault"),
                    (second.failed, "bad", "failed"),
                ] {
                    let part = height * count as f64 / all as f64;
                    at -= part;
                    if count > 0 {
                        self.draw(format_args!(
                            r#"<rect class="{class}" x="{from:.2}" y="{at:.2}" width="{width:.2}" height="{part:.2}"><title>{number} s: {count} of {all} {label}</title></rect>"#
                        ));
                    }
                }
            }

            self.y += height + 6.0;
        }

        self.y += 6.0;
    }

    /// Median and 99th percentile latency of writes, or of the application's responses, on a logarithmic scale.
    fn latency(&mut self) {
        let writes = self.model.counts(Stream::Write).all > 0;
        let (stream, label) = if writes { (Stream::Write, "write latency") } else { (Stream::Probe, "latency") };
        self.label(self.y + 10.0, label);

        let height = 90.0;
        let top = self.y + 22.0;
        let y = |duration: Duration| {
            let decades = (duration.as_secs_f64() * 1000.0).max(1.0).log10() / 4.0;
            top + height - height * decades.clamp(0.0, 1.0)
        };

        for ms in [1u64, 10, 100, 1000, 10_000] {
            let at = y(Duration::from_millis(ms));
            self.draw(format_args!(
                r#"<line class="grid" x1="{LEFT_MARGIN}" x2="{WIDTH}" y1="{at:.1}" y2="{at:.1}"/>"#
            ));
            let label = if ms < 1000 { format!("{ms} ms") } else { format!("{} s", ms / 1000) };
            self.label(at + 4.0, &label);
        }

        for (percent, class) in [(99, "p99"), (50, "p50")] {
            let mut path = String::new();
            let mut command = 'M';
            for (number, second) in self.model.seconds.get(&stream).into_iter().flatten().enumerate() {
                let Some(duration) = second.percentile(percent) else {
                    // Break the line where there were no successful requests.
                    command = 'M';
                    continue;
                };
                let x = self.x(Duration::from_millis(number as u64 * 1000 + 500));
                let _ = write!(path, "{command}{x:.1} {:.1} ", y(duration));
                command = 'L';
            }
            self.draw(format_args!(r#"<path class="{class}" d="{path}"/>"#));
        }

        self.y = top + height + 8.0;
    }

    /// One mark for each lost write, at the time of its acknowledgement.
    fn lost_writes(&mut self) {
        if self.model.lost_writes.is_empty() {
            return;
        }

        let y = self.y;
        self.label(y + 12.0, "lost writes");
        for at in &self.model.lost_writes {
            self.draw(format_args!(
                r#"<rect class="bad" x="{:.1}" y="{y:.1}" width="2" height="16"><title>acknowledged at {:.1} s</title></rect>"#,
                self.x(*at),
                at.as_secs_f64()
            ));
        }
        self.y += 22.0;
    }

    /// Shades the periods of faults behind all rows.
    fn bands(&mut self) {
        let top = self.rows_top - 4.0;
        let height = self.y - self.rows_top;
        let spans = self.model.record.faults.iter().filter(|span| span.skipped.is_none());
        for span in spans {
            let (from, to) = self.x_range(span);
            let width = to - from;
            self.draw_background(format_args!(
                r#"<rect class="band" x="{from:.1}" y="{top:.1}" width="{width:.1}" height="{height:.1}"/>"#
            ));
        }
    }

    fn axis(&mut self) {
        let y = self.y;
        let total = self.model.end.as_secs();
        let step = [5, 10, 15, 30, 60, 120, 300, 600].into_iter().find(|step| total / step <= 16).unwrap_or(900);

        for at in (0..=total).step_by(step as usize) {
            let x = self.x(Duration::from_secs(at));
            self.draw_background(format_args!(r#"<line class="grid" x1="{x:.1}" x2="{x:.1}" y1="0" y2="{y:.1}"/>"#));
            self.draw(format_args!(r#"<text class="tick" x="{x:.1}" y="{:.1}">{at} s</text>"#, y + 14.0));
        }

        if let Some(healed) = self.model.record.healed {
            let x = self.x(healed);
            self.draw(format_args!(r#"<line class="healed" x1="{x:.1}" x2="{x:.1}" y1="0" y2="{y:.1}"/>"#));
            self.draw(format_args!(r#"<text class="healed-word" x="{x:.1}" y="{:.1}">all healed</text>"#, y + 28.0));
        }

        self.y += 36.0;
    }
}

pub(super) const STYLE: &str = "text{font:11px system-ui,sans-serif;fill:#334155}.label{text-anchor:end}.fault{font-size:10px}\
.inside{fill:#fff}.good,.excused,.bad{shape-rendering:crispEdges}.band{fill:#334155;opacity:.07}\
.in{fill:#fff;font-weight:600}.tick{text-anchor:middle;fill:#64748b}.grid{stroke:#e2e8f0;stroke-width:1}\
.good{fill:#4ade80}.excused{fill:#fbbf24}.bad{fill:#dc2626}.p99{fill:none;stroke:#94a3b8;stroke-width:1}\
.p50{fill:none;stroke:#1e40af;stroke-width:1.6}.healed{stroke:#16a34a;stroke-width:1.4;stroke-dasharray:4 3}\
.healed-word{fill:#16a34a;text-anchor:end}";

pub(super) fn svg(model: &ReportModel<'_>) -> String {
    let mut chart = Chart { model, background: String::new(), text: String::new(), y: 8.0, rows_top: 0.0 };

    chart.faults();
    chart.leadership();
    chart.availability();
    chart.lost_writes();
    chart.latency();
    chart.bands();
    chart.axis();

    let height = chart.y;
    let body = chart.background + &chart.text;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} {height:.0}\" width=\"{}\" height=\"{height:.0}\">\
         <style>{STYLE}</style>\n{body}</svg>\n",
        WIDTH + 20.0,
        WIDTH + 20.0
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::RunRecord;
    use crate::schedule::Schedule;

    #[test]
    fn each_lost_write_is_marked_at_its_time() {
        let record = RunRecord { healed: Some(Duration::from_secs(20)), ..RunRecord::default() };
        let schedule = Schedule { scenario: String::new(), seed: None, seconds: 20, steps: Vec::new() };
        let mut model = ReportModel::new(&record, &schedule, &[], String::new());
        assert!(!svg(&model).contains("lost writes"));

        model.lost_writes = [0, 10].map(Duration::from_secs).into();
        let chart = svg(&model);

        assert!(chart.contains("lost writes"), "{chart}");
        for x in [LEFT_MARGIN, f64::midpoint(LEFT_MARGIN, WIDTH)] {
            assert!(chart.contains(&format!(r#"<rect class="bad" x="{x:.1}""#)), "{chart}");
        }
    }
}
