//! Orders attachments, and takes a volume from a node that cannot give it up.

use super::{Planner, task};
use crate::volumes::replicated::facts::{Silence, User};
use raftsman_api::replicated::{Attachment, Group, HealthState, Operation, Task};

/// How long a ready node that the other copies cannot reach is left to flush and detach.
const ISOLATION_SECONDS: i64 = 60;

impl<'a> Planner<'a> {
    /// The pod that gets the volume next. One on a node that is not ready could not take it up.
    fn next_user(&self) -> Option<&'a User> {
        self.facts.users.iter().find(|user| !user.is_terminating && self.facts.is_ready(&user.node))
    }

    /// The node that needs a copy before its pod can have the volume.
    pub(super) fn node_in_need(&self, group: &Group) -> Option<&'a str> {
        let node = self.next_user().filter(|_| self.record.attachment.is_none())?.node.as_str();

        (!self.can_attach(group, node)).then_some(node)
    }

    fn can_attach(&self, group: &Group, node: &str) -> bool {
        group.voters().any(|voter| voter.node == node && !voter.is_leaving && self.member_report(voter).is_some())
    }

    /// Returns whether the attachment is on the same node as before, so that the facts about its silence apply.
    pub(super) fn update_attachment(&mut self) -> bool {
        let previous_node = self.record.attachment.as_ref().map(|order| order.node.clone());
        let Some(group) = self.record.group.clone() else { return true };

        let order = self.record.attachment.take().filter(|order| !group.has_released(order.epoch));
        self.record.attachment = match (order, &group.holder) {
            (Some(order), Some(holder)) if order.epoch > group.epoch || order.node == holder.node => {
                Some(self.with_users(order))
            }
            // The masters have forgotten this attachment. Its pods run on, and no other joins them.
            (_, Some(holder)) => {
                Some(Attachment { node: holder.node.clone(), epoch: group.epoch, pods: Default::default() })
            }
            (Some(order), None) => Some(self.with_users(order)),
            (None, None) => self.new_order(&group),
        };

        let order = self.record.attachment.as_ref();
        let is_busy =
            |order: &&Attachment| self.facts.users.iter().any(|user| user.node == order.node && !user.is_terminating);
        if let Some(order) = order.filter(is_busy)
            && let Some(waiting) = self.facts.users.iter().find(|user| user.node != order.node && !user.is_terminating)
        {
            self.notes.push(format!(
                "a pod on node {} waits, because pods on node {} use the volume",
                waiting.node, order.node
            ));
        }

        order.map(|order| &order.node) == previous_node.as_ref()
    }

    fn new_order(&self, group: &Group) -> Option<Attachment> {
        let user = self.next_user().filter(|user| self.can_attach(group, &user.node))?;
        if self.record.is_new || self.is_recovering() {
            return None;
        }

        let order =
            Attachment { node: user.node.clone(), epoch: group.epoch.checked_add(1)?, pods: [user.uid.clone()].into() };
        Some(self.with_users(order))
    }

    /// An empty order stays empty, because its node may be detaching.
    fn with_users(&self, order: Attachment) -> Attachment {
        let is_listed = |user: &&User| {
            user.node == order.node
                && !order.pods.is_empty()
                && (!user.is_terminating || order.pods.contains(&user.uid))
        };
        let pods = self.facts.users.iter().filter(is_listed).map(|user| user.uid.clone()).collect();

        Attachment { pods, ..order }
    }

    /// Whether the node was deleted, or the copies that work cannot reach its volume process.
    fn is_unreachable(&self, group: &Group, node: &str) -> bool {
        let mut reports =
            group.voters().filter(|voter| self.is_current(voter)).filter_map(|voter| self.report(&voter.node));

        !self.facts.nodes.has_node(node) || reports.any(|report| report.unreachable.iter().any(|other| other == node))
    }

    /// Whether the holder has no pod left, and reaches the masters but not the other copies.
    fn cannot_detach(&self, group: &Group, order: &Attachment) -> bool {
        let health = &self.record.health;
        let has_waited =
            health.state == HealthState::Degraded && self.facts.now.saturating_sub(health.since) >= ISOLATION_SECONDS;

        has_waited
            && order.pods.is_empty()
            && self.report(&order.node).is_some_and(|report| !report.is_current && !report.is_mounted)
            && self.is_unreachable(group, &order.node)
    }

    /// A revocation is always safe, but it costs the writes that the node has not synced. So a node that can is left to
    /// unmount and detach by itself.
    pub(super) fn revocation(&self, group: &Group, knows_silence: bool) -> Option<Task> {
        let order = self.record.attachment.as_ref()?;

        let has_begun = group.epoch == order.epoch && group.holder.as_ref().is_some_and(|holder| holder.is_revoked);
        let has_lost_copy = self.report(&order.node).is_some()
            && !group.voters().any(|voter| voter.node == order.node && self.member_report(voter).is_some());

        let silence = if knows_silence { self.facts.holder_silence } else { Silence::Brief };
        let is_given_up = |user: &User| user.is_releasable || (user.is_terminating && silence == Silence::LongLost);
        let users: Vec<&User> = self.facts.users.iter().filter(|user| user.node == order.node).collect();

        // If only its agent is silent, the node may be running a pod that the masters have forgotten.
        let is_wanted = !users.is_empty() || self.next_user().is_some() || self.is_unreachable(group, &order.node);
        let is_abandoned = silence >= Silence::Lost
            && !self.facts.is_ready(&order.node)
            && is_wanted
            && users.into_iter().all(is_given_up);

        if !has_begun && !has_lost_copy && !is_abandoned && !self.cannot_detach(group, order) {
            return None;
        }

        // Unlike a change of the membership, any copy can do it.
        let previous = self.record.task.as_ref().map(|task| &task.node);
        let able =
            group.voters().filter(|voter| self.facts.is_ready(&voter.node) && self.member_report(voter).is_some());
        let executor = able.max_by_key(|voter| (self.is_current(voter), Some(&voter.node) == previous))?;

        task(&executor.node, Operation::Revoke { lineage: self.record.lineage?, epoch: order.epoch })
    }
}
