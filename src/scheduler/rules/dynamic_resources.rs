//! Devices: a pod goes only where its claims have theirs, or can get some; best where they get what they ask for first.

use super::{Judge, Prepared, Reason, Refusal, Rule, normalized};
use crate::devices::{Allocator, RULE};
use crate::index::NodeId;
use crate::news::News;
use crate::{Demand, Index, NodeInfo};
use std::cell::RefCell;
use std::collections::HashMap;

/// Refuses nodes without the devices.
pub struct DynamicResources;

struct Devices<'a> {
    allocator: Allocator<'a>,
    /// A node is asked about several times, and other pods on it change nothing.
    judged: RefCell<HashMap<NodeId, Result<i64, Reason>>>,
}

impl Rule for DynamicResources {
    fn name(&self) -> &'static str {
        RULE
    }

    fn weight(&self) -> i64 {
        2
    }

    fn prepare<'a>(&'a self, pod: &'a Demand, index: &'a Index) -> Prepared<'a> {
        if pod.device_claims().is_empty() {
            return Prepared::Silent;
        }
        match Allocator::new(pod, index) {
            Ok(allocator) => Prepared::judge(Devices { allocator, judged: RefCell::default() }),
            Err(why) => Prepared::Nowhere(why),
        }
    }

    fn helps(&self, pod: &Demand, news: &News, _index: &Index) -> bool {
        match news {
            News::Node { before, after: Some(after) } => {
                before.as_ref().is_none_or(|before| before.labels != after.labels)
            }
            News::DeviceClaim(claim) => {
                let mut own = pod.device_claims().iter();
                pod.key.namespace() == claim.namespace() && own.any(|source| source.claim() == Some(claim.name()))
            }
            News::Devices => true,
            _ => false,
        }
    }
}

impl Devices<'_> {
    fn judge(&self, node: &NodeInfo) -> Result<i64, Reason> {
        self.judged.borrow_mut().entry(node.id).or_insert_with(|| self.allocator.judge(node)).clone()
    }
}

impl<'a> Judge<'a> for Devices<'a> {
    fn refuse(&self, node: &NodeInfo) -> Option<Refusal> {
        // As upstream has it, no pod is driven away for its devices.
        self.judge(node).err().map(Refusal::lasting)
    }

    fn is_local(&self) -> bool {
        false
    }

    fn score(&self, nodes: &[&'a NodeInfo]) -> Option<Vec<i64>> {
        normalized(nodes.iter().map(|node| self.judge(node).unwrap_or(0)).collect())
    }
}
