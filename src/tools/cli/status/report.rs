//! The output of `raftsman status`, as text and as JSON.

use super::last_known::LastKnown;
use super::waiting::waiting_masters;
use super::{ACCEPT_SUMMARY, Masters, Nodes, Problems, START_HINT, StatusFlags, WaitingMaster, expiry};
use crate::federation::Summary;
use raftsman_api::problems::State;
use raftsman_client::connect::{ClientError, Cluster, NoResponse};
use raftsman_client::kubeconfig::Target;
use raftsman_util::version;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::process::ExitCode;

/// The state of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub masters: Masters,
    pub waiting_masters: Vec<WaitingMaster>,
    pub control_plane: Option<ControlPlane>,
    pub nodes: Nodes,
    pub pods: Option<PodCounts>,
    /// Set if `nodes` and `pods` are from before the quorum was lost.
    pub last_known: Option<LastKnown>,
    pub federation: Option<Summary>,
    /// Days until the client certificate of the kubeconfig in use expires.
    pub kubeconfig_days: Option<i64>,
    pub problems: Problems,
    /// How to start masters, if not by [`START_HINT`].
    pub start_hint: Option<String>,
}

/// The control plane's virtual IP.
#[derive(Debug, Clone)]
pub struct ControlPlane {
    pub url: String,
    /// The master that responds there.
    pub announcer: Result<String, NoResponse>,
}

impl Report {
    /// Asks the masters.
    ///
    /// # Errors
    /// No master responds, or they reject the user's credentials.
    pub async fn fetch(api: &Cluster) -> Result<Self, ClientError> {
        let (masters, problems, waiting_masters) =
            futures::join!(Masters::fetch(api), Problems::fetch_settled(api), waiting_masters(api));

        // A user who may read only some namespaces still gets their problems.
        let masters = match masters {
            Err(error) if error.code() == Some(403) && problems.hides("masters") => Masters::default(),
            result => result?,
        };
        let mut report = Self { masters, problems, waiting_masters, ..Self::default() };

        if let Some(source) = &report.problems.stale_source {
            let (last_known, nodes, pods) = LastKnown::fetch(api, source).await;
            return Ok(Self { last_known: Some(last_known), nodes, pods, ..report });
        }
        if !report.can_read() || report.problems.hides("nodes") {
            return Ok(report);
        }

        let (nodes, federation) = futures::join!(api.get("/api/v1/nodes", ACCEPT_SUMMARY), Summary::fetch(api));
        match nodes {
            Ok(list) => report.nodes = Nodes::from_list(&list),
            Err(error) => report.mark_unknown(format!("failed to list nodes: {error}")),
        }

        for line in &mut report.nodes.lines {
            line.unconfirmed = report.problems.is_unconfirmed(&line.name);
        }

        Ok(Self { federation, ..report })
    }

    /// Whether reads that need a quorum can be expected to succeed.
    pub fn can_read(&self) -> bool {
        self.masters.lost_quorum.is_none() && self.last_known.is_none()
    }

    /// Records that a part of the report is missing.
    pub fn mark_unknown(&mut self, reason: String) {
        self.problems.unknown.get_or_insert(reason);
    }

    /// Whether the cluster is known to have no problem that counts.
    pub fn passes(&self, flags: &StatusFlags) -> bool {
        let has_failing_workload = flags.workloads && self.problems.state() != State::Ok;

        self.problems.cluster_problem().is_none() && !has_failing_workload
    }

