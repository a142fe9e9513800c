//! What is wrong with a cluster. The masters compute one list, and `raftsman status`, the dashboard, metrics and alerts
//! all show it.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Serves a [`ProblemList`] to any authenticated user, with the entries that the user may read.
pub const PROBLEMS_PATH: &str = "/raftsman/v1/problems";

/// Node annotation, written by the node: its data directory, while that is on a full disk.
pub const FULL_DISK_ANNOTATION: &str = "raftsman.io/full-disk";

/// The reason of the notice for a node whose object says that it is ready, while the leader has not heard from it since its
/// election or since its quorum returned. The node may have died meanwhile, so the cluster's state is unknown.
pub const NODE_UNCONFIRMED: &str = "NodeUnconfirmed";

/// A certificate that expires in fewer days than this gets a notice.
pub const EXPIRY_NOTICE_DAYS: i64 = 30;

/// Causes quote pods, nodes and webhooks, whose messages have any length.
const MAX_TEXT_CHARS: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Problem,
    /// Something may soon not work, or needs attention without urgency.
    Notice,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Hosts, the store, certificates and backups: an administrator's concern.
    Cluster,
    /// What runs on the cluster: its owner's concern.
    Workload,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Notice => "notice",
        }
    }
}

impl Scope {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Workload => "workload",
        }
    }
}

/// What a problem is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectRef {
    pub group: String,
    /// Empty for what is not in the API: a master, or the cluster as a whole.
    pub resource: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl ObjectRef {
    /// An object of the API. Users who may list `resource` in `namespace` see its problems.
    pub fn api(group: &str, resource: &str, kind: &str, namespace: &str, name: &str) -> Self {
        let [group, resource, kind, namespace, name] = [group, resource, kind, namespace, name].map(plain);

        Self { group, resource, kind, namespace, name }
    }

    pub fn master(name: &str) -> Self {
        Self { kind: "Master".to_owned(), name: plain(name), ..Self::default() }
    }

    pub fn cluster() -> Self {
        Self { kind: "Cluster".to_owned(), ..Self::default() }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, namespace, name, .. } = self;

        match (namespace.is_empty(), name.is_empty()) {
            (_, true) => f.write_str(kind),
            (true, false) => write!(f, "{kind} {name}"),
            (false, false) => write!(f, "{kind} {namespace}/{name}"),
        }
    }
}

/// One thing that is wrong. Its texts are single lines without control characters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The same on every master, for as long as the problem lasts.
    pub id: String,
    /// The kind of problem, in CamelCase. It names the alert and labels the metric, so it is never a user's text.
    pub reason: String,
    pub severity: Severity,
    pub scope: Scope,
    pub object: ObjectRef,
    /// Names the object, and what is wrong with it.
    pub summary: String,
    /// The current cause. Empty if the summary says all that is known.
    pub cause: String,
    /// The start. Where a rule does not know it, a master fills in when it first saw the problem.
    pub since: Option<Time>,
    /// The command to run next.
    pub next: String,
    /// Some of the failing pods of a workload.
    #[serde(default)]
    pub pods: Vec<String>,
}

impl Problem {
    /// `what` says what is wrong, without naming the object.
    pub fn new(reason: &str, scope: Scope, object: ObjectRef, what: impl AsRef<str>) -> Self {
        Self {
            id: format!("{reason}/{}/{}/{}", object.kind, object.namespace, object.name),
            reason: reason.to_owned(),
            severity: Severity::Problem,
            scope,
            summary: plain(&format!("{object}: {}", what.as_ref())),
            object,
            cause: String::new(),
            since: None,
            next: String::new(),
            pods: Vec::new(),
        }
    }

    /// Tells apart several problems of one object that have the same reason.
    #[must_use]
    pub fn part(self, part: impl AsRef<str>) -> Self {
        Self { id: format!("{}/{}", self.id, plain(part.as_ref())), ..self }
    }

    #[must_use]
    pub fn notice(self) -> Self {
        Self { severity: Severity::Notice, ..self }
    }

    #[must_use]
    pub fn cause(self, cause: impl AsRef<str>) -> Self {
        Self { cause: plain(cause.as_ref()), ..self }
    }

    #[must_use]
    pub fn since(self, start: impl Into<Option<Timestamp>>) -> Self {
        Self { since: start.into().map(Time), ..self }
    }

    #[must_use]
    pub fn next(self, command: impl AsRef<str>) -> Self {
        Self { next: plain(command.as_ref()), ..self }
    }

    pub fn is_notice(&self) -> bool {
        self.severity == Severity::Notice
    }

    pub fn start(&self) -> Option<Timestamp> {
        self.since.as_ref().map(|time| time.0)
    }

    /// The summary and the cause in one line.
    pub fn description(&self) -> String {
        if self.cause.is_empty() { self.summary.clone() } else { format!("{}: {}", self.summary, self.cause) }
    }

    /// Sorts the most urgent first.
    pub fn rank(&self) -> (Severity, Scope, &str) {
        (self.severity, self.scope, &self.id)
    }
}

/// One line of bounded length that cannot control a terminal.
pub fn plain(text: &str) -> String {
    let chars = text.trim().chars().take(MAX_TEXT_CHARS);

    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The list is current, and has at most notices.
    Ok,
    Problems,
    /// The list may be stale or incomplete.
    Unknown,
}

/// Why a list may be stale or incomplete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unknown {
    pub reason: String,
    /// The listed problems are current, but the leader has yet to confirm that the nodes are alive. That usually takes a
    /// second after an election, so it is worth asking again.
    #[serde(default)]
    pub settling: bool,
    /// When the master's objects were last known to be current. `None` if they have not been since it started.
    pub since: Option<Time>,
}

/// The response of [`PROBLEMS_PATH`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemList {
    /// The master that responds.
    pub master: String,
    pub time: Time,
    pub state: State,
    pub unknown: Option<Unknown>,
    /// Which of `masters`, `nodes` and `workloads` the user may not read, or not all of.
    pub hidden: Vec<String>,
    /// How many entries did not fit. They are the least urgent.
    pub omitted: usize,
    pub problems: Vec<Problem>,
}

/// How long a certificate lasts, as the end of a sentence.
pub fn describe_expiry(days_left: i64) -> String {
    if days_left < 0 { "has expired".to_owned() } else { format!("expires in {days_left} days") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_bounded_plain_lines() {
        let pod = ObjectRef::api("", "pods", "Pod", "shop", "web");
        let problem = Problem::new("PodFailing", Scope::Workload, pod, "a\u{1b}[2J\nb").cause("é".repeat(5000));

        assert_eq!(
            (problem.id.as_str(), problem.summary.as_str()),
            ("PodFailing/Pod/shop/web", "Pod shop/web: a [2J b")
        );
        assert_eq!(problem.cause.chars().count(), MAX_TEXT_CHARS);
    }
}
