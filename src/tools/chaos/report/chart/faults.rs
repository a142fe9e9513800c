//! The fault rows of the timeline, one per host.

use super::{Chart, WIDTH, escape};
use crate::record::FaultSpan;
use std::collections::BTreeSet;

/// Height of a bar and the gap below it.
const LANE_HEIGHT: f64 = 14.0;
/// Lanes per host that may be added to fit labels. More are added only if bars overlap.
const MAX_LABEL_LANES: usize = 3;
/// Upper bound for the average width of a label's characters.
const CHAR_WIDTH: f64 = 6.2;

fn colour(kind: &str) -> &'static str {
    match kind {
        "kill" | "terminate" | "host-loss" | "power-cut" | "unplug" | "quorum-loss" => "#c2410c",
        "leader-kill" | "master-loss" | "node-loss" | "node-cut" => "#c2410c",
        "zone-loss" | "cluster-loss" | "cluster-cut" => "#c2410c",
        "pod-kill" | "container-kill" | "container-pause" => "#be185d",
        "cpu-pressure" | "memory-pressure" => "#a16207",
        "bandwidth" | "dns-failure" => "#1d4ed8",
        "volume-slow" | "volume-fail" | "volume-full" => "#7e22ce",
        "restore" | "recover" | "roll-back-disks" => "#7e22ce",
        "pause" | "starve" | "starve-host" | "clock-jump" | "expired-certificate" => "#a16207",
        "partition" | "flap" | "loss" | "duplicate" | "delay" | "slow-link" => "#1d4ed8",
        "slow-disk" | "full-disk" | "read-only-disk" | "hung-disk" | "failed-disk" => "#7e22ce",
        label if ["container", "supervisor", "guard"].iter().any(|part| label.ends_with(part)) => "#be185d",
        _ => "#0f766e",
    }
}

/// A fault as it is drawn.
#[derive(Clone, Copy)]
struct Bar<'a> {
    span: &'a FaultSpan,
    from: f64,
    to: f64,
    /// Suffix of the label.
    mark: &'static str,
}

impl Bar<'_> {
    fn label(&self) -> String {
        format!("{}{}", self.span.name(), self.mark)
    }

    fn label_width(&self) -> f64 {
        CHAR_WIDTH * self.label().chars().count() as f64 + 6.0
    }

    fn fits_label(&self) -> bool {
        self.to - self.from > self.label_width()
    }

    /// The right edge, including a label placed beside the bar.
    fn end(&self) -> f64 {
        if self.fits_label() { self.to } else { self.to + self.label_width() }
    }
}

/// Assigns bars to lanes so that neither bars nor, where possible, labels overlap.
fn lanes<'a>(bars: impl Iterator<Item = Bar<'a>>) -> Vec<Vec<Bar<'a>>> {
    let mut lanes: Vec<Vec<Bar<'_>>> = Vec::new();
    for bar in bars {
        let after = |end: f64| end < bar.from;
        let with_label_space = lanes.iter().position(|lane| lane.last().is_none_or(|last| after(last.end())));
        let free = || lanes.iter().position(|lane| lane.last().is_none_or(|last| after(last.to)));
        let lane_index = if lanes.len() < MAX_LABEL_LANES { with_label_space } else { with_label_space.or_else(free) };

        match lane_index.and_then(|at| lanes.get_mut(at)) {
            Some(lane) => lane.push(bar),
            None => lanes.push(vec![bar]),
        }
    }

    lanes
}

impl Chart<'_> {
    fn bar<'s>(&self, span: &'s FaultSpan) -> Bar<'s> {
        let (from, to) = self.x_range(span);
        let mark = match (span.error.is_some(), span.hit_leader) {
            (true, _) => " failed",
            (false, true) => " \u{2605}",
            (false, false) => "",
        };
        Bar { span, from, to, mark }
    }

    /// Draws the faults of each host, then those without a target host.
    pub(super) fn faults(&mut self) {
        let mut spans: Vec<&FaultSpan> =
            self.model.record.faults.iter().filter(|span| span.skipped.is_none()).collect();
        spans.sort_by_key(|span| span.started);

        let hosts: BTreeSet<&String> = spans.iter().flat_map(|span| &span.targets).collect();
        for host in hosts {
            self.faults_on(
                &format!("faults on {host}"),
                spans.iter().copied().filter(|span| span.targets.contains(host)),
            );
        }
        self.faults_on("on the cluster", spans.iter().copied().filter(|span| span.targets.is_empty()));

        self.y += 6.0;
        self.rows_top = self.y;
    }

    fn faults_on<'s>(&mut self, label: &str, spans: impl Iterator<Item = &'s FaultSpan>) {
        let lanes = lanes(spans.map(|span| self.bar(span)));
        if lanes.is_empty() {
            return;
        }
        self.label(self.y + 10.0, label);
        for lane in lanes {
            let next = lane.iter().skip(1).map(|bar| bar.from).chain([WIDTH]);
            lane.iter().zip(next).for_each(|(bar, next)| self.fault(*bar, next));
            self.y += LANE_HEIGHT;
        }
        self.y += 3.0;
    }

    /// Draws a bar with its label inside, or beside it if there is room before the next bar.
    fn fault(&mut self, bar: Bar<'_>, next: f64) {
        let span = bar.span;
        let y = self.y;
        let from = bar.from;
        let width = bar.to - bar.from;
        let fill = colour(span.name());
        let description = escape(&span.description);
        let mark = bar.mark;
        let begun = span.started.as_secs_f64();
        let duration = span.healed.map_or("never healed".to_owned(), |until| {
            format!("for {:.1} s", until.saturating_sub(span.started).as_secs_f64())
        });

        self.draw(format_args!(
            r#"<rect x="{from:.1}" y="{y:.1}" width="{width:.1}" height="12" rx="2" fill="{fill}"><title>{description}{mark}: {begun:.1} s, {duration}</title></rect>"#
        ));

        let (class, x) = match (bar.fits_label(), bar.end() < next) {
            (true, _) => ("fault inside", from + 3.0),
            (false, true) => ("fault", bar.to + 3.0),
            (false, false) => return,
        };
        self.draw(format_args!(
            r#"<text class="{class}" x="{x:.1}" y="{:.1}">{}</text>"#,
            y + 9.5,
            escape(&bar.label())
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_bars_and_labels_get_separate_lanes() {
        let span = FaultSpan { kind: "kill".to_owned(), ..FaultSpan::default() };
        let rows = |ranges: &[(f64, f64)]| {
            let bars = ranges.iter().map(|(from, to)| Bar { span: &span, from: *from, to: *to, mark: "" });
            lanes(bars).iter().map(|lane| lane.iter().map(|bar| bar.from).collect()).collect::<Vec<Vec<f64>>>()
        };
        assert_eq!(rows(&[(0.0, 50.0), (60.0, 70.0)]), [[0.0, 60.0]], "the label fits in the bar");
        assert_eq!(rows(&[(0.0, 10.0), (20.0, 70.0), (80.0, 90.0)]), [vec![0.0, 80.0], vec![20.0]]);
        // Labels are omitted to limit the number of lanes; bars never are.
        let many = rows(&[(0.0, 9.0), (10.0, 19.0), (20.0, 29.0), (30.0, 39.0)]);
        assert_eq!(many, [vec![0.0, 30.0], vec![10.0], vec![20.0]]);
        assert_eq!(rows(&[(0.0, 90.0); 5]).len(), 5);
    }
}
