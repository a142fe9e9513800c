//! Failed checks. They are collected, so that one run reports all of them.

/// A reason not to change anything.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{host}: {cause}\n    {remedy}")]
pub struct Problem {
    pub host: String,
    pub cause: String,
    pub remedy: String,
}

impl Problem {
    pub fn new(host: &str, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { host: host.to_owned(), cause: cause.into(), remedy: remedy.into() }
    }
}

/// One error that lists all `problems`, grouped by host.
pub fn report(mut problems: Vec<Problem>) -> anyhow::Error {
    problems.sort_by(|a, b| a.host.cmp(&b.host));
    let lines: String = problems.iter().map(|problem| format!("\n  {problem}")).collect();
    anyhow::anyhow!("checks failed:{lines}")
}

pub fn ensure_none(problems: Vec<Problem>) -> anyhow::Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(report(problems)) }
}
