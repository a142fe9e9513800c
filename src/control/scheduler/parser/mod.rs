//! Builds a [`PodInfo`] from a stored pod without decoding all of it. Pods with the same scheduling fields share their
//! requirements, which are computed once.

mod fields;

use crate::pod_info::{Placement, PodInfo, Requirements};
use fields::PodFields;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::REPLACED_CONDITION;
use raftsman_api::pod::is_terminal_phase;
use raftsman_reconciler::PodSummary;
use raftsman_state::Object;
use std::collections::HashMap;
use std::sync::Arc;

/// The cache is cleared when its keys exceed this size. Its values are roughly proportional to them.
const MAX_CACHE_KEY_BYTES: usize = 2 << 20;
/// Above this size, templates that no pod uses are evicted whenever the keys have doubled since the last eviction.
const MIN_EVICTION_KEY_BYTES: usize = 128 << 10;

pub enum ParsedPod {
    /// The phase is `Succeeded` or `Failed`.
    Terminal,
    Bound {
        info: PodInfo,
        node: String,
    },
    Pending(PendingPod),
}

pub struct PendingPod {
    pub info: PodInfo,
    /// `status.nominatedNodeName`.
    pub nominated_node: Option<String>,
    /// The pod has `spec.schedulingGates`.
    pub gated: bool,
    pub created: Option<Timestamp>,
}

/// Whether a pod has a node. Only a pending pod's [`Placement`] is parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Pending,
    Bound,
}

/// The parts of a [`PodInfo`] that siblings share.
type Template = (Arc<Requirements>, Option<Arc<Placement>>);

#[derive(Default)]
pub struct PodParser {
    /// Keyed by everything that a template is computed from, so an entry is never stale.
    templates: HashMap<Vec<u8>, Template>,
    key_bytes: usize,
    key_bytes_after_eviction: usize,
    #[cfg(test)]
    pub parsed: usize,
    #[cfg(test)]
    pub decoded: usize,
}

impl PodParser {
    /// Logs the error and returns `None` if the object is not a valid pod.
    pub fn parse(&mut self, object: &Object) -> Option<ParsedPod> {
        #[cfg(test)]
        {
            self.parsed += 1;
        }
        self.try_parse(object)
            .inspect_err(|error| tracing::warn!(key = %object.key, %error, "failed to decode pod"))
            .ok()
    }

    fn try_parse(&mut self, object: &Object) -> Result<ParsedPod, serde_json::Error> {
        let json = object.json();
        let mut fields: PodFields<'_> = serde_json::from_slice(&json)?;
        if fields.status.as_ref().and_then(|status| status.phase.as_deref()).is_some_and(is_terminal_phase) {
            return Ok(ParsedPod::Terminal);
        }

        // Few pods have the condition, so the others are not parsed a second time.
        let is_replaced = fields.has_condition(REPLACED_CONDITION) && PodSummary::of(object).is_replaced();

        fields.drop_ignored_items();
        if let Some(node) = fields.spec.as_mut().and_then(|spec| spec.node_name.take()).filter(|node| !node.is_empty())
        {
            fields.drop_placement();
            let info = PodInfo { is_replaced, ..self.pod_info(object, &fields, Stage::Bound)? };
            return Ok(ParsedPod::Bound { info, node });
        }

        let info = self.pod_info(object, &fields, Stage::Pending)?;
        Ok(ParsedPod::Pending(PendingPod {
            info,
            nominated_node: fields.status.and_then(|status| status.nominated_node_name).filter(|node| !node.is_empty()),
            gated: fields.spec.and_then(|spec| spec.scheduling_gates).is_some_and(|gates| !gates.is_empty()),
            created: fields.metadata.creation_timestamp.map(|time| time.0),
        }))
    }

    fn pod_info(
        &mut self,
        object: &Object,
        fields: &PodFields<'_>,
        stage: Stage,
    ) -> Result<PodInfo, serde_json::Error> {
        let is_bound = stage == Stage::Bound;

        let mut key = Vec::with_capacity(1024);
        serde_json::to_writer(&mut key, fields)?;
        let pod_len = key.len();
        let selector_context = fields.selects_pods().then(|| (object.key.namespace(), &object.meta.labels[..]));
        let name = fields.has_ephemeral_volume().then(|| object.key.name());
        serde_json::to_writer(&mut key, &(is_bound, selector_context, name))?;

        if let Some((requirements, placement)) = self.templates.get(&key) {
            return Ok(PodInfo::new(object, requirements.clone(), placement.clone()));
        }

        #[cfg(test)]
        {
            self.decoded += 1;
        }
        let pod: Pod = raftsman_decode::decoded(&key[..pod_len])?;
        let info = if is_bound { PodInfo::for_bound(object, &pod) } else { PodInfo::for_pending(object, &pod) };

        self.evict_if_due();
        self.key_bytes += key.capacity();
        self.templates.insert(key, (info.requirements.clone(), info.placement.clone()));
        Ok(info)
    }

    fn evict_if_due(&mut self) {
        if self.key_bytes > MAX_CACHE_KEY_BYTES {
            self.templates.clear();
        } else if self.key_bytes > MIN_EVICTION_KEY_BYTES.max(2 * self.key_bytes_after_eviction) {
            self.templates.retain(|_, (requirements, _)| Arc::strong_count(requirements) > 1);
        } else {
            return;
        }
        self.key_bytes = self.templates.keys().map(Vec::capacity).sum();
        self.key_bytes_after_eviction = self.key_bytes;
    }
}

#[cfg(test)]
mod tests;
