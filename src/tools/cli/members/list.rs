//! `raftsman members list`.

use crate::members::{CommonFlags, MEMBERS_PATH};
use crate::status::Masters;
use clap::Args;
use raftsman_client::member::MemberRow;
use raftsman_client::output::columns;
use serde_json::Value;
use std::process::ExitCode;

/// `raftsman members list`.
#[derive(Debug, Args)]
pub struct ListOptions {
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

pub fn parse_members(response: &Value) -> Vec<MemberRow> {
    let all = response["members"].as_array().into_iter().flatten();
    all.filter_map(|row| serde_json::from_value(row.clone()).ok()).collect()
}

/// Formats a table cell, with `-` for `None`.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats an elapsed time, such as `61s ago`.
pub(crate) fn format_ago(millis: Option<u64>) -> String {
    match millis {
        None => "-".to_owned(),
        Some(millis) if millis < 1000 => "now".to_owned(),
        Some(millis) if millis < 120_000 => format!("{}s ago", millis / 1000),
        Some(millis) => format!("{}m ago", millis / 60_000),
    }
}

/// Formats the members as a table.
pub fn table(members: &[MemberRow]) -> String {
    let mut lines = vec![["ID", "NAME", "ADDRESS", "ROLE", "LAG", "LAST SEEN", "VERSION"].map(str::to_owned)];
    for row in members {
        // A leader does not send itself heartbeats.
        let last_seen = if row.role == "leader" && row.error.is_none() {
            "now".to_owned()
        } else {
            format_ago(row.last_seen_millis)
        };
        let version = row.version.as_ref().map(|version| format!("v{version}"));

        lines.push([
            row.id.to_string(),
            row.name.clone(),
            row.address.clone(),
            row.role_text(),
            cell(row.lag),
            last_seen,
            cell(version),
        ]);
    }

    columns(&lines)
}

/// Clears the leader in a response if it is gone or has lost quorum, since masters keep naming the last leader they
/// knew. Returns why there is no leader.
pub(super) fn correct_leader(response: &mut Value) -> Option<String> {
    let masters = Masters::from_responses(response, &Value::Null);
    // A leader that is merely slow to report its status still serves the reads that make the others ready.
    let serving = masters.lost_quorum.is_none() && masters.lines.iter().any(|line| line.row.ready == Some(true));
    let reason = masters.why_no_leader().filter(|_| !serving)?;

    let fields = response.as_object_mut()?;
    fields.insert("leader".to_owned(), Value::Null);
    for row in fields.get_mut("members").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(line) = masters.lines.iter().find(|line| row["id"] == line.row.id) {
            row["role"] = line.row.role.as_str().into();
        }
    }

    Some(reason)
}

pub(super) async fn run(options: &ListOptions) -> anyhow::Result<ExitCode> {
    let mut response = options.common.choice.open().await?.read(MEMBERS_PATH).await?;
    let no_leader = correct_leader(&mut response);
    if !options.common.print_if_json(&response)? {
        raftsman_client::out!("{}", table(&parse_members(&response)));
    }
    match no_leader {
        Some(reason) => anyhow::bail!("{reason}"),
        None => Ok(ExitCode::SUCCESS),
    }
}
