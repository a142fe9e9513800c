//! `raftsman volume list`.

use super::api::{self, Kind};
use super::moving::Journal;
use super::pod::node_of;
use crate::members::CommonFlags;
use clap::Args;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::output::columns;
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

/// Options of `list`.
#[derive(Debug, Args)]
pub struct ListOptions {
    /// List the claims of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Row {
    namespace: String,
    claim: String,
    class: String,
    /// Empty unless only one node can mount the volume.
    node: String,
    size: String,
    state: String,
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
            class: claim.text("spec.storageClassName").to_owned(),
            node: node.unwrap_or_default().to_owned(),
            size: size.unwrap_or_default().to_owned(),
            state: if meta::is_deleting(claim) { "Terminating" } else { claim.text("status.phase") }.to_owned(),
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
            node: String::new(),
            size: journal.destination.size.clone(),
            state: String::new(),
        });
        row.state = format!("Moving to {}: {}", journal.destination, journal.phase);
    }

    rows.into_values().collect()
}

pub(super) async fn run(options: &ListOptions) -> anyhow::Result<()> {
    let cluster = options.common.choice.open().await?;
    let namespace = (!options.all_namespaces).then(|| cluster.namespace());

    let claims = api::list(&cluster, &Kind::Claim.path(namespace)).await?;
    let volumes = match api::list(&cluster, &Kind::Volume.path(None)).await {
        Err(error) if error.code() == Some(403) => None,
        volumes => Some(volumes?),
    };

    let rows = rows(&claims, volumes.as_deref(), namespace);
    if options.common.print_if_json(&serde_json::to_value(&rows)?)? {
        return Ok(());
    }
    if rows.is_empty() {
        eprintln!("No claims found{}.", namespace.map(|name| format!(" in namespace {name}")).unwrap_or_default());
        return Ok(());
    }

    let mut table = vec![["NAMESPACE", "CLAIM", "CLASS", "NODE", "SIZE", "STATE"].map(str::to_owned)];
    for Row { namespace, claim, class, node, size, state } in rows {
        let cells = [namespace, claim, class, node, size, state];
        table.push(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }));
    }

    let table: Vec<&[String]> = table.iter().map(|row| &row[usize::from(namespace.is_some())..]).collect();
    raftsman_client::out!("{}", columns(&table));
    Ok(())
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
