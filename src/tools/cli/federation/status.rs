//! `raftsman federation status`, which is also a section of `raftsman status`.

use crate::members::CommonFlags;
use raftsman_apimachinery::value::At as _;
use raftsman_client::connect::Cluster;
use raftsman_client::output::columns;
use raftsman_federation::membership::ZONE_LABEL;
use raftsman_federation::membership::api::{FederationStatus, MemberStatus, PATH};
use raftsman_federation::model::{GROUP, VERSION};
use serde::Serialize;
use serde_json::{Value, json};
use std::process::ExitCode;

/// The federation as one cluster sees it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Summary {
    #[serde(flatten)]
    status: FederationStatus,
    /// On the hub, if the user may list PlacementPolicies.
    placements: Vec<Placement>,
    /// Why the PlacementPolicies could not be listed.
    #[serde(rename = "placementsError", skip_serializing_if = "Option::is_none")]
    placements_error: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
struct Placement {
    /// `NAMESPACE/NAME`.
    name: String,
    ready: bool,
    reason: String,
    clusters: Vec<String>,
}

impl Placement {
    fn from_policy(policy: &Value) -> Self {
        let ready = policy.list("status.conditions").iter().find(|condition| condition["type"] == "Ready");
        Self {
            name: format!("{}/{}", policy.text("metadata.namespace"), policy.text("metadata.name")),
            ready: ready.is_some_and(|ready| ready["status"] == "True"),
            reason: ready.map_or("Pending", |ready| ready.text("reason")).to_owned(),
            clusters: policy.list("status.clusters").iter().map(|cluster| cluster.text("name").to_owned()).collect(),
        }
    }
}

impl Summary {
    /// `None` outside a federation, and if the master cannot tell.
    pub async fn fetch(api: &Cluster) -> Option<Self> {
        Self::read(api).await.ok().filter(|summary| summary.status.cluster.is_some())
    }

    async fn read(api: &Cluster) -> anyhow::Result<Self> {
        let status: FederationStatus = serde_json::from_value(api.read(PATH).await?)?;
        let mut summary = Self { status, ..Self::default() };

        if summary.status.is_hub {
            match api.read(&format!("/apis/{GROUP}/{VERSION}/placementpolicies")).await {
                Ok(policies) => {
                    summary.placements = policies.list("items").iter().map(Placement::from_policy).collect()
                }
                // The user may not list them, or their CRD is not installed yet.
                Err(error) if matches!(error.code(), Some(403 | 404)) => {}
                Err(error) => summary.placements_error = Some(error.to_string()),
            }
        }

        Ok(summary)
    }

    /// Whether the cluster reaches its hub and, on the hub, every member is healthy.
    pub fn is_healthy(&self) -> bool {
        self.status.connected_to.is_some() && self.status.members.iter().all(|member| member.healthy)
    }

    pub fn text(&self) -> String {
        let status = &self.status;
        let Some(name) = &status.cluster else {
            return "This cluster is not in a federation; see `raftsman federation --help`.\n".to_owned();
        };

        let role = if status.is_hub { "the hub" } else { "a member" };
        let link = match (&status.connected_to, &status.problem) {
            (Some(server), _) => format!("connected to {server}"),
            (None, Some(problem)) => format!("not connected: {problem}"),
            (None, None) => "connecting".to_owned(),
        };
        let mut text = format!("Federation: {name} is {role}, {link}").replace(char::is_control, " ") + "\n";

        if !status.is_hub {
            let peers = if status.peers.is_empty() { "none".to_owned() } else { status.peers.join(", ") };
            return text + &format!("Other clusters: {peers}\n");
        }

        let mut rows = vec![["CLUSTER", "HEALTHY", "SINCE", "ZONE", "PODS"].map(str::to_owned)];
        rows.extend(status.members.iter().map(member_row));
        text += &columns(&rows);

        if !self.placements.is_empty() {
            let mut rows = vec![["PLACEMENT", "READY", "REASON", "CLUSTERS"].map(str::to_owned)];
            rows.extend(self.placements.iter().map(|placement| {
                [
                    placement.name.clone(),
                    yes_no(placement.ready),
                    placement.reason.clone(),
                    placement.clusters.join(","),
                ]
            }));
            text += &format!("\n{}", columns(&rows));
        }
        if let Some(error) = &self.placements_error {
            text += &format!("\nThe placements could not be listed: {}\n", error.replace(char::is_control, " "));
        }

        text
    }
}

fn member_row(member: &MemberStatus) -> [String; 5] {
    let or_dash = |text: Option<&String>| text.map_or("-", String::as_str).to_owned();
    let since = or_dash(member.since.as_ref());
    let zone = or_dash(member.labels.get(ZONE_LABEL));
    [member.name.clone(), yes_no(member.healthy), since, zone, member.pod_cidrs.join(",")]
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(super) async fn run(common: &CommonFlags) -> anyhow::Result<ExitCode> {
    let summary = Summary::read(&common.choice.open().await?).await?;
    if !common.print_if_json(&json!(summary))? {
        raftsman_client::out!("{}", summary.text());
    }
    Ok(if summary.is_healthy() && summary.placements_error.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(status: Value) -> Summary {
        Summary { status: serde_json::from_value(status).unwrap(), ..Summary::default() }
    }

    #[test]
    fn hub_lists_its_members_and_fails_for_a_silent_one() {
        let members = json!([
            { "name": "east", "healthy": true, "podCidrs": ["10.244.0.0/16"], "labels": { ZONE_LABEL: "a" } },
            { "name": "west", "healthy": false, "podCidrs": ["10.245.0.0/16"] },
        ]);
        let hub = summary(json!({ "cluster": "east", "isHub": true, "connectedTo": "https://m1", "members": members }));
        let expected = "Federation: east is the hub, connected to https://m1\nCLUSTER   HEALTHY   SINCE   ZONE   PODS\neast      yes       -       a      10.244.0.0/16\nwest      no        -       -      10.245.0.0/16\n";
        assert_eq!((hub.text().as_str(), hub.is_healthy()), (expected, false));
    }

    #[test]
    fn member_shows_the_problem_without_terminal_escapes() {
        let member = summary(json!({ "cluster": "west", "problem": "down\u{1b}[2J", "peers": ["east"] }));
        assert_eq!(member.text(), "Federation: west is a member, not connected: down [2J\nOther clusters: east\n");
        assert!(!member.is_healthy());
    }
}
