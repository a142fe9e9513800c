//! `raftsman volume list`.

use super::api::{self, Kind};
use super::moving::Journal;
use super::pod::node_of;
use super::replicated::usage::Usage;
use super::replicated::{Status, Volume, orphans};
use crate::backup::format_size;
use crate::members::CommonFlags;
use clap::Args;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::{columns, first_line};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};

const ORPHANED: &str = "Orphaned";

/// Options of `list`.
#[derive(Debug, Args)]
pub struct ListOptions {
    /// List the claims of all namespaces, and replicated volumes without a claim
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Row {
    namespace: String,
    claim: String,
    volume: String,
    class: String,
    /// The only node that can mount the volume, or the one that a replicated volume is attached to. Without a claim, the
    /// nodes of its copies.
    node: String,
    size: String,
    state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<Status>,
}

/// `volumes` is `None` for a user who may not read them.
fn rows(claims: &[Value], volumes: Option<&[Value]>, namespace: Option<&str>) -> Vec<Row> {
    let by_name: HashMap<&str, &Value> =
        volumes.into_iter().flatten().map(|volume| (meta::name(volume), volume)).collect();
    let mut rows = BTreeMap::new();

    for claim in claims {
        let node = match volumes {
            Some(_) => by_name.get(claim.text("spec.volumeName")).and_then(|volume| node_of(volume)),
            None => meta::annotation(claim, SELECTED_NODE),
        };
        let size = claim.at("status.capacity")["storage"].as_str();
        let size = size.or(claim.at("spec.resources.requests")["storage"].as_str());

        let row = Row {
            namespace: meta::namespace(claim).to_owned(),
            claim: meta::name(claim).to_owned(),
            volume: claim.text("spec.volumeName").to_owned(),
            class: claim.text("spec.storageClassName").to_owned(),
            node: node.unwrap_or_default().to_owned(),
            size: size.unwrap_or_default().to_owned(),
            state: if meta::is_deleting(claim) { "Terminating" } else { claim.text("status.phase") }.to_owned(),
            replication: None,
        };
        rows.insert((row.namespace.clone(), row.claim.clone()), row);
    }

    // A claim does not exist for a moment of its move, which an interruption can prolong.
    let journals = by_name.values().filter_map(|volume| Journal::of(volume)?.ok());
    for journal in journals.filter(|journal| namespace.is_none_or(|namespace| namespace == journal.namespace)) {
        for temporary in [journal.source_claim(), journal.target_claim()] {
            rows.remove(&(journal.namespace.clone(), temporary));
        }

        let row = rows.entry((journal.namespace.clone(), journal.claim.clone())).or_insert_with(|| Row {
            namespace: journal.namespace.clone(),
            claim: journal.claim.clone(),
            class: journal.destination.class.clone(),
            size: journal.destination.size.clone(),
            ..Row::default()
        });
        row.state = format!("Moving to {}: {}", journal.destination, journal.phase);
    }

    rows.into_values().collect()
}

/// The replicated volumes that no claim leads to: retained ones, and orphans.
fn unclaimed_rows(volumes: &[Value], nodes: &[Value]) -> Vec<Row> {
    let retained = volumes.iter().filter_map(|object| {
        let volume = Volume::parse(object).filter(|volume| volume.claim.is_none())?;
        Some(Row {
            class: object.text("spec.storageClassName").to_owned(),
            node: Vec::from_iter(volume.record.nodes.keys().cloned()).join(","),
            size: object.at("spec.capacity")["storage"].as_str().unwrap_or_default().to_owned(),
            state: object.text("status.phase").to_owned(),
            replication: Some(volume.status(None)),
            volume: volume.name,
            ..Row::default()
        })
    });
    let orphans = orphans::reported_by(nodes).into_iter().map(|orphan| Row {
        volume: orphan.name,
        node: orphan.nodes.join(","),
        size: if orphan.size == 0 { String::new() } else { format!("{}Mi", orphan.size >> 20) },
        state: ORPHANED.to_owned(),
        ..Row::default()
    });

    retained.chain(orphans).collect()
}

async fn add_replication(cluster: &Cluster, rows: &mut [Row], volumes: &[Value]) {
    let listed: HashSet<&str> = rows.iter().map(|row| row.volume.as_str()).collect();
    let replicated = volumes.iter().filter(|volume| listed.contains(meta::name(volume))).filter_map(Volume::parse);
    let replicated: HashMap<String, Volume> = replicated.map(|volume| (volume.name.clone(), volume)).collect();
    let usage = Usage::read(cluster, replicated.values()).await;

    for row in rows {
        if let Some(volume) = replicated.get(&row.volume) {
            row.node = volume.attached_to().unwrap_or_default().to_owned();
            row.replication = Some(volume.status(usage.of(volume)));
        }
    }
}

/// `None` for a user who may not read them.
async fn list_if_allowed(cluster: &Cluster, kind: Kind) -> Result<Option<Vec<Value>>, ClientError> {
    match api::list(cluster, &kind.path(None)).await {
        Err(error) if error.code() == Some(403) => Ok(None),
        objects => objects.map(Some),
    }
}

pub(super) async fn run(options: &ListOptions) -> anyhow::Result<()> {
    let cluster = options.common.choice.open().await?;
    let namespace = (!options.all_namespaces).then(|| cluster.namespace());

    let claims = api::list(&cluster, &Kind::Claim.path(namespace)).await?;
    let volumes = list_if_allowed(&cluster, Kind::Volume).await?;
    let mut rows = rows(&claims, volumes.as_deref(), namespace);

    let volumes = volumes.unwrap_or_default();
    add_replication(&cluster, &mut rows, &volumes).await;

    let unclaimed = match namespace {
        Some(_) => Vec::new(),
        None => unclaimed_rows(&volumes, &list_if_allowed(&cluster, Kind::Node).await?.unwrap_or_default()),
    };
    if options.common.print_if_json(&serde_json::to_value(Vec::from_iter(rows.iter().chain(&unclaimed)))?)? {
        return Ok(());
    }

    if rows.is_empty() {
        eprintln!("No claims found{}.", namespace.map(|name| format!(" in namespace {name}")).unwrap_or_default());
    } else {
        raftsman_client::out!("{}", claims_table(&rows, namespace));
    }
    if !unclaimed.is_empty() {
        raftsman_client::out!("\n{}", unclaimed_table(&unclaimed));
    }
    Ok(())
}

fn claims_table(rows: &[Row], namespace: Option<&str>) -> String {
    let header = ["NAMESPACE", "CLAIM", "CLASS", "NODE", "SIZE", "STATE", "USED", "COPIES", "HEALTH"];
    let mut table = vec![header.map(str::to_owned)];

    for Row { namespace, claim, class, node, size, state, replication, .. } in rows {
        let status = replication.as_ref();
        let used = status.and_then(|status| status.used_bytes).map(format_size).unwrap_or_default();
        let copies = status.map(Status::healthy_copies).unwrap_or_default();
        let health = status.map(Status::summary).unwrap_or_default();

        table.push([namespace, claim, class, node, size, state, &used, &copies, &health].map(|text| cell(text)));
    }

    // The last three columns apply only to replicated volumes.
    let end = header.len() - if rows.iter().any(|row| row.replication.is_some()) { 0 } else { 3 };
    let table: Vec<&[String]> = table.iter().map(|row| &row[usize::from(namespace.is_some())..end]).collect();
    columns(&table)
}

fn unclaimed_table(rows: &[Row]) -> String {
    let mut table = vec![["VOLUME", "NODES", "SIZE", "STATE", "HEALTH"].map(str::to_owned)];
    for Row { volume, node, size, state, replication, .. } in rows {
        let health = replication.as_ref().map(Status::summary).unwrap_or_default();
        table.push([volume, node, size, state, &health].map(|text| cell(text)));
    }

    let has_orphans = rows.iter().any(|row| row.state == ORPHANED);
    let advice = if has_orphans { "To use an orphan, run `raftsman volume adopt VOLUME --claim NAME`.\n" } else { "" };
    format!("Replicated volumes without a claim:\n{}{advice}", columns(&table))
}

fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { first_line(text) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_node_is_the_only_one_that_can_mount_the_volume() {
        let claim = |name: &str| {
            let metadata = json!({ "name": name, "annotations": { SELECTED_NODE: "n3" } });
            json!({ "metadata": metadata, "spec": { "volumeName": name } })
        };
        let volume = |name: &str, nodes: &[&str]| {
            let requirement = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": nodes });
            let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": [requirement] }] });
            json!({ "metadata": { "name": name }, "spec": { "nodeAffinity": { "required": required } } })
        };
        let claims = [claim("a"), claim("b"), claim("c")];
        let volumes = [volume("a", &["n1"]), volume("b", &["n1", "n2"])];

        let nodes: Vec<String> = rows(&claims, Some(&volumes), None).into_iter().map(|row| row.node).collect();
        assert_eq!(nodes, ["n1", "", ""]);
        assert_eq!(rows(&claims, None, None)[0].node, "n3");
    }
}
