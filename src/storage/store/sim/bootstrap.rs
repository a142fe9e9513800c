//! A member's bootstrap decision, for simulations that do not run Raft.

use crate::lineage;
use crate::member::bootstrap::{BootstrapInfo, Responses, Start, decide, lineage_of};
use crate::peers::PeerIdentity;
use crate::raft::types::{Member, Membership};
use raftsman_api::lineage::history::EmptyMaster;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A peer's response to a member with an empty store.
pub enum Peer {
    Unreachable,
    Empty,
    WithData { lineage: u64, last_log: u64, voters: BTreeSet<u64>, members: BTreeSet<u64> },
}

pub enum Decision {
    Found,
    Join { lineage: u64 },
    Wait { reason: String },
}

/// What member `me` does with these responses.
pub fn plan(me: u64, master: EmptyMaster, peers: impl Iterator<Item = (u64, Peer)>) -> Decision {
    let responses: Responses = peers.map(|(id, peer)| (id, identity(peer))).collect();
    let may_form = BootstrapInfo::check_founding(master, "the peers file");

    match (lineage_of(&responses), decide(me, &may_form, &responses, None)) {
        (Err(reason), _) | (_, Err(reason)) => Decision::Wait { reason: reason.to_string() },
        (Ok(_), Ok(Start::Removed(reason))) => Decision::Wait { reason },
        (Ok(_), Ok(Start::Initialize)) => Decision::Found,
        (Ok(lineage), Ok(Start::Join(_) | Start::Rejoin(_))) => Decision::Join { lineage },
    }
}

fn identity(peer: Peer) -> Option<PeerIdentity> {
    let empty = PeerIdentity {
        last_log: None,
        vote: None,
        members: None,
        lineage: lineage::INITIAL,
        epoch: 0,
        quorum_since: None,
        is_other_member: false,
    };

    match peer {
        Peer::Unreachable => None,
        Peer::Empty => Some(empty),
        Peer::WithData { lineage, last_log, voters, members } => {
            let nodes: BTreeMap<u64, Member> = members.into_iter().map(|id| (id, Member::default())).collect();
            let configuration = openraft::Membership::new(vec![voters], nodes).ok()?;
            let members = Membership::new(Some(openraft::LogId::new_term_index(1, last_log)), configuration);

            Some(PeerIdentity { last_log: Some(last_log), members: Some(Arc::new(members)), lineage, ..empty })
        }
    }
}
