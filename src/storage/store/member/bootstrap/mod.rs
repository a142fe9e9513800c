//! Bootstrap: how a member with an empty log starts.
//!
//! The member polls all other known masters until it can decide. It takes them from its configuration, from the peers
//! file outside its data directory ([`crate::peers_file`]), and from the newest membership that a peer reports.
//! While none of those has data, it also asks the masters that call it: a reinstalled founder knows of no others.
//!
//! - **All peers responded and none has a log**: the cluster is new. The first configured member initializes it with all
//!   members and a random lineage ([`crate::lineage`]), so that two clusters formed by mistake never merge. The others
//!   join. Two kinds of member never form a cluster:
//!   - one that was added later, because its member list differs from the initial one;
//!   - one whose peers file shows that the cluster was formed before, because then the members with the data are
//!     unreachable or the data is lost.
//! - **All peers responded, some have the first log entry and none has more**: the cluster is being formed, and the
//!   member joins. All must respond, because an unreachable peer might have a longer log.
//! - **A peer has more than the first entry**: the cluster exists, and this member is new or has lost its disk. In the
//!   second case, its lost vote and entries may have counted towards a quorum. So the member:
//!   1. waits for responses from enough voters with data that every majority includes one of them;
//!   2. adopts the newest vote among the responses, so that a deposed leader cannot count it towards a quorum;
//!   3. neither votes nor campaigns until it has caught up with a leader by a linearizable read.
//!
//!   Entries that it acknowledged and that were committed remain safe: until it has caught up, every majority must
//!   include another member that holds them.
//!
//! The voters are those of the newest membership in any responder's log; in a joint membership, the condition applies to
//! both configurations. That is sufficient: a later membership would have been committed by a majority of this one, and a
//! member of that majority would have reported it.

#[cfg(test)]
mod tests;
mod wait;

use crate::config::StoreConfig;
use crate::lineage;
use crate::member::Core;
use crate::peers::{ForeignCaller, PeerError, PeerIdentity, Transport};
use crate::peers_file::SavedPeers;
use crate::raft::types::{Member, Membership, Vote};
use crate::rt;
use futures::future::join_all;
use openraft::vote::RaftLeaderId;
use raftsman_api::lineage::history::{EmptyMaster, Founding, may_found};
use raftsman_state::store::StoreError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use wait::WaitReason;

/// How long a host's only configured master listens for masters that joined later, before it forms a cluster.
const FOUNDING_DELAY: Duration = Duration::from_secs(1);

/// The bootstrap decision of a member with an empty log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Start {
    /// Initialize the cluster.
    Initialize,
    /// Take part as a voter at once, with this vote.
    Join(Option<Vote>),
    /// Catch up before voting, with this vote.
    Rejoin(Option<Vote>),
    /// The member was removed, with the reason.
    Removed(String),
}

/// Peer responses by member ID (`None`: no response).
pub(crate) type Responses = BTreeMap<u64, Option<PeerIdentity>>;

/// Returns the newest membership that any peer reports.
fn newest_membership(responses: &Responses) -> Option<&Membership> {
    let all = responses.values().flatten().filter_map(|identity| identity.members.as_deref());
    all.filter(|members| members.log_id().is_some()).max_by_key(|members| *members.log_id())
}

/// The cluster information available to a member with an empty disk before it contacts peers.
pub(crate) struct BootstrapInfo {
    /// The configured masters, except this one.
    configured: BTreeMap<u64, Member>,
    /// Whether the configured masters are the cluster's initial members.
    is_founder: bool,
    /// The contents and path of the peers file.
    saved: Option<(SavedPeers, String)>,
}

impl BootstrapInfo {
    /// Reads the configuration and the peers file.
    ///
    /// # Errors
    ///
    /// The peers file cannot be read.
    pub(crate) async fn read(config: &StoreConfig) -> Result<Self, StoreError> {
        let configured = config.members.iter().filter(|member| member.id != config.member);
        let configured = configured.map(|other| (other.id, other.into())).collect();

        let saved = match config.peers_file.clone() {
            None => None,
            Some(peers_file) => {
                let cluster = config.cluster_id.clone();
                let file = peers_file.path();
                let read = rt::blocking(move || peers_file.read(&cluster)).await.and_then(|read| read);
                read.map_err(StoreError::storage)?.map(|saved| (saved, file))
            }
        };

        Ok(Self { configured, is_founder: !config.joined, saved })
    }

