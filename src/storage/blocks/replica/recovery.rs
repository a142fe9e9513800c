//! Plans a forced recovery from one survivor. [`crate::Host::recover`] carries it out.

use super::Replica;
use crate::error::Error;
use crate::group::Holder;
use crate::types::{CopyId, LogId, Node, is_quorum};
use std::fmt;

/// What a recovery would do. Its text says what may be lost, and is to be shown before it is confirmed.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RecoveryPlan {
    pub volume: String,
    pub copy: CopyId,
    /// The nodes whose copies are given up.
    pub abandoned: Vec<Node>,
    /// The last attachment that the survivor knows.
    pub holder: Option<Holder>,
    /// The recovery keeps at least this. The log may still grow: a holder goes on appending writes that cannot commit.
    pub(crate) last: Option<LogId>,
}

impl fmt::Display for RecoveryPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = self.abandoned.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
        writeln!(f, "Volume {} will continue from this copy alone.", self.volume)?;
        writeln!(f, "The copies on {nodes} are given up, and can never rejoin.")?;

        match &self.holder {
            Some(holder) if holder.member == self.copy.member => writeln!(
                f,
                "This copy has every write that was acknowledged to {}. If the volume was attached elsewhere after that, those writes are lost.",
                holder.name
            )?,
            _ => {
                writeln!(f, "Every write that reached only those copies is lost; how many there are cannot be known.")?
            }
        }

        write!(f, "Make sure that those nodes are off: if they still reach each other, the volume may be in use there.")
    }
}

impl Replica {
    /// Changes nothing. Refuses if the volume has a quorum, if a reachable copy has more, or if this one is incomplete.
    pub async fn plan_recovery(&self) -> Result<RecoveryPlan, Error> {
        let core = &self.core;
        let membership = core.membership();
        let probes = core.probe_all(&membership).await;
        if is_quorum(&membership, |member| probes.get(&member).is_some_and(Result::is_ok)) {
            return Err(Error::Refused(
                "a majority of the copies is reachable, so the volume needs no recovery".into(),
            ));
        }

        let last = core.probe().last;
        let horizon = core.machine.run(|machine| machine.check_running().map(|()| machine.meta().horizon)).await?;
        if !horizon.is_reached(last) {
            return Err(Error::Refused(
                "this copy was being rebuilt, and holds no consistent state; bring another copy back, or restore a backup".into(),
            ));
        }

        let others = || membership.nodes().filter(|(member, _)| **member != self.id().member);
        let has_more = |member| matches!(probes.get(member), Some(Ok(probe)) if probe.is_settled && probe.last > last);
        if let Some((_, node)) = others().find(|(member, _)| has_more(*member)) {
            return Err(Error::Refused(format!("the copy on {} has later writes; recover from that", node.name)));
        }

        Ok(RecoveryPlan {
            volume: self.volume().to_owned(),
            copy: self.id(),
            abandoned: others().map(|(_, node)| node.clone()).collect(),
            holder: core.machine.view().group.holder.clone(),
            last,
        })
    }
}
