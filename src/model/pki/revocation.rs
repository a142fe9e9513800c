//! Revocation of host certificates. Masters and nodes apply the same rules to the same two store tables.
//!
//! Both tables are deny lists, so a node with a stale copy never locks out a host that joined since.

use crate::HostIdentity;
use raftsman_config::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Store table of [`Revocation`]s, keyed by [`Revocation::key`]. The Kubernetes API does not serve it.
pub const REVOCATIONS: &str = "raftsman.io/revocations";
/// The store's table of all masters that are or were members.
pub const MEMBER_RECORDS: &str = "raftsman.io/members";

/// Revokes one role of all certificates that were issued to a host name up to some time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// Unix milliseconds, inclusive.
    pub issued_until: i64,
    /// Key hash of the host that took over the name by joining; empty if an administrator revoked it.
    #[serde(default)]
    pub successor: String,
    /// Key hash of the last joined host that lost the name. Its join token must not get it a new certificate.
    #[serde(default)]
    pub predecessor: String,
}

impl Revocation {
    /// The record's name in [`REVOCATIONS`].
    pub fn key(role: Role, host: &str) -> String {
        format!("{}.{host}", role_name(role))
    }

    /// [`Revocation::key`] of a master.
    pub fn master_key(host: &str) -> String {
        Self::key(Role::Master, host)
    }
}

/// The fields of a member's record that matter here.
#[derive(Debug, Deserialize)]
struct MemberRecord {
    name: String,
    wants: String,
    #[serde(default)]
    replaces: Option<u64>,
}

/// Why a certificate does not grant a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The certificate was not issued for this role.
    #[error("the certificate of {host} does not grant the {} role", role_name(*.role))]
    WrongRole { host: String, role: Role },
    /// No member has this name any more.
    #[error("master {host} was removed from this cluster")]
    Removed { host: String },
    /// A [`Revocation`] covers it.
    #[error(
        "this certificate of {} {host} was revoked; join again, or issue a new one with `raftsman pki issue`",
        role_name(*.role)
    )]
    Revoked { host: String, role: Role },
}

/// A copy of [`REVOCATIONS`] and [`MEMBER_RECORDS`], or of the records that concern one host.
#[derive(Debug, Default)]
pub struct RevocationList {
    revocations: BTreeMap<String, Revocation>,
    members: BTreeMap<String, MemberRecord>,
}

impl RevocationList {
    /// Stores a record of either table. An unreadable revocation revokes every certificate of its host.
    pub fn put(&mut self, table: &str, key: &str, json: &[u8]) {
        if table == REVOCATIONS {
            let all = || Revocation { issued_until: i64::MAX, ..Revocation::default() };
            self.revocations.insert(key.to_owned(), serde_json::from_slice(json).unwrap_or_else(|_| all()));
        } else if let Ok(record) = serde_json::from_slice(json) {
            self.members.insert(key.to_owned(), record);
        }
    }

    /// Removes a record of either table.
    pub fn delete(&mut self, table: &str, key: &str) {
        if table == REVOCATIONS {
            self.revocations.remove(key);
        } else {
            self.members.remove(key);
        }
    }

    /// Whether `record` is a same-name replacement that was removed before it took over, so that the original master
    /// stays valid.
    fn is_abandoned(&self, record: &MemberRecord) -> bool {
        let replaced = record.replaces.and_then(|id| self.members.get(&id.to_string()));
        record.wants == "gone" && replaced.is_some_and(|old| old.name == record.name && old.wants != "gone")
    }

    /// The time of issue up to which the certificates of this node are revoked, for a process that has no list of its own.
    pub fn node_revoked_until(&self, node: &str) -> Option<i64> {
        self.revocations.get(&Revocation::key(Role::Node, node)).map(|revocation| revocation.issued_until)
    }

    /// Checks that the certificate currently grants the role.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    pub fn check(&self, host: &HostIdentity, role: Role) -> Result<(), Rejection> {
        if !host.roles.contains(&role) {
            return Err(Rejection::WrongRole { host: host.name.clone(), role });
        }

        if role == Role::Master {
            let named = self.members.values().filter(|record| record.name == host.name && !self.is_abandoned(record));
            let (removed, current): (Vec<_>, Vec<_>) = named.partition(|record| record.wants == "gone");
            // Only a removal ends a master's certificates. A restore drops the member records, so the original
            // certificates work again in the restored cluster.
            if removed.is_empty() {
                return Ok(());
            }
            if current.is_empty() {
                return Err(Rejection::Removed { host: host.name.clone() });
            }
        }

        match self.revocations.get(&Revocation::key(role, &host.name)) {
            Some(revocation) if host.issued_at <= revocation.issued_until => {
                Err(Rejection::Revoked { host: host.name.clone(), role })
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Master => "master",
        Role::Node => "node",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(issued_at: i64) -> HostIdentity {
        HostIdentity { name: "h".to_owned(), roles: vec![Role::Master, Role::Node], issued_at, addresses: Vec::new() }
    }

    #[test]
    fn a_revocation_covers_one_role_of_older_certificates() {
        let mut list = RevocationList::default();
        list.put(REVOCATIONS, "node.h", br#"{"issuedUntil": 100}"#);
        assert!(matches!(list.check(&host(100), Role::Node), Err(Rejection::Revoked { .. })));
        assert_eq!(list.check(&host(101), Role::Node), Ok(()));
        assert_eq!(list.check(&host(100), Role::Master), Ok(()));
        list.put(REVOCATIONS, "node.h", b"damaged");
        assert!(list.check(&host(101), Role::Node).is_err());
    }

    #[test]
    fn a_master_keeps_its_certificate_when_its_replacement_is_abandoned() {
        let mut list = RevocationList::default();
        list.put(MEMBER_RECORDS, "2", br#"{"name": "h", "wants": "voter", "replaces": null}"#);
        list.put(REVOCATIONS, "master.h", br#"{"issuedUntil": 100}"#);
        list.put(MEMBER_RECORDS, "4", br#"{"name": "h", "wants": "gone", "replaces": 2}"#);
        assert_eq!(list.check(&host(1), Role::Master), Ok(()));
        list.put(MEMBER_RECORDS, "2", br#"{"name": "h", "wants": "gone"}"#);
        assert_eq!(list.check(&host(1), Role::Master), Err(Rejection::Removed { host: "h".to_owned() }));
    }

    #[test]
    fn a_removed_master_stays_out_when_another_host_takes_its_name() {
        let mut list = RevocationList::default();
        list.put(MEMBER_RECORDS, "2", br#"{"name": "h", "wants": "gone"}"#);
        assert_eq!(list.check(&host(1), Role::Master), Err(Rejection::Removed { host: "h".to_owned() }));
        assert_eq!(list.check(&host(1), Role::Node), Ok(()), "its node was not removed");

        list.put(MEMBER_RECORDS, "4", br#"{"name": "h", "wants": "voter"}"#);
        assert_eq!(list.check(&host(1), Role::Master), Ok(()), "added back with its old certificate");

        list.put(REVOCATIONS, "master.h", br#"{"issuedUntil": 100}"#);
        assert!(list.check(&host(1), Role::Master).is_err());
        assert_eq!(list.check(&host(101), Role::Master), Ok(()));

        list.delete(MEMBER_RECORDS, "2");
        assert_eq!(list.check(&host(1), Role::Master), Ok(()), "restored from a backup");
    }
}
