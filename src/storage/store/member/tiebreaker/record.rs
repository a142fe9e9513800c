//! The records that tell other members which ones are tiebreakers. Each member maintains its own, from its configuration.
//!
//! They are ordinary objects rather than part of Raft's membership, so a change needs no change of membership.

use crate::member::Core;
use crate::rt;
use raftsman_state::{Body, Key, Op, Resource, Txn, View};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Holds an empty object for each tiebreaker's member ID. It is not served by the API.
const RESOURCE: &str = "raftsman/tiebreakers";

const RETRY_DELAY: Duration = Duration::from_millis(500);

fn key(member: u64) -> Key {
    Key::new(&Resource::from(RESOURCE), "", &member.to_string())
}

/// Whether the member was configured as a tiebreaker when it was last ready.
pub fn is_tiebreaker(view: &View, member: u64) -> bool {
    view.get(&key(member)).is_some()
}

/// The transaction that corrects the member's record; `None` if it is correct.
fn plan_update(view: &View, member: u64, tiebreaker: bool) -> Option<Txn> {
    let op = match (is_tiebreaker(view, member), tiebreaker) {
        (false, true) => Op::Put { key: key(member), meta: Arc::default(), body: Body::plain("{}") },
        (true, false) => Op::Delete { key: key(member) },
        _ => return None,
    };
    Some(Txn { ops: vec![op], ..Txn::default() })
}

/// Corrects this member's record once it is ready, and then returns.
pub(crate) async fn publish_preference(core: Weak<Core>) {
    let Some(mut health) = core.upgrade().map(|core| core.health.subscribe()) else { return };
    // Until then, the view may be that of an old snapshot.
    while health.wait_for(|health| health.ready).await.is_ok() {
        let Some(core) = core.upgrade() else { return };
        let Some(txn) = plan_update(&core.published.view(), core.config.member, core.config.tiebreaker) else { return };
        if let Err(error) = core.propose(txn).await {
            tracing::debug!(%error, "failed to record whether this member is a tiebreaker; retrying");
        }
        drop(core);
        rt::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::State;

    #[test]
    fn record_follows_the_configuration() {
        let mut state = State::default();
        assert_eq!(plan_update(&state.view(), 3, false), None, "an ordinary member writes nothing");
        for tiebreaker in [true, false] {
            let txn = plan_update(&state.view(), 3, tiebreaker).unwrap();
            state.apply(1, &txn);
            assert_eq!((is_tiebreaker(&state.view(), 3), is_tiebreaker(&state.view(), 2)), (tiebreaker, false));
            assert_eq!(plan_update(&state.view(), 3, tiebreaker), None);
        }
    }
}
