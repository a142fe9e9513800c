use super::*;
use openraft::Membership as Configuration;
use std::sync::Arc;

fn empty() -> Option<PeerIdentity> {
    Some(PeerIdentity {
        last_log: None,
        vote: None,
        members: None,
        lineage: lineage::INITIAL,
        epoch: 0,
        quorum_since: None,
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
        epoch: 0,
        quorum_since: None,
        is_other_member: false,
    })
}

#[test]
fn rejects_peers_with_two_lineages() {
    let alone = members(7, &[2], &[], &[1, 3]);
    let of = |id: u64, lineage: u64| (id, at(9, 5, 1, &alone).map(|identity| PeerIdentity { lineage, ..identity }));

    assert_eq!(lineage_of(&responses([of(2, 77), (3, empty()), (4, None)])), Ok(77));
    assert!(
        lineage_of(&responses([of(2, 77), of(3, lineage::INITIAL)]))
            .unwrap_err()
            .to_string()
            .contains("empty DATA_DIR/store")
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
    assert_eq!(
        waiting_message(WaitReason::PeersStarting, &others, vec!["m3: b".to_owned()]),
        "the other masters are starting; m3: b"
    );
    assert!(own_lineage(lineage::INITIAL) != lineage::INITIAL && own_lineage(7) == 7);

    // A member that joined later has a different member list than the initial members.
    assert!(super::decide(1, &may_not_form(), &responses([(2, empty()), (3, empty())]), None).is_err());
}

fn may_not_form() -> Result<(), WaitReason> {
    Err(WaitReason::JoinedLater)
}

/// An initial member of a cluster of masters 1 to 3, whose peers file has these members and this lineage.
fn founder(saved: Option<(&[u64], u64)>) -> BootstrapInfo {
    let of = |ids: &[u64]| ids.iter().map(|id| (*id, Member::default())).collect();
    let saved = saved.map(|(ids, lineage)| {
        let master = |id: &u64| crate::peers_file::SavedMaster {
            id: *id,
            name: String::new(),
            address: String::new(),
            voter: true,
        };
        (
            SavedPeers {
                cluster_id: "c".into(),
                lineage,
                masters: ids.iter().map(master).collect(),
                is_within_window: true,
            },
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
    assert!(decide(1, &info.may_form(), &all_empty, None).unwrap_err().to_string().contains("FILE"));

    // Without any peers it does not form a cluster either.
    assert!(decide(1, &info.may_form(), &responses([]), None).unwrap_err().to_string().contains("restore a backup"));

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
    assert!(decide_with(learner).unwrap_err().to_string().contains("2 other voting masters with data"));
    assert_eq!(decide_with(voter.clone()), Ok(Start::Rejoin(Some(Vote::new(5, 3)))));
}

#[test]
fn peers_file_from_before_restore_is_ignored() {
    let mut info = founder(Some((&[1, 2, 3, 4], 7)));
    let forming = Some(PeerIdentity {
        last_log: Some(0),
        vote: None,
        members: None,
        lineage: 8,
        epoch: 0,
        quorum_since: None,
        is_other_member: false,
    });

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
    assert!(decide(responses([(2, at(9, 5, 1, &three)), (3, at(9, 5, 1, &five)), (4, at(9, 5, 1, &five)), (5, None)])));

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
    assert!(decide(5, &may_not_form(), &all, None).unwrap_err().to_string().contains("members add"));
    // One response is not enough: that peer may not know this member's current role.
    assert!(
        decide(4, &may_not_form(), &responses([(1, at(9, 5, 1, &with_learner)), (2, None), (3, None)]), None).is_err()
    );
}

#[test]
fn a_cluster_being_formed_is_joined_at_once() {
    let forming = Some(PeerIdentity {
        last_log: Some(0),
        vote: None,
        members: None,
        lineage: lineage::INITIAL,
        epoch: 0,
        quorum_since: None,
        is_other_member: false,
    });
    assert_eq!(decide(1, &Ok(()), &responses([(2, forming.clone()), (3, empty())]), None), Ok(Start::Join(None)));
    // The unreachable peer may be the only other member of a majority that included this one.
    assert!(decide(1, &Ok(()), &responses([(2, forming), (3, None)]), None).is_err());
}
