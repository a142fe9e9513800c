//! Bootstrap: how a member with an empty log starts.
//!
//! The member polls all other known masters until it can decide. It takes them from its configuration, from the peers
//! file outside its data directory ([`crate::peers_file`]), and from the newest membership that a peer reports.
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

use crate::config::StoreConfig;
use crate::lineage;
use crate::peers::{PeerError, PeerIdentity, Transport};
use crate::peers_file::SavedPeers;
use crate::raft::types::{Member, Membership, Vote};
use crate::rt;
use futures::future::join_all;
use openraft::vote::RaftLeaderId;
use raftsman_state::store::StoreError;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The reason for waiting when a member with a lower ID will form the cluster.
const NOT_FIRST: &str = "the first master will form the cluster";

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
                let (cluster, file) = (config.cluster_id.clone(), peers_file.path());
                let read = rt::blocking(move || peers_file.read(&cluster)).await.and_then(|read| read);
                read.map_err(|error| StoreError::Storage(error.to_string()))?.map(|saved| (saved, file))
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
    fn may_form(&self) -> Result<(), String> {
        match &self.saved {
            Some((_, file)) => Err(format!(
                "{file} shows that this cluster was formed before, but no reachable master has its data: start the masters that have it, or restore a backup; to start an empty cluster, remove that file on every master"
            )),
            None if self.is_founder => Ok(()),
            None => {
                Err("the other masters have no data, and this master joined later and cannot form the cluster".into())
            }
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
    may_form: &Result<(), String>,
    responses: &Responses,
    own_vote: Option<Vote>,
) -> Result<Start, String> {
    let all_responded = responses.values().all(Option::is_some);
    let responders = || responses.values().flatten();
    let votes = responders().filter_map(|identity| identity.vote).chain(own_vote);
    let vote = votes.max_by_key(|vote| vote.leader_id.term()).map(uncommitted);
    match responders().filter_map(|identity| identity.last_log).max() {
        None if all_responded || may_form.is_err() => {
            may_form.clone()?;
            if responses.keys().any(|id| *id < me) { Err(NOT_FIRST.into()) } else { Ok(Start::Initialize) }
        }
        None => Err("all masters must respond before a new cluster is formed".into()),
        Some(0) if all_responded && may_form.is_ok() => Ok(Start::Join(vote)),
        Some(0) => Err("all masters must respond before joining a cluster that is being formed".into()),
        Some(_) => {
            let Some(members) = newest_membership(responses) else {
                return Err("the other masters are starting".into());
            };
            if members.get_node(&me).is_none() {
                return Err("this master is not a member yet; add it with `raftsman members add`".into());
            }
            for voters in members.get_joint_config() {
                // Every majority must include a responder that has its data; one with an empty disk does not count.
                let needed = voters.len() - (voters.len() / 2 + 1) + 1;
                let has_data = |id: &&u64| {
                    let identity = responses.get(*id).and_then(Option::as_ref);
                    identity.is_some_and(|identity| identity.last_log.is_some() && !identity.is_other_member)
                };
                if voters.iter().filter(has_data).count() < needed {
                    return Err(format!(
                        "{needed} other voting masters with data must respond before this master, whose disk is empty, can join"
                    ));
                }
            }
            Ok(Start::Rejoin(vote))
        }
    }
}

/// Returns the lineage of the existing data; see [`crate::lineage`].
fn lineage_of(responses: &Responses) -> Result<u64, String> {
    let with_data = responses.values().flatten().filter(|identity| identity.last_log.is_some());
    let lineages: BTreeSet<u64> = with_data.map(|identity| identity.lineage).collect();
    match lineages.len() {
        0 | 1 => Ok(lineages.first().copied().unwrap_or(lineage::INITIAL)),
        _ => Err("the cluster was restored or recovered, and some masters still hold the old data: empty DATA_DIR/store on all masters except those whose data should be kept"
            .into()),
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
/// `own` is the lineage and vote in its data directory.
pub(crate) async fn discover(
    config: &StoreConfig,
    mut info: BootstrapInfo,
    transport: &dyn Transport,
    own: (u64, Option<Vote>),
) -> (Start, u64) {
    let mut last_message = String::new();
    let mut others = info.others(config.member);
    loop {
        let requests =
            others.iter().map(async |(id, node)| (*id, query_identity(transport, config.member, *id, node).await));
        let mut errors = Vec::new();
        let mut responses = Responses::new();
        for (id, response) in join_all(requests).await {
            if let Err((_, PeerError::Removed(reason))) = &response {
                return (Start::Removed(reason.clone()), lineage::INITIAL);
            }
            errors.extend(response.as_ref().err().map(|(name, error)| format!("{name}: {error}")));
            if response.as_ref().is_ok_and(|identity| identity.is_other_member) {
                errors.push(format!("member {id}: another member has its address"));
            }
            responses.insert(id, response.ok());
        }
        let current = newest_membership(&responses).into_iter().flat_map(|members| members.nodes());
        let mut changed = false;
        for (id, node) in current.filter(|(id, _)| **id != config.member) {
            changed |= others.insert(*id, node.clone()).is_none_or(|before| before != *node);
        }
        if changed {
            continue;
        }
        if info.discard_stale_peers(&responses) {
            others = info.others(config.member);
            continue;
        }
        let lineage = lineage_of(&responses);
        let start = lineage.clone().and_then(|_| decide(config.member, &info.may_form(), &responses, own.1));
        match start.and_then(|start| Ok((start, lineage?))) {
            Ok((Start::Initialize, _)) => return (Start::Initialize, own_lineage(own.0)),
            Ok(decision) => return decision,
            Err(missing) => {
                let message = waiting_message(missing, &others, errors);
                if message != last_message {
                    tracing::info!("waiting: {message}");
                    last_message = message;
                }
            }
        }
        rt::sleep(Duration::from_millis(100)).await;
    }
}

/// Joins the reason to wait and the peers' errors.
fn waiting_message(reason: String, others: &BTreeMap<u64, Member>, errors: Vec<String>) -> String {
    let reason = match others.values().next() {
        Some(first) if reason == NOT_FIRST => format!("master {} will form the cluster", first.name),
        _ => reason,
    };
    [vec![reason], errors].concat().join("; ")
}

/// Queries one peer's identity. An error includes the peer's name.
pub(crate) async fn query_identity(
    transport: &dyn Transport,
    me: u64,
    id: u64,
    node: &Member,
) -> Result<PeerIdentity, (String, PeerError)> {
    let request = async { transport.peer(id, node)?.identity(me, Duration::from_secs(1)).await };
    request.await.map_err(|error| (node.name.clone(), error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::Membership as Configuration;
    use std::sync::Arc;

    fn empty() -> Option<PeerIdentity> {
        Some(PeerIdentity {
            last_log: None,
            vote: None,
            members: None,
            lineage: lineage::INITIAL,
            is_other_member: false,
        })
    }

    /// A membership at log index `index`; joint if `next` is not empty.
    fn members(index: u64, voters: &[u64], next: &[u64], learners: &[u64]) -> Arc<Membership> {
        let configs = [voters, next].into_iter().filter(|ids| !ids.is_empty());
        let configs: Vec<BTreeSet<u64>> = configs.map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<u64, Member> =
            voters.iter().chain(next).chain(learners).map(|id| (*id, Member::default())).collect();
        let id = openraft::LogId::new_term_index(1, index);
        Arc::new(Membership::new(Some(id), Configuration::new(configs, nodes).unwrap()))
    }

    fn at(index: u64, term: u64, leader: u64, members: &Arc<Membership>) -> Option<PeerIdentity> {
        let vote = Some(Vote::new_committed(term, leader));
        Some(PeerIdentity {
            last_log: Some(index),
            vote,
            members: Some(members.clone()),
            lineage: lineage::INITIAL,
            is_other_member: false,
        })
    }

    #[test]
    fn rejects_peers_with_two_lineages() {
        let alone = members(7, &[2], &[], &[1, 3]);
        let of = |id: u64, lineage: u64| (id, at(9, 5, 1, &alone).map(|identity| PeerIdentity { lineage, ..identity }));
        assert_eq!(lineage_of(&responses([of(2, 77), (3, empty()), (4, None)])), Ok(77));
        assert!(
            lineage_of(&responses([of(2, 77), of(3, lineage::INITIAL)])).unwrap_err().contains("empty DATA_DIR/store")
        );
        assert_eq!(lineage_of(&responses([(2, empty()), (3, empty())])), Ok(lineage::INITIAL));
        // A recovered cluster has a single voter, whose response is enough; this member is now a learner.
        assert!(decide(1, &Ok(()), &responses([of(2, 77), (3, None)]), None).is_ok());
    }

    fn responses(all: impl IntoIterator<Item = (u64, Option<PeerIdentity>)>) -> Responses {
        all.into_iter().collect()
    }

    #[test]
    fn a_cluster_is_initialized_only_when_all_others_are_empty() {
        let decide = |all: Responses| decide(1, &Ok(()), &all, None);
        assert_eq!(decide(responses([])), Ok(Start::Initialize));
        assert_eq!(decide(responses([(2, empty()), (3, empty())])), Ok(Start::Initialize));
        assert!(decide(responses([(2, empty()), (3, None)])).is_err());
        assert!(decide(responses([(2, None), (3, None)])).is_err());
        // Only one member initializes the cluster, so that there is one lineage.
        let second = super::decide(2, &Ok(()), &responses([(1, empty()), (3, empty())]), None);
        let others = BTreeMap::from([1, 3].map(|id| (id, Member { name: format!("m{id}"), ..Member::default() })));
        assert_eq!(waiting_message(second.unwrap_err(), &others, Vec::new()), "master m1 will form the cluster");
        assert_eq!(waiting_message("a".to_owned(), &others, vec!["m3: b".to_owned()]), "a; m3: b");
        assert!(own_lineage(lineage::INITIAL) != lineage::INITIAL && own_lineage(7) == 7);
        // A member that joined later has a different member list than the initial members.
        assert!(super::decide(1, &may_not_form(), &responses([(2, empty()), (3, empty())]), None).is_err());
    }

    fn may_not_form() -> Result<(), String> {
        Err("it may not".into())
    }

    /// An initial member of a cluster of masters 1 to 3, whose peers file has these members and this lineage.
    fn founder(saved: Option<(&[u64], u64)>) -> BootstrapInfo {
        let of = |ids: &[u64]| ids.iter().map(|id| (*id, Member::default())).collect();
        let saved = saved.map(|(ids, lineage)| {
            let master = |id: &u64| crate::peers_file::Master {
                id: *id,
                name: String::new(),
                address: String::new(),
                voter: true,
            };
            (
                SavedPeers { cluster_id: "c".into(), lineage, masters: ids.iter().map(master).collect() },
                "FILE".to_owned(),
            )
        });
        BootstrapInfo { configured: of(&[2, 3]), is_founder: true, saved }
    }

    #[test]
    fn peers_file_adds_peers_and_prevents_forming_again() {
        assert_eq!(founder(None).may_form(), Ok(()));
        let mut info = founder(Some((&[1, 4, 5], 7)));
        assert!(info.others(1).keys().eq([2, 3, 4, 5].iter()));
        let all_empty = responses([(2, empty()), (3, empty()), (4, empty()), (5, empty())]);
        assert!(!info.discard_stale_peers(&all_empty));
        assert!(decide(1, &info.may_form(), &all_empty, None).unwrap_err().contains("FILE"));
        // Without any peers it does not form a cluster either.
        assert!(decide(1, &info.may_form(), &responses([]), None).unwrap_err().contains("restore a backup"));
        // The replaced masters are gone; their replacements have the data.
        let now = members(9, &[1, 4, 5], &[], &[]);
        let of = |id: u64| (id, at(20, 5, 4, &now).map(|info| PeerIdentity { lineage: 7, ..info }));
        let all = responses([(2, None), (3, None), of(4), of(5)]);
        assert!(!info.discard_stale_peers(&all));
        assert_eq!(decide(1, &info.may_form(), &all, None), Ok(Start::Rejoin(Some(Vote::new(5, 4)))));
    }

    #[test]
    fn learner_at_a_voters_address_does_not_count_as_that_voter() {
        let now = members(9, &[1, 2, 3], &[], &[4]);
        let voter = at(20, 5, 3, &now);
        let learner = voter.clone().map(|identity| PeerIdentity { is_other_member: true, ..identity });
        let decide_with =
            |first| decide(2, &Ok(()), &responses([(1, first), (3, voter.clone()), (4, voter.clone())]), None);
        assert!(decide_with(learner).unwrap_err().contains("2 other voting masters with data"));
        assert_eq!(decide_with(voter.clone()), Ok(Start::Rejoin(Some(Vote::new(5, 3)))));
    }

    #[test]
    fn peers_file_from_before_restore_is_ignored() {
        let mut info = founder(Some((&[1, 2, 3, 4], 7)));
        let forming =
            Some(PeerIdentity { last_log: Some(0), vote: None, members: None, lineage: 8, is_other_member: false });
        // Member 4 is permanently unreachable, and not in the restored cluster.
        assert!(info.discard_stale_peers(&responses([(2, forming.clone()), (3, empty()), (4, None)])));
        assert!(info.others(1).keys().eq([2, 3].iter()));
        let all = responses([(2, forming), (3, empty())]);
        assert!(!info.discard_stale_peers(&all));
        assert_eq!(decide(1, &info.may_form(), &all, None), Ok(Start::Join(None)));
    }

    #[test]
    fn a_cluster_that_exists_is_rejoined_with_the_newest_vote() {
        let three = members(0, &[1, 2, 3], &[], &[]);
        let all = responses([(2, at(9, 5, 1, &three)), (3, at(12, 6, 2, &three))]);
        assert_eq!(decide(1, &Ok(()), &all, None), Ok(Start::Rejoin(Some(Vote::new(6, 2)))));
        assert_eq!(decide(1, &Ok(()), &all, Some(Vote::new(7, 3))), Ok(Start::Rejoin(Some(Vote::new(7, 3)))));
    }

    #[test]
    fn a_wiped_member_waits_for_enough_voters_of_the_newest_membership() {
        let decide = |all: Responses| decide(1, &may_not_form(), &all, None).is_ok();
        let three = members(0, &[1, 2, 3], &[], &[]);
        let responses_from = |at_three: &[u64]| {
            responses((2..=5).map(|id| (id, at_three.contains(&id).then(|| at(9, 5, 1, &three)).flatten())))
        };
        // With three voters both others are needed, because the newest entry may be on either one only.
        assert!(!decide(responses_from(&[2])));
        assert!(!decide(responses([(2, at(9, 5, 1, &three)), (3, empty())])));
        assert!(decide(responses_from(&[2, 3])));
        // One peer knows that there are five voters now, so three of the other four are needed.
        let five = members(7, &[1, 2, 3, 4, 5], &[], &[]);
        assert!(!decide(responses([(2, at(9, 5, 1, &three)), (3, at(9, 5, 1, &five)), (4, None), (5, None)])));
        assert!(decide(responses([
            (2, at(9, 5, 1, &three)),
            (3, at(9, 5, 1, &five)),
            (4, at(9, 5, 1, &five)),
            (5, None)
        ])));
        // A joint membership needs enough voters of both configurations.
        let joint = members(8, &[1, 2, 3], &[1, 4, 5], &[]);
        assert!(!decide(responses([
            (2, at(9, 5, 1, &joint)),
            (3, at(9, 5, 1, &joint)),
            (4, at(9, 5, 1, &joint)),
            (5, None)
        ])));
        assert!(decide(responses((2..=5).map(|id| (id, at(9, 5, 1, &joint))))));
    }

    #[test]
    fn new_learner_catches_up_and_non_member_waits() {
        let with_learner = members(7, &[1, 2, 3], &[], &[4]);
        let all = responses((1..=3).map(|id| (id, at(9, 5, 1, &with_learner))));
        assert_eq!(decide(4, &may_not_form(), &all, None), Ok(Start::Rejoin(Some(Vote::new(5, 1)))));
        assert!(decide(5, &may_not_form(), &all, None).unwrap_err().contains("members add"));
        // One response is not enough: that peer may not know this member's current role.
        assert!(
            decide(4, &may_not_form(), &responses([(1, at(9, 5, 1, &with_learner)), (2, None), (3, None)]), None)
                .is_err()
        );
    }

    #[test]
    fn a_cluster_being_formed_is_joined_at_once() {
        let forming = Some(PeerIdentity {
            last_log: Some(0),
            vote: None,
            members: None,
            lineage: lineage::INITIAL,
            is_other_member: false,
        });
        assert_eq!(decide(1, &Ok(()), &responses([(2, forming.clone()), (3, empty())]), None), Ok(Start::Join(None)));
        // The unreachable peer may be the only other member of a majority that included this one.
        assert!(decide(1, &Ok(()), &responses([(2, forming), (3, None)]), None).is_err());
    }
}
