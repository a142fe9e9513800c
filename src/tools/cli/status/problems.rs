//! The masters' list of problems: gets it from one that is current, shows it, and derives the verdict.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use raftsman_api::problems::{NODE_UNCONFIRMED, PROBLEMS_PATH, Problem, ProblemList, Scope, Severity, State, plain};
use raftsman_apimachinery::duration;
use raftsman_client::connect::{Cluster, NoResponse};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// After a master without a quorum has responded, how long to wait for one that has it. That one may be waiting for
/// the first.
const CURRENT_RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// After an election, a small cluster's leader has heard each node or marked it as unreachable within this time.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(6);
const SETTLING_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Of each section of the text.
const MAX_SHOWN: usize = 30;

const TOO_OLD: &str = "it runs a release that has no list of problems; use that release's `raftsman status`";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems {
    /// The most urgent first.
    pub entries: Vec<Problem>,
    /// Why the entries may be stale or incomplete.
    pub(super) unknown: Option<String>,
    /// Only the nodes' state is unknown, and not for long.
    is_settling: bool,
    /// The parts of the cluster that the user may not read.
    pub(super) hidden: Vec<String>,
    pub(super) omitted: usize,
    pub(super) stale_source: Option<StaleSource>,
    /// By the master's clock, as the entries' starts are.
    now: Timestamp,
}

/// A master that has lost its quorum, and still has the state from before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StaleSource {
    /// Among the client's servers.
    pub index: usize,
    pub master: String,
    pub age_seconds: i64,
}

impl Default for Problems {
    fn default() -> Self {
        Self::unknown("no master responds")
    }
}

impl Problems {
    fn unknown(reason: &str) -> Self {
        Self {
            entries: Vec::new(),
            unknown: Some(plain(reason)),
            is_settling: false,
            hidden: Vec::new(),
            omitted: 0,
            stale_source: None,
            now: Timestamp::now(),
        }
    }

    fn from_list(index: usize, list: ProblemList) -> Self {
        let now = list.time.0;
        let is_settling = list.unknown.as_ref().is_some_and(|unknown| unknown.settling);
        let last_current = list.unknown.as_ref().filter(|_| !is_settling).and_then(|unknown| unknown.since.as_ref());
        let stale_source = last_current.map(|since| StaleSource {
            index,
            master: plain(&list.master),
            age_seconds: now.as_second() - since.0.as_second(),
        });

        let unknown = list.unknown.map(|unknown| plain(&unknown.reason));
        Self {
            entries: list.problems,
            unknown,
            is_settling,
            hidden: list.hidden,
            omitted: list.omitted,
            stale_source,
            now,
        }
    }

    /// Waits for a new leader to hear from the nodes, so that an election alone does not fail a healthy cluster's status.
    pub(super) async fn fetch_settled(api: &Cluster) -> Self {
        let deadline = Instant::now() + SETTLING_TIMEOUT;

        loop {
            let problems = Self::fetch(api).await;
            if !problems.is_settling || Instant::now() >= deadline {
                return problems;
            }
            tokio::time::sleep(SETTLING_RETRY_DELAY).await;
        }
    }

    /// Asks all masters at once. Without a current list, takes the least stale one.
    pub async fn fetch(api: &Cluster) -> Self {
        let query = |index: usize| async move { (index, api.masters().get_from(index, PROBLEMS_PATH).await) };
        let mut pending: FuturesUnordered<_> = (0..api.masters().count()).map(query).collect();

        let mut stale: Vec<Self> = Vec::new();
        let mut servers_by_failure = BTreeMap::<String, Vec<String>>::new();
        loop {
            let next = match stale.is_empty() {
                true => pending.next().await,
                false => tokio::time::timeout(CURRENT_RESPONSE_TIMEOUT, pending.next()).await.unwrap_or_default(),
            };
            let Some((index, response)) = next else { break };

            match parse_response(response) {
                Ok(list) if list.unknown.as_ref().is_none_or(|unknown| unknown.settling) => {
                    return Self::from_list(index, list);
                }
                Ok(list) => stale.push(Self::from_list(index, list)),
                Err(reason) => servers_by_failure.entry(reason).or_default().push(api.masters().name(index)),
            }
        }

        let failures: Vec<String> =
            servers_by_failure.iter().map(|(reason, servers)| format!("{}: {reason}", servers.join(", "))).collect();

        let age = |list: &Self| list.stale_source.as_ref().map_or(i64::MAX, |source| source.age_seconds);
        let no_list = || Self::unknown(&format!("no master lists its problems: {}", failures.join("; ")));
        stale.into_iter().min_by_key(age).unwrap_or_else(no_list)
    }

