//! The credentials whose revocation also ends their open requests.
//!
//! Kubernetes authenticates a request only at its start, and so does raftsman for other credentials. These are the ones that a
//! command of raftsman takes back: a host's certificate, a grant of `raftsman access`, and the token of a federation's member.

use super::UserInfo;
use super::hosts::{check_host, host_of};
use super::user::{ServiceAccountName, split_service_account};
use raftsman_api::access;
use raftsman_pki::{HostIdentity, MEMBER_RECORDS, REVOCATIONS};
use raftsman_state::{Key, Resource, View};

const MEMBER_NAMESPACE_PREFIX: &str = "raftsman-member-";
const ACCOUNTS: &str = "serviceaccounts";

/// What authenticated a request. One that a master forwards as a front proxy can have both parts.
pub(crate) struct RevocableCredentials {
    /// With only the roles that it had at the start of the request.
    host: Option<HostIdentity>,
    account: Option<Account>,
}

/// The ServiceAccount for which a token was issued.
struct Account {
    key: Key,
    uid: String,
}

impl RevocableCredentials {
    /// The tables that [`Self::is_revoked`] reads.
    pub(crate) const TABLES: [&str; 3] = [REVOCATIONS, MEMBER_RECORDS, ACCOUNTS];

    /// `certificate` is the user of the connection, and `user` the one that was authenticated in `view`, before any
    /// impersonation. `None` if neither is revocable.
    pub(crate) fn of(view: &View, certificate: Option<&UserInfo>, user: &UserInfo) -> Option<Self> {
        let host = certificate.and_then(host_of).map(|host| {
            let roles = host.roles.iter().copied().filter(|role| check_host(view, &host, *role).is_ok()).collect();
            HostIdentity { roles, ..host }
        });
        let account = Account::of(user);

        (host.is_some() || account.is_some()).then_some(Self { host, account })
    }

    /// The loss of one of a host's two roles counts, because either may have authorized the request.
    pub(crate) fn is_revoked(&self, view: &View) -> bool {
        let has_lost_role = |host: &HostIdentity| host.roles.iter().any(|role| check_host(view, host, *role).is_err());

        self.host.as_ref().is_some_and(has_lost_role)
            || self.account.as_ref().is_some_and(|account| account.is_gone(view))
    }
}

impl Account {
    fn of(user: &UserInfo) -> Option<Self> {
        let ServiceAccountName { namespace, name } = split_service_account(&user.name)?;
        let is_revocable = namespace == access::ACCOUNTS_NAMESPACE || namespace.starts_with(MEMBER_NAMESPACE_PREFIX);

        // A user without a UID only has an account's name, and no token of it.
        (is_revocable && !user.uid.is_empty())
            .then(|| Self { key: Key::new(&Resource::from(ACCOUNTS), namespace, name), uid: user.uid.clone() })
    }

    fn is_gone(&self, view: &View) -> bool {
        view.get(&self.key).is_none_or(|account| account.meta.deleting || *account.meta.uid != *self.uid)
    }
}
