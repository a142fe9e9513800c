//! The entries that the rules produce, and their text.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::output::{escape, pluralize};
use raftsman_util::version::RELEASE;
use serde_json::Value;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// The check cannot judge it. It does not stop an upgrade, because no remedy would make it go away.
    Unknown,
    /// It stops an upgrade.
    Finding,
}

/// What a rule says about one subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Problem {
    pub verdict: Verdict,
    pub remedy: &'static str,
    pub text: String,
}

impl Problem {
    pub fn finding(text: impl Into<String>, remedy: &'static str) -> Self {
        Self { verdict: Verdict::Finding, remedy, text: text.into() }
    }

    pub fn unknown(text: impl Into<String>, remedy: &'static str) -> Self {
        Self { verdict: Verdict::Unknown, remedy, text: text.into() }
    }

    pub fn of(self, object: &Value) -> Entry {
        self.about(describe(object))
    }

    /// For a subject that is not one object.
    pub fn about(self, subject: impl Into<String>) -> Entry {
        Entry { subject: subject.into(), problem: self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub subject: String,
    pub problem: Problem,
}

/// The kind and name of an object, such as `Deployment shop/web`.
pub(super) fn describe(object: &Value) -> String {
    let kind = object.text("kind");

    match meta::namespace(object) {
        "" => format!("{kind} {}", meta::name(object)),
        namespace => format!("{kind} {namespace}/{}", meta::name(object)),
    }
}

/// Entries with the same remedy stand together. Findings come last, where a terminal still shows them.
#[derive(Debug)]
pub(super) struct Report {
    entries: Vec<Entry>,
}

impl Report {
    pub fn new(mut entries: Vec<Entry>) -> Self {
        entries.sort_by_key(group);

        Self { entries }
    }

    pub fn findings(&self) -> usize {
        self.entries.iter().filter(|entry| entry.problem.verdict == Verdict::Finding).count()
    }
}

fn group(entry: &Entry) -> (Verdict, &'static str) {
    (entry.problem.verdict, entry.problem.remedy)
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for entries in self.entries.chunk_by(|a, b| group(a) == group(b)) {
            let (verdict, remedy) = group(&entries[0]);
            let label = match verdict {
                Verdict::Finding => "FINDING",
                Verdict::Unknown => "unknown",
            };

            for Entry { subject, problem } in entries {
                // Both may quote a tenant's input, which must not forge a line of the report.
                let line = format!("{subject}: {}", problem.text).replace('\n', " ");
                writeln!(out, "{label}  {}", escape(&line))?;
            }
            writeln!(out, "         Remedy: {remedy}\n")?;
        }

        let findings = self.findings();
        let unknown = self.entries.len() - findings;
        let findings = pluralize(findings as u64, "finding");
        writeln!(out, "Upgrade check for {RELEASE}: {findings}, {unknown} unknown.")
    }
}