    /// Adds what the kubeconfig says, prints the report, and returns the exit code.
    pub fn finish(mut self, target: &Target, flags: &StatusFlags) -> ExitCode {
        self.kubeconfig_days = expiry::kubeconfig_days(target);
        if let Some(notice) = self.kubeconfig_days.and_then(expiry::notice) {
            self.problems.add_observed(notice);
        }

        match flags.output {
            Some(_) => raftsman_client::outln!("{:#}", self.json()),
            None => raftsman_client::out!("{}", self.text()),
        }

        if self.passes(flags) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Human-readable output.
    pub fn text(&self) -> String {
        let mut text = if self.problems.hides("masters") { String::new() } else { self.masters.text() };
        let problems = self.problems.text();

        for WaitingMaster { server, reason } in &self.waiting_masters {
            if !self.masters.waiting.iter().chain([&problems]).any(|shown| shown.contains(reason)) {
                text.push_str(&format!("{server}: {reason}\n"));
            }
        }

        if let Some(ControlPlane { url, announcer }) = &self.control_plane {
            let announcer = announcer.as_ref().map_or_else(ToString::to_string, |host| format!("announced by {host}"));
            text.push_str(&format!("\nControl plane: {url}, {announcer}\n"));
        }

        text.extend(self.last_known.iter().map(|known| format!("\n{}\n", known.heading())));
        if !self.nodes.lines.is_empty() {
            text.push_str(&format!("\n{}", self.nodes.text()));
        }
        text.extend(self.pods.iter().map(|pods| format!("\n{pods}\n")));
        text.extend(self.last_known.iter().map(LastKnown::pod_table));

        text.extend(self.federation.iter().map(|federation| format!("\n{}", federation.text())));
        text.extend(self.trial_notice());

        text.push_str(&problems);
        if self.masters.lost_quorum.is_some() {
            text.push_str(&format!("{}\n", self.start_hint.as_deref().unwrap_or(START_HINT)));
        }
        text
    }

    fn trial_notice(&self) -> Option<String> {
        let masters = self.masters.lines.iter().filter_map(|line| line.row.version.as_deref());
        let nodes = self.nodes.lines.iter().map(|line| line.version.as_str());
        let has_trial_build = masters.chain(nodes).any(version::is_trial);

        has_trial_build
            .then(|| format!("\nA version that ends in \"trial\" is a trial build. {}\n", version::TRIAL_ADVICE))
    }

    /// Machine-readable output.
    pub fn json(&self) -> Value {
        let mut output = self.masters.json();
        if let Some(ControlPlane { url, announcer }) = &self.control_plane {
            let problem = announcer.as_ref().err().map(ToString::to_string);
            output["controlPlane"] = json!({ "url": url, "carriedBy": announcer.as_ref().ok(), "problem": problem });
        }

        output["waitingMasters"] = json!(self.waiting_masters);
        output["nodes"] = json!(self.nodes.lines);
        output["pods"] = json!(self.pods);
        if let Some(federation) = &self.federation {
            output["federation"] = json!(federation);
        }

        output["lastKnown"] = json!(self.last_known);
        output["kubeconfigDays"] = json!(self.kubeconfig_days);

        output["state"] = json!(self.problems.state());
        output["problem"] = json!(self.problems.cluster_problem());
        output["problems"] = json!(self.problems.entries);
        output["omittedProblems"] = json!(self.problems.omitted);
        output["hidden"] = json!(self.problems.hidden);

        output
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PodCounts {
    total: usize,
    ready: usize,
    phases: BTreeMap<String, usize>,
    #[serde(skip)]
    by_node: BTreeMap<String, usize>,
}

impl PodCounts {
    /// Reads a PodSummary.
    pub fn from_summary(summary: &Value) -> Self {
        let count = |value: &Value| value.as_u64().and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
        let entries = |field: &str| summary[field].as_object().into_iter().flatten();
        Self {
            total: count(&summary["total"]),
            ready: count(&summary["ready"]),
            phases: entries("phases").map(|(phase, pods)| (phase.clone(), count(pods))).collect(),
            by_node: entries("nodes").map(|(node, pods)| (node.clone(), count(&pods["total"]))).collect(),
        }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    pub fn on_node(&self, node: &str) -> usize {
        self.by_node.get(node).copied().unwrap_or(0)
    }
}

impl Display for PodCounts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.total == 0 {
            return f.write_str("Pods: none");
        }
        let parts: Vec<String> = self.phases.iter().map(|(phase, count)| format!("{count} {phase}")).collect();
        write!(f, "Pods: {} ({}), {} ready", self.total, parts.join(", "), self.ready)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summarizes_pods_by_phase_and_node() {
        let summary =
            json!({"total": 3, "ready": 1, "phases": {"Running": 2, "Pending": 1}, "nodes": {"n1": {"total": 2}}});
        let counts = PodCounts::from_summary(&summary);

        assert_eq!(counts.to_string(), "Pods: 3 (1 Pending, 2 Running), 1 ready");
        assert_eq!((counts.on_node("n1"), counts.on_node("n2")), (2, 0));
        assert_eq!(PodCounts::from_summary(&json!({"total": 0})).to_string(), "Pods: none");
    }

    #[test]
    fn one_host_with_a_trial_build_is_reported() {
        let mentions_trial_build = |master: &str, node: &str| {
            let mut report = Report::default();
            report.masters.line("m1").row.version = Some(master.to_owned());
            report.nodes.line("n1").version = node.to_owned();

            report.text().contains("trial build")
        };

        assert!(mentions_trial_build("0.2.0+1a2b3c4d.trial", "v0.2.0+1a2b3c4d"));
        assert!(mentions_trial_build("0.2.0+1a2b3c4d", "v0.2.0+1a2b3c4d.trial"));
        assert!(!mentions_trial_build("0.2.0+1a2b3c4d", "v0.2.0"));
    }

    #[test]
    fn text_and_json_agree() {
        let mut report = Report {
            control_plane: Some(ControlPlane {
                url: "https://192.0.2.10:6443".to_owned(),
                announcer: Ok("m1".to_owned()),
            }),
            pods: Some(PodCounts::from_summary(&json!({"total": 1, "phases": {"Running": 1}}))),
            ..Report::default()
        };
        report.masters.line("m1").row.ready = Some(true);
        report.nodes.line("n1").ready = Some(false);

        let text = report.text();
        for part in
            ["Leader: none", "Control plane: https://192.0.2.10:6443, announced by m1\n", "n1 ", "Pods: 1 (1 Running)"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }

        let output = report.json();
        assert_eq!((&output["leader"], &output["masters"][0]["name"]), (&Value::Null, &json!("m1")));
        assert_eq!((&output["masters"][0]["ready"], &output["nodes"][0]["ready"]), (&json!(true), &json!(false)));
        assert_eq!(
            (&output["controlPlane"]["carriedBy"], &output["pods"]["phases"]["Running"]),
            (&json!("m1"), &json!(1))
        );

        report.control_plane.as_mut().unwrap().announcer = Err(NoResponse::Refused);
        assert!(report.text().contains(", refused\n") && report.json()["controlPlane"]["problem"] == "refused");
    }
}
