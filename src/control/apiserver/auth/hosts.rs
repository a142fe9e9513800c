//! Rejects the certificates of hosts that have left the cluster. Runs for every request, so open connections are covered.

use super::UserInfo;
use raftsman_config::Role;
use raftsman_pki::{HostIdentity, MEMBER_RECORDS, REVOCATIONS, Rejection, Revocation, RevocationList, group_of};
use raftsman_state::{Key, Resource, View};

/// Key in [`UserInfo::extra`] of a host: when its certificate was issued, in Unix milliseconds.
pub(super) const ISSUED_AT: &str = "raftsman.io/certificate-issued-at";

/// Checks that a host's certificate still grants a role.
///
/// # Errors
/// It never did, the master was removed, or the certificate was revoked.
pub fn check_host(view: &View, host: &HostIdentity, role: Role) -> Result<(), Rejection> {
    let mut list = RevocationList::default();
    let key = Revocation::key(role, &host.name);
    if let Some(revocation) = view.get(&Key::new(&Resource::from(REVOCATIONS), "", &key)) {
        list.put(REVOCATIONS, &key, &revocation.json());
    }
    if role == Role::Master {
        for member in view.list(&Resource::from(MEMBER_RECORDS), None) {
            list.put(MEMBER_RECORDS, member.key.name(), &member.json());
        }
    }
    list.check(host, role)
}

/// `None` unless the user of a client certificate is a host.
pub(super) fn host_of(user: &UserInfo) -> Option<HostIdentity> {
    let issued_at = user.extra.get(ISSUED_AT).and_then(|values| values.first()?.parse().ok()).unwrap_or(0);

    HostIdentity::from_subject(&user.name, &user.groups, issued_at)
}

/// The user of a client certificate without the host roles that it has lost. `None` if it has lost none.
///
/// A host that is both master and node stays a node when its master is removed. The error is for one with no role left.
pub(super) fn without_lost_roles(view: &View, user: &UserInfo) -> Option<Result<UserInfo, Rejection>> {
    let host = host_of(user)?;
    let lost = host.roles.iter().filter_map(|role| Some((group_of(*role), check_host(view, &host, *role).err()?)));
    let lost: Vec<(&str, Rejection)> = lost.collect();
    let (_, rejection) = lost.first()?;
    if lost.len() == host.roles.len() {
        return Some(Err(rejection.clone()));
    }
    let mut user = user.clone();
    user.groups.retain(|group| lost.iter().all(|(lost, _)| group != lost));
    Some(Ok(user))
}
