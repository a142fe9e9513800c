use super::plan::*;
use super::record::{DesiredRole, Record};
use crate::raft::types::Member;
use proptest::prelude::*;
use raftsman_state::store::MemberChange;
use std::collections::{BTreeMap, BTreeSet};

/// Builds a roster from voters, learners and unresponsive members. Member 1 leads.
fn roster(voters: &[u64], learners: &[u64], unresponsive: &[u64]) -> Roster {
    let status = |id: u64| MemberStatus {
        member: Member { name: format!("m{id}"), address: format!("10.0.0.{id}:6444") },
        is_responsive: !unresponsive.contains(&id),
        lag: Some(0),
    };
    Roster {
        leader: 1,
        voters: voters.iter().copied().collect(),
        tiebreakers: BTreeSet::new(),
        members: voters.iter().chain(learners).map(|id| (*id, status(*id))).collect(),
        records: BTreeMap::new(),
    }
}

fn record(id: u64, wants: DesiredRole, replaces: Option<u64>) -> (u64, (Record, u64)) {
    let name = format!("m{id}");
    let address = format!("10.0.0.{id}:6444");
    (id, (Record { id, name, address, wants, replaces, key: "k".into() }, 7))
}

/// Summarizes a plan's steps, or its error.
fn describe_plan(roster: &Roster, change: &MemberChange) -> String {
    match plan(roster, change) {
        Ok(plan) => plan.steps.iter().map(step).collect::<Vec<_>>().join(" "),
        Err(PlanError::Rejected(reason)) => format!("no: {reason}"),
        Err(PlanError::Lagging(reason)) => format!("later: {reason}"),
        Err(PlanError::NotFound(reason)) => format!("who: {reason}"),
    }
}

fn step(step: &Step) -> String {
    match step {
        Step::WriteRecord(record) => format!("write {} {:?}", record.id, record.wants),
        Step::AddLearner(id, _) => format!("learn {id}"),
        Step::ChangeVoters { add, remove, retain } => {
            format!("vote +{add:?} -{remove:?}{}", if *retain { " keep" } else { "" })
        }
        Step::Drain(id) => format!("drain {id}"),
        Step::RemoveLearner(id) => format!("forget {id}"),
        Step::UpdateMember { id, to, verify } => {
            format!("move {id} {} {}{}", to.name, to.address, if *verify { " ask" } else { "" })
        }
        Step::TransferLeadership(id) => format!("hand over {id}"),
    }
}

fn add(name: &str, address: &str) -> MemberChange {
    MemberChange::Add { name: name.into(), address: address.into(), voter: true, replaces: None, key: "k".into() }
}

fn promote(member: u64) -> MemberChange {
    MemberChange::Promote { member, force: false }
}

#[test]
fn a_founder_gets_a_record_before_a_host_of_its_name_joins() {
    let name = "m2".into();
    let address = "10.0.0.9:6444".into();
    let add = MemberChange::Add { name, address, voter: true, replaces: Some(2), key: "k".into() };
    assert_eq!(describe_plan(&roster(&[1, 2, 3], &[], &[]), &add), "write 2 Voter write 4 Voter learn 4");
}

/// Voters 1 to 4 and learner 5, with these tiebreakers, unresponsive members and lags.
fn with_tiebreakers(tiebreakers: &[u64], unresponsive: &[u64], lags: &[(u64, u64)]) -> Roster {
    let mut roster = roster(&[1, 2, 3, 4], &[5], unresponsive);
    roster.tiebreakers.extend(tiebreakers);
    for (id, lag) in lags {
        roster.members.get_mut(id).unwrap().lag = Some(*lag);
    }
    roster
}

#[test]
fn a_tiebreaker_is_the_last_choice_of_successor() {
    let successor = |roster: Roster| roster.best_successor(1);
    assert_eq!(successor(with_tiebreakers(&[2], &[], &[(3, 9), (4, 5)])), Some(4));
    assert_eq!(successor(with_tiebreakers(&[2], &[3, 4], &[])), Some(2));
    assert_eq!(successor(with_tiebreakers(&[2], &[4], &[(3, MAX_PROMOTION_LAG + 1)])), Some(2));

    let transfer = |roster: Roster, to| describe_plan(&roster, &MemberChange::Transfer { to });
    assert_eq!(transfer(with_tiebreakers(&[2], &[], &[]), None), "hand over 3");
    assert!(transfer(with_tiebreakers(&[2], &[], &[]), Some(2)).starts_with("no: m2 is a tiebreaker"));
    assert_eq!(transfer(with_tiebreakers(&[1, 2, 3, 4], &[], &[]), Some(2)), "hand over 2");
}