    /// Adds what only this client can see. Where the masters see it too, the client still knows the better command.
    pub fn add_observed(&mut self, observed: Problem) {
        let is_same = |known: &&mut Problem| known.object == observed.object && known.reason == observed.reason;

        match self.entries.iter_mut().find(is_same) {
            Some(known) => known.next = observed.next,
            None => self.entries.push(observed),
        }
        self.entries.sort_by(|a, b| a.rank().cmp(&b.rank()));
    }

    /// Whether the node's object says that it is ready, but the leader cannot confirm that.
    pub(super) fn is_unconfirmed(&self, node: &str) -> bool {
        self.entries.iter().any(|entry| entry.reason == NODE_UNCONFIRMED && entry.object.name == node)
    }

    pub(super) fn hides(&self, part: &str) -> bool {
        self.hidden.iter().any(|hidden| hidden == part)
    }

    fn section(&self, severity: Severity, scope: Option<Scope>) -> Vec<&Problem> {
        let belongs = |entry: &&Problem| entry.severity == severity && scope.is_none_or(|scope| entry.scope == scope);

        self.entries.iter().filter(belongs).collect()
    }

    /// Why it cannot be said that the cluster itself has no problem.
    pub(super) fn cluster_problem(&self) -> Option<String> {
        let first = self.section(Severity::Problem, Some(Scope::Cluster)).first().map(|entry| entry.description());
        let hidden = (self.hides("masters") || self.hides("nodes")).then(|| self.hidden_text());

        first.or_else(|| self.unknown.clone()).or(hidden)
    }

    /// Of the whole cluster, with its workloads.
    pub(super) fn state(&self) -> State {
        let has_problem = !self.section(Severity::Problem, None).is_empty();

        match (&self.unknown, has_problem) {
            (None, true) => State::Problems,
            (None, false) if self.hidden.is_empty() => State::Ok,
            _ => State::Unknown,
        }
    }

    fn hidden_text(&self) -> String {
        format!("you may not read all {}", plain(&self.hidden.join(", ")))
    }

    pub(super) fn text(&self) -> String {
        let mut text = [
            self.section_text("Notices", &self.section(Severity::Notice, None)),
            self.section_text("Failing workloads", &self.section(Severity::Problem, Some(Scope::Workload))),
            self.section_text("Problems", &self.section(Severity::Problem, Some(Scope::Cluster))),
        ]
        .concat();

        if self.omitted > 0 {
            text.push_str(&format!("\n{} less urgent entries are not listed.\n", self.omitted));
        }

        let hidden = (!self.hidden.is_empty()).then(|| self.hidden_text());
        match self.unknown.as_ref().or(hidden.as_ref()) {
            Some(reason) => text.push_str(&format!("\nThe cluster's state is unknown: {reason}.\n")),
            None if self.state() == State::Ok => text.push_str("\nNo problems.\n"),
            None => {}
        }

        text
    }

    fn section_text(&self, title: &str, entries: &[&Problem]) -> String {
        if entries.is_empty() {
            return String::new();
        }

        let mut text = format!("\n{title}:\n");
        for entry in entries.iter().take(MAX_SHOWN) {
            let seconds = entry.start().map(|start| (self.now.as_second() - start.as_second()).max(0));
            let age = seconds.map(|seconds| format!(" (for {})", duration::human(seconds))).unwrap_or_default();

            text.push_str(&format!("  {}{age}\n", entry.description().replace(char::is_control, " ")));
            if !entry.next.is_empty() {
                text.push_str(&format!("    next: {}\n", plain(&entry.next)));
            }
        }

        if entries.len() > MAX_SHOWN {
            text.push_str(&format!("  and {} more; `raftsman status -o json` lists them\n", entries.len() - MAX_SHOWN));
        }
        text
    }
}

/// The error completes "SERVER: ".
fn parse_response(response: Result<(u16, Vec<u8>), NoResponse>) -> Result<ProblemList, String> {
    match response.map_err(|reason| reason.to_string())? {
        (200, body) => serde_json::from_slice(&body).map_err(|error| format!("invalid response: {error}")),
        (404, _) => Err(TOO_OLD.to_owned()),
        (code, _) => Err(format!("status {code}")),
    }
}
