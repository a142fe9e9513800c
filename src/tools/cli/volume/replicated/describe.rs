//! `raftsman volume describe`.

use super::usage::Usage;
use super::{Reference, Resolved, Status, Volume};
use crate::backup::format_size;
use crate::describe::{Page, events_table};
use crate::members::CommonFlags;
use clap::Args;
use jiff::Timestamp;
use raftsman_api::replicated::{Operation, Task};
use raftsman_apimachinery::duration::human;
use raftsman_apimachinery::value::At;
use raftsman_client::output::first_line;
use serde_json::Value;

/// Options of `describe`.
#[derive(Debug, Args)]
pub struct DescribeOptions {
    /// The PersistentVolumeClaim, in the namespace of -n, or pv/NAME
    #[arg(value_name = "CLAIM")]
    volume: Reference,
    #[command(flatten)]
    common: CommonFlags,
}

pub async fn run(options: &DescribeOptions) -> anyhow::Result<()> {
    let cluster = options.common.choice.open().await?;
    let Resolved { claim, object, volume } = options.volume.resolve(&cluster).await?;

    let status = volume.status(Usage::read(&cluster, [&volume]).await.of(&volume));
    if options.common.print_if_json(&serde_json::to_value(&status)?)? {
        return Ok(());
    }

    raftsman_client::out!("{}", render(&object, &volume, &status, Timestamp::now().as_second()));
    raftsman_client::out!("{}", events_table(&cluster, claim.as_ref().unwrap_or(&object)).await?);
    Ok(())
}

pub(super) fn render(object: &Value, volume: &Volume, status: &Status, now: i64) -> String {
    let record = &volume.record;
    let age = |time: i64| human(now.saturating_sub(time).max(0));
    let mut page = Page::default();

    page.field("Volume", &volume.name);
    page.field("Claim", volume.claim.as_deref().unwrap_or_default());
    page.field("Reclaim Policy", object.text("spec.persistentVolumeReclaimPolicy"));
    page.field("Size", object.at("spec.capacity")["storage"].as_str().unwrap_or_default());
    page.field("Used", status.used_bytes.map_or_else(|| "<unknown>".to_owned(), format_size));
    page.field("Attached To", status.attached_to.as_deref().unwrap_or_default());

    match record.health.since {
        0 => page.field("Health", &status.health),
        since => page.field("Health", format!("{} for {}", status.health, age(since))),
    }
    if !status.message.is_empty() {
        page.field("Message", first_line(&status.message));
    }
    if let Some(task) = &record.task {
        page.field("Operation", describe_task(volume, task));
    }
    if let Some(finding) = &record.scrub.finding {
        page.field("Scrub Finding", format!("{} ({} ago)", first_line(finding), age(record.scrub.finished)));
    }

    let mut rows = vec![vec!["Node".to_owned(), "State".to_owned()]];
    for copy in &status.copies {
        let lost_since = record.nodes.get(&copy.node).and_then(|placement| placement.lost_since);
        let duration = lost_since.map(|since| format!(" (for {})", age(since))).unwrap_or_default();
        rows.push(vec![copy.node.clone(), format!("{}{duration}", first_line(&copy.state))]);
    }
    page.section("Copies", |page| page.table(&rows));

    page.finish()
}

fn describe_task(volume: &Volume, task: &Task) -> String {
    let action = match &task.operation {
        Operation::Create { .. } => "creates the volume".to_owned(),
        Operation::Join { .. } => "creates an empty copy".to_owned(),
        Operation::Add { node, .. } => format!("rebuilds the copy on {node}"),
        Operation::Remove { .. } => "removes a copy from the group".to_owned(),
        Operation::Discard { .. } => "deletes its copy".to_owned(),
        Operation::Revoke { .. } => "revokes the attachment".to_owned(),
        Operation::Expand { size } => format!("expands the volume to {}", format_size(*size)),
        Operation::Scrub { .. } => "compares the copies".to_owned(),
        Operation::PlanRecovery { .. } => "plans a recovery".to_owned(),
        Operation::Recover { .. } => "recovers the volume from its copy".to_owned(),
    };

    match volume.result_of(&task.node, &task.operation) {
        Some(Err(error)) => format!("{} {action}; the last attempt failed: {}", task.node, first_line(error)),
        _ => format!("{} {action}", task.node),
    }
}