#[test]
fn a_tiebreaker_hands_over_only_to_an_ordinary_voter_that_has_caught_up() {
    let lagging = with_tiebreakers(&[1, 2], &[], &[(3, 7), (4, 2)]);
    assert_eq!(lagging.handover_candidates(None, 7), [4, 3]);
    assert_eq!(lagging.handover_candidates(None, 6), [4]);
    assert_eq!(lagging.handover_candidates(Some(4), 7), [3]);
    let silent = with_tiebreakers(&[1, 2], &[3, 4], &[]);
    assert!(silent.handover_candidates(None, 7).is_empty() && silent.has_ordinary_voter(None));
    assert!(
        !with_tiebreakers(&[2, 3], &[], &[]).has_ordinary_voter(Some(4)),
        "neither the leader nor a learner counts"
    );
}

#[test]
fn plans_or_rejects_each_change() {
    let three = roster(&[1, 2, 3], &[], &[]);
    let learner = roster(&[1, 2, 3], &[4], &[]);
    let dead = roster(&[1, 2, 3], &[4], &[3]);
    let two = roster(&[1, 2], &[], &[]);
    let one = roster(&[1], &[2], &[]);
    let seven = roster(&[1, 2, 3, 4, 5, 6, 7], &[8], &[]);

    let remove = |member| MemberChange::Remove { member };
    let demote = |member| MemberChange::Demote { member };
    let replace = |member, with| MemberChange::Replace { member, with };
    let transfer = |to| MemberChange::Transfer { to };

    for (roster, change, expected) in [
        (&three, add("m4", "10.0.0.4:6444"), "write 4 Voter learn 4"),
        (&three, add("m3", "10.0.0.9:6444"), "no: there is a master \"m3\" (id 3) already"),
        (&three, add("m4", "10.0.0.3:6444"), "no: 10.0.0.3:6444 is the address of master \"m3\""),
        (&three, add("", "10.0.0.3:6444"), "no: a master needs a name"),
        (&seven, add("m9", "10.0.0.9:6444"), "no: there are 7 voters"),
        (&learner, promote(4), "write 4 Voter vote +{4} -{} keep"),
        (&learner, promote(3), ""),
        (&learner, promote(9), "who: there is no master 9"),
        (&seven, promote(8), "no: there are 7 voters"),
        (&three, demote(2), "write 2 Learner vote +{} -{2} keep"),
        (&three, demote(1), "hand over 2"),
        (&learner, demote(4), "write 4 Learner"),
        (&three, remove(2), "write 2 Gone drain 2 vote +{} -{2}"),
        (&three, remove(1), "hand over 2"),
        (&learner, remove(4), "write 4 Gone drain 4 forget 4"),
        (&three, remove(9), "who: there is no master 9"),
        // The dead member can be removed, but not a live one while the dead one is a voter.
        (&dead, remove(3), "write 3 Gone vote +{} -{3}"),
        (
            &dead,
            remove(2),
            "no: removing m2 would cost the cluster its quorum: 2 voters need a majority of 2, but only 1 would",
        ),
        (&dead, demote(2), "no: demoting m2 would cost"),
        (&dead, promote(4), "write 4 Voter vote +{4} -{} keep"),
        (&dead, replace(3, 4), "write 4 Voter write 3 Gone vote +{4} -{3}"),
        (&dead, replace(2, 4), "write 4 Voter write 2 Gone drain 2 vote +{4} -{2}"),
        (&learner, replace(1, 4), "hand over 2"),
        (&learner, replace(2, 3), "no: replacing m2 by m3: the new one votes already"),
        (&two, remove(2), "write 2 Gone drain 2 vote +{} -{2}"),
        (&one, remove(1), "no: removing m1 would leave no voter"),
        (&one, demote(1), "no: demoting m1 would leave no voter"),
        (&three, transfer(Some(3)), "hand over 3"),
        (&three, transfer(Some(1)), ""),
        (&three, transfer(None), "hand over 2"),
        (&learner, transfer(Some(4)), "no: m4 does not vote"),
        (&dead, transfer(Some(3)), "no: m3 is not responding"),
        (&one, transfer(None), "no: no other voter is responding"),
    ] {
        let actual = describe_plan(roster, &change);
        assert!(
            if expected.is_empty() { actual.is_empty() } else { actual.starts_with(expected) },
            "{change:?}: {actual}"
        );
    }
}