    /// The peers to contact regardless of any response.
    fn others(&self, me: u64) -> BTreeMap<u64, Member> {
        let mut others = self.configured.clone();
        // The peers file is newer than the configuration.
        others.extend(self.saved.iter().flat_map(|(saved, _)| saved.members()));
        others.remove(&me);
        others
    }

    /// Whether this member may form the cluster; `Err` holds the reason if it may not.
    fn may_form(&self) -> Result<(), WaitReason> {
        let file = self.saved.as_ref().map_or("", |(_, file)| file.as_str());

        Self::check_founding(
            EmptyMaster { has_peers_file: self.saved.is_some(), is_initial_member: self.is_founder },
            file,
        )
    }

    pub(crate) fn check_founding(master: EmptyMaster, file: &str) -> Result<(), WaitReason> {
        match may_found(master) {
            Founding::Allowed => Ok(()),
            Founding::FoundedBefore => Err(WaitReason::FormedBefore { peers_file: file.to_owned() }),
            Founding::JoinedLater => Err(WaitReason::JoinedLater),
        }
    }

    /// Ignores the peers file if a peer has data of another lineage, because the cluster has since been restored or
    /// recovered. Returns `true` if so; the set of peers to contact then changes.
    fn discard_stale_peers(&mut self, responses: &Responses) -> bool {
        let Some((saved, _)) = &self.saved else { return false };
        let has_data = |identity: &&PeerIdentity| identity.last_log.is_some();
        let stale = responses.values().flatten().filter(has_data).any(|identity| identity.lineage != saved.lineage);
        if stale {
            self.saved = None;
        }
        stale
    }
}

/// Decides from the peers' responses and the member's own vote. `Err` says what to wait for. `may_form` says whether
/// this member may form the cluster, or why not.
pub(crate) fn decide(
    me: u64,
    may_form: &Result<(), WaitReason>,
    responses: &Responses,
    own_vote: Option<Vote>,
) -> Result<Start, WaitReason> {
    let all_responded = responses.values().all(Option::is_some);
    let responders = || responses.values().flatten();
    let votes = responders().filter_map(|identity| identity.vote).chain(own_vote);
    let vote = votes.max_by_key(|vote| vote.leader_id.term()).map(uncommitted);

    match responders().filter_map(|identity| identity.last_log).max() {
        None if all_responded || may_form.is_err() => {
            may_form.clone()?;
            if responses.keys().any(|id| *id < me) { Err(WaitReason::NotFirst) } else { Ok(Start::Initialize) }
        }
        None => Err(WaitReason::AllMastersToForm),
        Some(0) if all_responded => may_form.clone().map(|()| Start::Join(vote)),
        Some(0) => Err(WaitReason::AllMastersToJoin),
        Some(_) => {
            let Some(members) = newest_membership(responses) else {
                return Err(WaitReason::PeersStarting);
            };
            if members.get_node(&me).is_none() {
                return Err(WaitReason::NotAMember);
            }

            for voters in members.get_joint_config() {
                // Every majority must include a responder that has its data; one with an empty disk does not count.
                let needed = voters.len() - (voters.len() / 2 + 1) + 1;
                let has_data = |id: &&u64| {
                    let identity = responses.get(*id).and_then(Option::as_ref);
                    identity.is_some_and(|identity| identity.last_log.is_some() && !identity.is_other_member)
                };
                if voters.iter().filter(has_data).count() < needed {
                    return Err(WaitReason::TooFewVoters { needed });
                }
            }

            Ok(Start::Rejoin(vote))
        }
    }
}

/// Returns the lineage of the existing data; see [`crate::lineage`].
pub(crate) fn lineage_of(responses: &Responses) -> Result<u64, WaitReason> {
    let with_data = responses.values().flatten().filter(|identity| identity.last_log.is_some());
    let lineages: BTreeSet<u64> = with_data.map(|identity| identity.lineage).collect();
    match lineages.len() {
        0 | 1 => Ok(lineages.first().copied().unwrap_or(lineage::INITIAL)),
        _ => Err(WaitReason::SeveralLineages),
    }
}

fn uncommitted(mut vote: Vote) -> Vote {
    vote.committed = false;
    vote
}

