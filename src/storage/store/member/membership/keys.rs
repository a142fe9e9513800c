//! Looks up members by the key with which their host joined. A key outlives a membership; an ID does not.

use crate::member::membership::record::{DesiredRole, Record, records};
use raftsman_pki::{HostIdentity, REVOCATIONS, Revocation};
use raftsman_state::{Key, Resource, View};

/// Returns the highest member ID ever used, or 0 if none is known. Later members get higher IDs.
pub fn last_member_id(view: &View) -> u64 {
    records(view).into_keys().max().unwrap_or(0)
}

/// Whether the host with this key became a member with an ID above `past` and has since been removed.
pub fn was_removed(view: &View, key: &str, past: u64) -> bool {
    let records = records(view);
    let own = |record: &&Record| !key.is_empty() && record.key == key && record.id > past;
    let mut own = records.values().map(|(record, _)| record).filter(own).peekable();
    own.peek().is_some() && own.all(|record| record.wants == DesiredRole::Gone)
}

/// Whether a master of this host's name was removed, and another host has joined under that name since the certificate
/// was issued.
///
/// `member` is the caller's ID, if a current member has that ID and this name. A member that is being replaced under
/// its own name keeps its certificate until it is removed, because the quorum may depend on it.
pub(crate) fn is_superseded(view: &View, host: &HostIdentity, member: Option<u64>) -> bool {
    let key = Key::new(&Resource::from(REVOCATIONS), "", &Revocation::master_key(&host.name));
    let Some(stored) = view.get(&key) else { return false };
    if serde_json::from_slice::<Revocation>(&stored.json())
        .is_ok_and(|revocation| host.issued_at > revocation.issued_until)
    {
        return false;
    }
    let records = records(view);
    let named = || records.values().map(|(record, _)| record).filter(|record| record.name == host.name);
    let is_outgoing = member.is_some_and(|id| named().any(|record| record.id > id));
    !is_outgoing && named().any(|record| record.wants == DesiredRole::Gone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::membership::record::write;
    use raftsman_state::State;

    #[test]
    fn key_counts_as_removed_until_it_joins_again() {
        let mut state = State::default();
        let mut save = |id: u64, key: &str, wants: DesiredRole| {
            let name = format!("m{id}");
            let address = format!("10.0.0.{id}:6444");
            let record = Record { id, name, address, wants, replaces: None, key: key.to_owned() };
            let before = records(&state.view()).get(&id).map(|(_, revision)| *revision);
            state.apply(1, &write(&record, before, 1).unwrap());
            state.view()
        };

        save(3, "", DesiredRole::Gone);
        let view = save(4, "a", DesiredRole::Voter);
        assert_eq!((last_member_id(&view), was_removed(&view, "a", 0)), (4, false));
        assert!(!was_removed(&view, "", 0) && !was_removed(&view, "b", 0));

        let view = save(4, "a", DesiredRole::Gone);
        assert!(was_removed(&view, "a", 0) && was_removed(&view, "a", 3));
        // The host joins with another token, which was bound when 4 was the highest ID.
        assert!(!was_removed(&view, "a", 4));

        let view = save(5, "a", DesiredRole::Learner);
        assert!(!was_removed(&view, "a", 0) && !was_removed(&view, "a", 4));

        let view = save(5, "a", DesiredRole::Gone);
        assert!(was_removed(&view, "a", 4));
    }
}
