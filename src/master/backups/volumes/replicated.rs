//! What backups and restores decide about a replicated volume. Pure.
//!
//! A restore writes only to a group that was created for it. While the record says `is_restoring`, the controller attaches
//! that group for the restore alone, so pods wait.

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use raftsman_api::replicated::{CopyReport, CopyState, Health, NodeStorage, RESTORE_USER, Record, Scrub};
use raftsman_reconciler::objects::{self, NODES};
use raftsman_state::{Object, View};
use std::collections::BTreeMap;

/// Each node of the cluster, with what it last said about its copies.
pub(super) type Nodes = BTreeMap<String, Option<NodeStorage>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RestoreStep {
    /// Says what for.
    Wait(String),
    /// The volume has data.
    Keep,
    /// All copies are gone, and this record orders empty ones.
    Recreate(Box<Record>),
    WriteOn(String),
}

pub(super) fn read_nodes(view: &View) -> Nodes {
    let storage = |object: &Object| objects::decode::<Node>(object).and_then(|node| NodeStorage::of(&node));
    view.list(&NODES, None).map(|object| (object.key.name().to_owned(), storage(object))).collect()
}

/// Only the node that has the volume attached can flush it and pause its pods. Otherwise any copy will do.
pub(super) fn reader(record: &Record) -> Option<&str> {
    let holder = record.attachment.as_ref().map(|order| &order.node);
    let healthy = record.nodes.iter().find(|(_, placement)| placement.is_healthy).map(|(node, _)| node);

    holder.or(healthy).or(record.nodes.keys().next()).map(String::as_str)
}

/// A lost node can leave a file's new blocks with its old timestamps. Those prove nothing once this value has changed.
pub(super) fn attachment(record: &Record) -> String {
    let epoch = record.group.as_ref().map_or(0, |group| group.epoch);
    format!("{:x}/{epoch}/{}", record.lineage.unwrap_or(0), record.attachment.is_some())
}

pub(super) fn plan_restore(volume: &PersistentVolume, nodes: &Nodes, epoch: u64, now: i64) -> RestoreStep {
    let record = Record::of(volume);
    if record.cluster_epoch != epoch {
        return RestoreStep::Wait("the controller of replicated volumes".to_owned());
    }

    let mut reports = CopyReport::all(volume);
    reports.retain(|_, report| report.cluster_epoch == epoch);
    let has_copy = reports.values().any(|report| report.state != CopyState::Absent);

    if reports.values().any(|report| report.is_mounted) || (!record.is_restoring && (has_copy || record.is_new)) {
        return RestoreStep::Keep;
    }
    if has_copy || record.is_new {
        return match record.attachment.filter(|order| order.pods.contains(RESTORE_USER)) {
            Some(order) => RestoreStep::WriteOn(order.node),
            None if record.health.message.is_empty() => RestoreStep::Wait("the volume's copies".to_owned()),
            None => RestoreStep::Wait(format!("the volume's copies: {}", record.health.message)),
        };
    }

    // The group may have moved to any node since the record was saved.
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let may_have_copy = |(node, storage): &(&String, &Option<NodeStorage>)| {
        let is_open = storage.as_ref().is_some_and(|it| it.cluster_epoch != epoch || it.orphans.contains_key(name));
        is_open || (record.nodes.contains_key(*node) && !reports.contains_key(*node))
    };
    if let Some((node, _)) = nodes.iter().find(may_have_copy) {
        return RestoreStep::Wait(format!("node {node}, which may have a copy; start it, or delete the Node"));
    }

    RestoreStep::Recreate(Box::new(Record {
        cluster_epoch: epoch,
        is_new: true,
        is_unformatted: true,
        is_restoring: true,
        nodes: record.nodes.into_keys().map(|node| (node, Default::default())).collect(),
        scrub: Scrub { finished: now, finding: None },
        health: Health { since: now, ..Health::default() },
        ..Record::default()
    }))
}

/// The record that lets pods have a restored volume. `None` if they can already.
pub(super) fn release(annotation: &str) -> Option<String> {
    let record = serde_json::from_str::<Record>(annotation).ok().filter(|record| record.is_restoring)?;
    Some(Record { is_restoring: false, is_unformatted: false, ..record }.annotation())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::replicated::{Attachment, CopyId, RECORD_ANNOTATION, REPORTS_ANNOTATION};
    use serde_json::json;

    const EPOCH: u64 = 7;
    const RUNNING: CopyState = CopyState::Running(CopyId { lineage: 1, member: 1 });

    fn record() -> Record {
        let nodes = ["n1", "n2"].map(|node| (node.to_owned(), Default::default())).into();
        Record { cluster_epoch: EPOCH, lineage: Some(1), nodes, ..Record::default() }
    }

    /// `states` are those of n1 and n2, as far as they have reported. n3 last reported in `other_epoch`.
    fn step(record: &Record, states: &[CopyState], other_epoch: u64) -> RestoreStep {
        let report =
            |state: &CopyState| CopyReport { cluster_epoch: EPOCH, state: state.clone(), ..CopyReport::default() };
        let reports: BTreeMap<&str, CopyReport> = ["n1", "n2"].into_iter().zip(states.iter().map(report)).collect();
        let annotations =
            json!({ RECORD_ANNOTATION: record.annotation(), REPORTS_ANNOTATION: json!(reports).to_string() });
        let volume =
            serde_json::from_value(json!({ "metadata": { "name": "v", "annotations": annotations } })).unwrap();

        let node = |(name, cluster_epoch): (&str, u64)| {
            (name.to_owned(), Some(NodeStorage { cluster_epoch, ..NodeStorage::default() }))
        };
        plan_restore(&volume, &[("n1", EPOCH), ("n2", EPOCH), ("n3", other_epoch)].map(node).into(), EPOCH, 0)
    }

    #[test]
    fn a_volume_is_recreated_only_once_every_node_has_said_that_it_has_no_copy() {
        let absent = [CopyState::Absent, CopyState::Absent];

        assert_eq!(step(&record(), &[CopyState::Absent, RUNNING], EPOCH), RestoreStep::Keep);
        assert!(matches!(step(&record(), &absent[..1], EPOCH), RestoreStep::Wait(what) if what.contains("n2")));
        assert!(matches!(step(&record(), &absent, 0), RestoreStep::Wait(what) if what.contains("n3")));

        let RestoreStep::Recreate(new) = step(&record(), &absent, EPOCH) else { panic!("it is not recreated") };
        assert!(new.is_restoring && new.lineage.is_none());
        assert!(matches!(step(&new, &absent, EPOCH), RestoreStep::Wait(_)), "it is recreated once");
    }

    #[test]
    fn files_are_written_only_under_an_attachment_for_the_restore() {
        let attached = |user: &str| Record {
            is_restoring: true,
            attachment: Some(Attachment { node: "n2".into(), epoch: 1, pods: [user.to_owned()].into() }),
            ..record()
        };
        let running = [RUNNING, RUNNING];

        assert_eq!(step(&attached(RESTORE_USER), &running, EPOCH), RestoreStep::WriteOn("n2".into()));
        assert!(matches!(step(&attached("a-pod"), &running, EPOCH), RestoreStep::Wait(_)));

        let released = serde_json::from_str(&release(&attached(RESTORE_USER).annotation()).unwrap()).unwrap();
        assert_eq!(step(&released, &running, EPOCH), RestoreStep::Keep);
    }
}