/// Returns the lineage for a cluster that this member forms. Reuses the lineage of an earlier attempt, because peers may
/// already have seen it.
fn own_lineage(before: u64) -> u64 {
    if before == lineage::INITIAL { lineage::generate() } else { before }
}

/// Polls the peers until a decision is possible, and returns it with the lineage of the data that this member will get.
/// The stored lineage and vote are those in its data directory.
pub(crate) async fn discover(
    core: &Core,
    mut info: BootstrapInfo,
    stored_lineage: u64,
    stored_vote: Option<Vote>,
) -> (Start, u64) {
    let config = &core.config;
    let transport = &*core.transport;
    let mut last_message = String::new();
    let mut others = info.others(config.member);

    if others.is_empty() && config.peers_file.is_some() {
        let _ = rt::timeout(FOUNDING_DELAY, core.peer_handler.foreign_callers.called()).await;
    }

    loop {
        let requests = others
            .iter()
            .map(async |(id, node)| (*id, node, query_identity(transport, config.member, *id, node).await));

        let mut errors = Vec::new();
        let mut responses = Responses::new();
        for (id, node, response) in join_all(requests).await {
            match &response {
                Err(PeerError::Removed(reason)) => return (Start::Removed(reason.clone()), lineage::INITIAL),
                Err(PeerError::TooOld(error)) => errors.push(error.to_string()),
                Err(error) => errors.push(format!("{}: {error}", node.name)),
                Ok(identity) if identity.is_other_member => {
                    errors.push(format!("member {id}: another member has its address"));
                }
                Ok(_) => {}
            }
            responses.insert(id, response.ok());
        }

        let current = newest_membership(&responses).into_iter().flat_map(|members| members.nodes());
        let mut changed = false;
        for (id, node) in current.filter(|(id, _)| **id != config.member) {
            changed |= others.insert(*id, node.clone()).is_none_or(|before| before != *node);
        }
        if responses.values().flatten().all(|identity| identity.last_log.is_none()) {
            changed |= add_callers(core, &mut others);
        }

        if changed {
            continue;
        }
        if info.discard_stale_peers(&responses) {
            others = info.others(config.member);
            continue;
        }

        let decision = lineage_of(&responses)
            .and_then(|lineage| Ok((decide(config.member, &info.may_form(), &responses, stored_vote)?, lineage)));
        match decision {
            Ok((Start::Initialize, _)) => return (Start::Initialize, own_lineage(stored_lineage)),
            Ok(decision) => return decision,
            Err(reason) => {
                let message = waiting_message(reason, &others, errors);
                if message != last_message {
                    tracing::info!("waiting: {message}");
                    *core.waiting_for.lock() = Some(message.clone());
                    last_message = message;
                }
            }
        }

        rt::sleep(Duration::from_millis(100)).await;
    }
}

/// Where a master that has called this one listens. All masters use the same peer port.
pub(crate) fn caller_as_member(core: &Core, caller: &ForeignCaller) -> Option<Member> {
    let own = core.config.members.iter().find(|member| member.id == core.config.member)?;
    let source = caller.source.filter(|_| caller.member != own.id)?;

    Some(Member { name: caller.name.clone(), address: SocketAddr::new(source, own.address.port()).to_string() })
}

/// Adds the masters that have called this one, and returns whether any is new.
fn add_callers(core: &Core, others: &mut BTreeMap<u64, Member>) -> bool {
    let known = others.len();

    for caller in core.peer_handler.foreign_callers.recent() {
        if let Some(member) = caller_as_member(core, &caller) {
            others.entry(caller.member).or_insert(member);
        }
    }

    others.len() > known
}

/// Joins the reason to wait and the peers' errors.
fn waiting_message(reason: WaitReason, others: &BTreeMap<u64, Member>, errors: Vec<String>) -> String {
    let reason = match others.values().next() {
        Some(first) if reason == WaitReason::NotFirst => format!("master {} will form the cluster", first.name),
        _ => reason.to_string(),
    };

    [vec![reason], errors].concat().join("; ")
}

/// Queries one peer's identity.
pub(crate) async fn query_identity(
    transport: &dyn Transport,
    me: u64,
    id: u64,
    node: &Member,
) -> Result<PeerIdentity, PeerError> {
    transport.peer(id, node)?.identity(me, Duration::from_secs(1)).await
}
