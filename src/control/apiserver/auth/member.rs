//! The identity of a federation's member on its hub. Unlike other users, it loses its open watches when it is revoked.

use super::UserInfo;
use super::user::{ServiceAccountName, split_service_account};
use raftsman_state::{Key, Resource, View};

const NAMESPACE_PREFIX: &str = "raftsman-member-";

/// The ServiceAccount for which a member's token was issued.
pub(crate) struct MemberAccount {
    key: Key,
    uid: String,
}

impl MemberAccount {
    /// `None` for any other user, and for an impersonated member, which has no UID.
    pub(crate) fn of(user: &UserInfo) -> Option<Self> {
        let ServiceAccountName { namespace, name } = split_service_account(&user.name)?;
        (namespace.starts_with(NAMESPACE_PREFIX) && !user.uid.is_empty())
            .then(|| Self { key: Key::new(&Resource::from("serviceaccounts"), namespace, name), uid: user.uid.clone() })
    }

    pub(crate) fn is_revoked(&self, view: &View) -> bool {
        view.get(&self.key).is_none_or(|account| account.meta.deleting || *account.meta.uid != *self.uid)
    }
}
