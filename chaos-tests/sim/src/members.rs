//! Membership changes (joins and permanent removals) during fault injection.

use crate::operator::Operator;
use raftsman_state::store::{ChangeError, MemberChange};
use raftsman_store::sim::{self, Client};
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(200);

fn leader(operator: &Operator) -> Option<Client> {
    let clients = operator.world.running().into_iter().filter_map(|id| operator.world.client(id));
    clients.into_iter().find(|client| client.leadership().leading.is_some())
}

/// Adds a new machine, optionally replacing a member. Like `serve --join`, retries until it is accepted or rejected;
/// the machine then starts.
pub fn join(operator: &Arc<Operator>, replaces: Option<u64>, voter: bool) {
    let Some(number) = operator.begin_join(replaces) else { return };

    let operator = operator.clone();
    sim::spawn(async move {
        let name = format!("j{number}");
        let address = format!("127.0.0.1:{}", 10_000 + number);
        let change = MemberChange::Add { name: name.clone(), address, voter, replaces, key: name.clone() };

        loop {
            match change_once(&operator, change.clone()).await {
                Some(Ok(changed)) => {
                    operator.world.add(changed.member, &name);
                    break;
                }
                Some(Err(ChangeError::Refused(_) | ChangeError::NoSuchMember(_))) => break,
                _ => sim::sleep(RETRY_DELAY).await,
            }
        }

        operator.end_join();
    });
}

/// Requests a member's permanent removal. [`settle`] resolves an unknown outcome.
pub fn leave(operator: &Arc<Operator>, member: u64) {
    if !operator.begin_leave(member) {
        return;
    }
    let operator = operator.clone();
    sim::spawn(async move {
        if let Some(Err(ChangeError::Refused(_))) = change_once(&operator, MemberChange::Remove { member }).await {
            operator.cancel_leave(member);
        }
        operator.end_change();
    });
}

/// Completes all pending joins and removals, until every removed member has learned of it and stopped.
pub async fn settle(operator: &Arc<Operator>, timeout: Duration) {
    let deadline = sim::elapsed() + timeout;
    while sim::elapsed() < deadline {
        let (leaving, joining) = operator.pending_changes();
        if leaving.is_empty() && joining == 0 {
            return;
        }

        for member in leaving {
            match change_once(operator, MemberChange::Remove { member }).await {
                Some(Err(ChangeError::Refused(_))) => operator.cancel_leave(member),
                // The member was removed; retire its machine as an operator would.
                Some(Err(ChangeError::NoSuchMember(_))) if is_forgotten(operator, member) => operator.retire(member),
                _ => {}
            }
        }

        sim::sleep(RETRY_DELAY).await;
    }

    let (leaving, joining) = operator.pending_changes();
    operator.recorder.fail(format!("{leaving:?} have not learned of their removal; {joining} joins did not complete"));
}

/// Whether all of a member's known peers are gone, so that none can notify it of its removal.
fn is_forgotten(operator: &Operator, member: u64) -> bool {
    let Some(client) = operator.world.client(member) else { return false };
    let machines = operator.world.machines();
    !client.status().members.iter().any(|peer| peer.id != member && machines.contains(&peer.id))
}

async fn change_once(
    operator: &Operator,
    change: MemberChange,
) -> Option<Result<raftsman_state::store::ChangeOutcome, ChangeError>> {
    let client = leader(operator)?;
    Some(client.change_members(change).await)
}
