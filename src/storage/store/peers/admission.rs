//! Authorization of peer requests. A master certificate is not enough: its host must be a member, or one that this
//! member has not learned of yet.

use crate::member::{is_removed, is_removed_by_name, is_superseded};
use crate::peers::{ForeignCaller, HandlerError, PeerHandler};
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_api::lineage::history::{PeerCall, proves_rollback};
use raftsman_pki::HostIdentity;
use std::net::IpAddr;

/// The caller's identity, as claimed by its request and proven by its certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    /// Member ID; 0 if the request has none.
    pub(crate) member: u64,
    /// The names in the certificate.
    pub(crate) names: Vec<String>,
    /// The host to which the certificate was issued.
    pub(crate) host: Option<HostIdentity>,
}

impl Caller {
    fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own == name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Raft's own RPCs. A lagging member may get them from members that it does not know yet, or knows by another name;
    /// rejecting those would keep it behind forever.
    Raft,
    /// Requests served only by the leader, which knows every member.
    LeaderOnly,
}

impl PeerHandler {
    /// Admits a Raft RPC. The lineages must match, or terms and indexes would not be comparable.
    pub(crate) fn admit_raft(&self, caller: &Caller, lineage: Option<u64>) -> Result<(), HandlerError> {
        self.admit(caller, RequestKind::Raft)?;
        self.check_lineage(lineage)?;

        if self.has_forgotten(caller) {
            return Err(HandlerError::Unavailable("this member's disk was rolled back".into()));
        }
        Ok(())
    }

    /// Whether a Raft RPC from this caller of the same lineage shows that this member's disk was rolled back.
    fn has_forgotten(&self, caller: &Caller) -> bool {
        let Ok(raft) = self.raft() else { return false };
        let receiver = raft.metrics();
        let is_only_member = {
            let metrics = receiver.borrow_watched();
            // Until that membership is applied, the view may lack the records of removed members.
            let is_applied =
                self.published().applied.index() >= metrics.membership_config.log_id().map(|id| id.index());
            is_applied && metrics.membership_config.nodes().map(|(id, _)| *id).eq([metrics.id])
        };
        if !is_only_member || caller.member == 0 {
            return false;
        }

        let is_applied_member = self.published().membership().get_node(&caller.member).is_some();
        proves_rollback(PeerCall {
            is_only_member,
            is_rejoining: self.log().is_none_or(|log| log.log().rejoining()),
            knows_caller: is_applied_member || is_removed(&self.published().view(), caller.member),
        })
    }

    /// Notes the sender of a Raft RPC if this member does not hold its data.
    pub(crate) fn observe_caller(&self, caller: &Caller, lineage: u64, source: Option<IpAddr>) {
        let proves_rollback = lineage == self.lineage() && self.has_forgotten(caller);
        let holds_its_data = lineage == self.lineage() && self.raft().is_ok() && !proves_rollback;
        if holds_its_data || self.admit(caller, RequestKind::Raft).is_err() {
            return;
        }

        if let Some(name) = caller.host.as_ref().map(|host| &host.name).or(caller.names.first()) {
            self.foreign_callers.record(ForeignCaller {
                member: caller.member,
                name: name.clone(),
                source,
                lineage,
                proves_rollback,
            });
        }
    }

    pub(crate) fn check_lineage(&self, lineage: Option<u64>) -> Result<(), HandlerError> {
        if lineage == Some(self.lineage()) {
            return Ok(());
        }
        Err(HandlerError::LineageMismatch(
            "the cluster was restored or recovered, and one of the two masters still holds the old data: empty DATA_DIR/store on that one"
                .into(),
        ))
    }

    /// Admits or rejects a caller.
    ///
    /// A removal is definite only when the membership without the member is committed and its record says so. IDs are
    /// never reused, so the caller is then told to stop.
    pub(crate) fn admit(&self, caller: &Caller, kind: RequestKind) -> Result<(), HandlerError> {
        let Ok(raft) = self.raft() else { return Ok(()) };
        let (name, committed, named, empty) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = &metrics.membership_config;
            let name = membership.get_node(&caller.member).map(|member| member.name.clone());
            let committed = metrics.committed_membership_config.get_node(&caller.member).is_some();
            let named = membership.nodes().any(|(_, member)| caller.has_name(&member.name));
            (name, committed, named, membership.nodes().next().is_none())
        };

        let view = self.published().view();
        let member = name.as_ref().is_some_and(|name| caller.has_name(name)).then_some(caller.member);
        let superseded = caller.host.as_ref().filter(|host| is_superseded(&view, host, member));
        if member.is_some() && superseded.is_none() {
            return Ok(());
        }

        let removed = name.is_none() && !committed && is_removed(&view, caller.member);
        if removed || (!named && caller.names.iter().any(|name| is_removed_by_name(&view, name))) {
            return Err(HandlerError::Removed(format!("member {} was removed from this cluster", caller.member)));
        }

        if let Some(host) = superseded {
            return Err(HandlerError::Denied(format!(
                "this certificate of master {} was superseded when another host joined under that name; join again, or issue \
                 a new one with `raftsman pki issue`",
                host.name
            )));
        }

        match kind {
            RequestKind::Raft => Ok(()),
            RequestKind::LeaderOnly if empty => {
                Err(HandlerError::Denied("this master's disk is empty, and it does not know any member yet".into()))
            }
            RequestKind::LeaderOnly => Err(HandlerError::Denied(format!(
                "the certificate is for {}, which is not member {} of this cluster",
                caller.names.join(", "),
                caller.member
            ))),
        }
    }
}