#[test]
fn address_change_is_verified_unless_forced() {
    let three = roster(&[1, 2, 3], &[], &[]);
    let moved =
        |address: &str, force| MemberChange::Update { member: 2, name: None, address: Some(address.into()), force };
    assert_eq!(describe_plan(&three, &moved("10.0.0.8:6444", false)), "write 2 Voter move 2 m2 10.0.0.8:6444 ask");
    assert_eq!(describe_plan(&three, &moved("10.0.0.8:6444", true)), "write 2 Voter move 2 m2 10.0.0.8:6444");
    assert_eq!(describe_plan(&three, &moved("10.0.0.2:6444", false)), "");
    assert!(describe_plan(&three, &moved("10.0.0.3:6444", false)).starts_with("no: master \"m3\""));
    let named = MemberChange::Update { member: 1, name: Some("m9".into()), address: None, force: false };
    assert_eq!(describe_plan(&three, &named), "hand over 2");
}

#[test]
fn a_learner_that_lags_is_waited_for() {
    let mut roster = roster(&[1, 2, 3], &[4], &[]);
    roster.members.get_mut(&4).unwrap().lag = Some(MAX_PROMOTION_LAG + 1);
    assert!(describe_plan(&roster, &promote(4)).starts_with("later: m4 catches up"));
    assert!(describe_plan(&roster, &MemberChange::Replace { member: 3, with: 4 }).starts_with("later"));
    assert_eq!(
        describe_plan(&roster, &MemberChange::Promote { member: 4, force: true }),
        "write 4 Voter vote +{4} -{} keep"
    );
    roster.members.get_mut(&4).unwrap().is_responsive = false;
    assert!(describe_plan(&roster, &promote(4)).starts_with("later: m4 is not responding"));
}

#[test]
fn ids_are_never_reused_and_add_is_idempotent() {
    let mut roster = roster(&[1, 2, 3], &[], &[]);
    roster.records.extend([record(9, DesiredRole::Gone, None)]);
    assert_eq!(describe_plan(&roster, &add("m4", "10.0.0.4:6444")), "write 10 Voter learn 10");
    assert_eq!(describe_plan(&roster, &MemberChange::Remove { member: 9 }), "");
    assert!(describe_plan(&roster, &promote(9)).starts_with("who: master 9 was removed"));

    // The same host retries and gets its ID; another host with that name is rejected.
    let mut roster = self::roster(&[1, 2, 3], &[4], &[]);
    roster.records.extend([record(4, DesiredRole::Voter, None)]);
    let again = plan(&roster, &add("m4", "10.0.0.4:6444")).unwrap();
    assert_eq!((again.member, again.steps), (4, vec![]));

    roster.records.get_mut(&4).unwrap().0.key = "other".into();
    assert!(describe_plan(&roster, &add("m4", "10.0.0.4:6444")).starts_with("no: there is a master"));

    // The first attempt only wrote the record.
    roster.members.remove(&4);
    assert_eq!(describe_plan(&roster, &add("m4", "10.0.0.4:6444")), "write 5 Voter learn 5");

    roster.records.extend([record(4, DesiredRole::Voter, None)]);
    assert_eq!(describe_plan(&roster, &add("m4", "10.0.0.4:6444")), "learn 4");
    assert_eq!(describe_plan(&roster, &add("m4", "10.0.0.9:6444")), "write 4 Voter learn 4");
}

