//! Conditions on the API's objects. One that does not hold yields the step that makes it hold.

use super::state::{Observed, Refusal, Step};
use crate::volume::api::{Kind, Write};
use crate::volume::pod;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Ends a sequence of conditions at the first that does not hold yet.
pub(super) enum Stop {
    Step(Step),
    Refusal(Refusal),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refusal(refusal)
    }
}

pub(super) fn write<T>(write: Write) -> Result<T, Stop> {
    Err(Stop::Step(Step::Write(write)))
}

pub(super) fn wait<T>(awaited: String) -> Result<T, Stop> {
    Err(Stop::Step(Step::Wait(awaited)))
}

pub(super) fn reclaim_policy(volume: &Value) -> &str {
    volume.text("spec.persistentVolumeReclaimPolicy")
}

pub(super) fn require(observed: &Observed, kind: Kind, object: Value) -> Result<&Value, Stop> {
    match observed.get(kind, meta::name(&object)) {
        Some(existing) => Ok(existing),
        None => write(Write::Create { kind, object }),
    }
}

/// The objects may still be terminating.
pub(super) fn require_deleted<'a>(kind: Kind, objects: impl IntoIterator<Item = &'a Value>) -> Result<(), Stop> {
    let live = objects.into_iter().find(|object| !meta::is_deleting(object));
    live.map_or(Ok(()), |object| write(Write::delete(kind, object)))
}

pub(super) fn require_gone<'a>(kind: Kind, objects: impl IntoIterator<Item = &'a Value>) -> Result<(), Stop> {
    let objects: Vec<&Value> = objects.into_iter().collect();
    require_deleted(kind, objects.iter().copied())?;

    let Some(object) = objects.first() else { return Ok(()) };
    match pod::scheduled_node(object) {
        Some(node) => wait(format!("pod {} on node {node} to terminate", meta::name(object))),
        None => wait(format!("{}/{} to be removed", kind.resource(), meta::name(object))),
    }
}

pub(super) fn require_reclaim_policy(volume: &Value, policy: &str) -> Result<(), Stop> {
    if reclaim_policy(volume) == policy {
        return Ok(());
    }
    write(Write::patch(Kind::Volume, volume, json!({ "spec": { "persistentVolumeReclaimPolicy": policy } })))
}
