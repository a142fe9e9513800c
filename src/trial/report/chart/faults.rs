//! What was done to whom: a row for each host.

use super::{Chart, WIDTH, escape};
use crate::record::Span;
use std::collections::BTreeSet;

/// A bar with the room below it.
const LANE: f64 = 14.0;
/// So many lanes a host has for the sake of words; more only where bars overlap.
const FOR_WORDS: usize = 3;
/// The widest that letters of a word are on the average.
const LETTER: f64 = 6.2;

fn colour(kind: &str) -> &'static str {
    match kind {
        "kill" | "terminate" | "host-loss" | "power-cut" | "unplug" | "quorum-loss" => "#c2410c",
        "leader-kill" | "master-loss" | "node-loss" | "node-cut" => "#c2410c",
        "pod-kill" => "#be185d",
        "restore" | "recover" | "roll-back-disks" => "#7e22ce",
        "pause" | "starve" | "starve-host" | "clock-jump" | "expired-certificate" => "#a16207",
        "partition" | "flap" | "loss" | "duplicate" | "delay" | "slow-link" => "#1d4ed8",
        "slow-disk" | "full-disk" | "read-only-disk" | "hung-disk" | "failed-disk" => "#7e22ce",
        word if ["container", "supervisor", "guard"].iter().any(|part| word.ends_with(part)) => "#be185d",
        _ => "#0f766e",
    }
}

/// A fault as it is drawn.
#[derive(Clone, Copy)]
struct Bar<'a> {
    span: &'a Span,
    from: f64,
    to: f64,
    /// What is behind its word.
    mark: &'static str,
}

impl Bar<'_> {
    fn word(&self) -> String {
        format!("{}{}", self.span.name(), self.mark)
    }

    /// How long its word is.
    fn long(&self) -> f64 {
        LETTER * self.word().chars().count() as f64 + 6.0
    }

    /// The word has room in it.
    fn holds_word(&self) -> bool {
        self.to - self.from > self.long()
    }

    /// Where its word ends, be it beside it.
    fn end(&self) -> f64 {
        if self.holds_word() { self.to } else { self.to + self.long() }
    }
}

/// Bars one below the other where they overlap, or where a word has no room else.
fn lanes<'a>(bars: impl Iterator<Item = Bar<'a>>) -> Vec<Vec<Bar<'a>>> {
    let mut lanes: Vec<Vec<Bar<'_>>> = Vec::new();
    for bar in bars {
        let after = |end: f64| end < bar.from;
        let roomy = lanes.iter().position(|lane| lane.last().is_none_or(|last| after(last.end())));
        let free = || lanes.iter().position(|lane| lane.last().is_none_or(|last| after(last.to)));
        let found = if lanes.len() < FOR_WORDS { roomy } else { roomy.or_else(free) };
        match found.and_then(|at| lanes.get_mut(at)) {
            Some(lane) => lane.push(bar),
            None => lanes.push(vec![bar]),
        }
    }
    lanes
}

impl Chart<'_> {
    fn bar<'s>(&self, span: &'s Span) -> Bar<'s> {
        let (from, to) = self.ends(span);
        let mark = match (span.error.is_some(), span.leader) {
            (true, _) => " failed",
            (false, true) => " \u{2605}",
            (false, false) => "",
        };
        Bar { span, from, to, mark }
    }

    /// For each host what was done to it, and last what was done to none.
    pub(super) fn faults(&mut self) {
        let mut spans: Vec<&Span> = self.model.record.spans.iter().filter(|span| span.skipped.is_none()).collect();
        spans.sort_by_key(|span| span.begun);
        let hosts: BTreeSet<&String> = spans.iter().flat_map(|span| &span.hit).collect();
        for host in hosts {
            self.faults_on(&format!("faults on {host}"), spans.iter().copied().filter(|span| span.hit.contains(host)));
        }
        self.faults_on("on the cluster", spans.iter().copied().filter(|span| span.hit.is_empty()));
        self.y += 6.0;
        self.rows = self.y;
    }

    fn faults_on<'s>(&mut self, label: &str, spans: impl Iterator<Item = &'s Span>) {
        let lanes = lanes(spans.map(|span| self.bar(span)));
        if lanes.is_empty() {
            return;
        }
        self.label(self.y + 10.0, label);
        for lane in lanes {
            let next = lane.iter().skip(1).map(|bar| bar.from).chain([WIDTH]);
            lane.iter().zip(next).for_each(|(bar, next)| self.fault(*bar, next));
            self.y += LANE;
        }
        self.y += 3.0;
    }

    /// The bar with its word in it, or beside it if there is room until the next one.
    fn fault(&mut self, bar: Bar<'_>, next: f64) {
        let (span, y) = (bar.span, self.y);
        let (from, width, fill) = (bar.from, bar.to - bar.from, colour(span.name()));
        let (what, mark, begun) = (escape(&span.what), bar.mark, span.begun.as_secs_f64());
        let lasts = span.until.map_or("never healed".to_owned(), |until| {
            format!("for {:.1} s", until.saturating_sub(span.begun).as_secs_f64())
        });
        self.put(format_args!(
            r#"<rect x="{from:.1}" y="{y:.1}" width="{width:.1}" height="12" rx="2" fill="{fill}"><title>{what}{mark}: {begun:.1} s, {lasts}</title></rect>"#
        ));
        let (class, x) = match (bar.holds_word(), bar.end() < next) {
            (true, _) => ("fault inside", from + 3.0),
            (false, true) => ("fault", bar.to + 3.0),
            (false, false) => return,
        };
        self.put(format_args!(r#"<text class="{class}" x="{x:.1}" y="{:.1}">{}</text>"#, y + 9.5, escape(&bar.word())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_stand_below_each_other_where_they_or_their_words_overlap() {
        let span = Span { kind: "kill".to_owned(), ..Span::default() };
        let rows = |places: &[(f64, f64)]| {
            let bars = places.iter().map(|(from, to)| Bar { span: &span, from: *from, to: *to, mark: "" });
            lanes(bars).iter().map(|lane| lane.iter().map(|bar| bar.from).collect()).collect::<Vec<Vec<f64>>>()
        };
        assert_eq!(rows(&[(0.0, 50.0), (60.0, 70.0)]), [[0.0, 60.0]], "the word has room in the bar");
        assert_eq!(rows(&[(0.0, 10.0), (20.0, 70.0), (80.0, 90.0)]), [vec![0.0, 80.0], vec![20.0]]);
        // Words are left out before there are many rows, bars never.
        let many = rows(&[(0.0, 9.0), (10.0, 19.0), (20.0, 29.0), (30.0, 39.0)]);
        assert_eq!(many, [vec![0.0, 30.0], vec![10.0], vec![20.0]]);
        assert_eq!(rows(&[(0.0, 90.0); 5]).len(), 5);
    }
}