#[test]
fn reconcile_finishes_interrupted_changes() {
    let steps = |roster: &Roster| plan_reconcile(roster).iter().map(step).collect::<Vec<_>>().join(" ");

    // Removed from the voters, not yet from the members.
    let mut started = roster(&[1, 2, 3], &[4], &[]);
    started.records.extend([record(4, DesiredRole::Gone, None)]);
    assert_eq!(steps(&started), "drain 4 forget 4");
    started.members.get_mut(&4).unwrap().is_responsive = false;
    assert_eq!(steps(&started), "forget 4");

    // Only the record was written: the change is rolled back.
    let mut forgotten = roster(&[1, 2, 3], &[], &[]);
    forgotten.records.extend([record(3, DesiredRole::Gone, None)]);
    assert_eq!(steps(&forgotten), "write 3 Voter");

    // Half of a replacement: the old member is restored, then removed when the new one is promoted.
    let mut half = roster(&[1, 2, 3], &[4], &[]);
    half.records.extend([record(2, DesiredRole::Gone, None), record(4, DesiredRole::Voter, Some(2))]);
    assert_eq!(steps(&half), "write 2 Voter");
    half.records.extend([record(2, DesiredRole::Voter, None)]);
    assert_eq!(steps(&half), "write 2 Gone drain 2 vote +{4} -{2}");

    let mut replaced = roster(&[1, 3, 4], &[2], &[]);
    replaced.records.extend([record(2, DesiredRole::Gone, None), record(4, DesiredRole::Voter, Some(2))]);
    assert_eq!(describe_plan(&replaced, &MemberChange::Replace { member: 2, with: 4 }), "forget 2");

    // A learner is promoted once it has caught up, replacing another member if its record says so.
    let mut joins = roster(&[1, 2, 3], &[4], &[3]);
    joins.records.extend([record(4, DesiredRole::Voter, None)]);
    assert!(has_pending_promotion(&joins));
    assert_eq!(steps(&joins), "vote +{4} -{} keep");
    joins.records.extend([record(4, DesiredRole::Voter, Some(3))]);
    assert_eq!(steps(&joins), "write 3 Gone vote +{4} -{3}");
    joins.members.get_mut(&4).unwrap().lag = None;
    assert_eq!(steps(&joins), "");

    // A demoted member stays a learner.
    let mut demoted = roster(&[1, 2, 3], &[4], &[]);
    demoted.records.extend([record(4, DesiredRole::Learner, None)]);
    assert!(!has_pending_promotion(&demoted));
    assert_eq!(steps(&demoted), "");
}

fn voters_after(roster: &Roster, plan: &Plan) -> BTreeSet<u64> {
    let mut voters = roster.voters.clone();
    for step in &plan.steps {
        if let Step::ChangeVoters { add, remove, .. } = step {
            voters.extend(add);
            voters.retain(|id| !remove.contains(id));
        }
    }
    voters
}

proptest! {
    #[test]
    fn no_plan_costs_the_quorum_or_the_leader(
        voters in prop::collection::btree_set(2u64..9, 0..7),
        learners in prop::collection::btree_set(9u64..12, 0..3),
        silent in prop::collection::btree_set(2u64..12, 0..6),
        member in 1u64..12,
        other in 1u64..12,
        what in 0..5,
    ) {
        let voters: Vec<u64> = std::iter::once(1).chain(voters).collect();
        let roster = roster(&voters, &Vec::from_iter(learners), &Vec::from_iter(silent));
        let change = match what {
            0 => promote(member),
            1 => MemberChange::Demote { member },
            2 => MemberChange::Remove { member },
            3 => MemberChange::Replace { member, with: other },
            _ => MemberChange::Transfer { to: Some(member) },
        };

        if let Ok(plan) = plan(&roster, &change) {
            let next = voters_after(&roster, &plan);
            if next != roster.voters {
                let responsive = next.iter().filter(|id| **id == 1 || roster.members[*id].is_responsive).count();
                prop_assert!(responsive > next.len() / 2, "{change:?} of {roster:?} gives {next:?}");
                prop_assert!(next.contains(&1), "{change:?} takes the leader away");
                prop_assert!(next.len() <= 7);

                let recorded = plan.steps.iter().position(|step| matches!(step, Step::WriteRecord(_)));
                let voted = plan.steps.iter().position(|step| matches!(step, Step::ChangeVoters { .. }));
                prop_assert!(recorded < voted, "a change is recorded before it is made");
            }

            for step in &plan.steps {
                if let Step::TransferLeadership(successor) = step {
                    prop_assert!(roster.voters.contains(successor) && roster.members[successor].is_responsive);
                }
            }
        }
    }
}
