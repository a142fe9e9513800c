//! The identity on whose behalf a write is made.

use crate::auth::{MASTERS, UserInfo};

/// The user, leader term and field manager of a write.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The user that admission and authorization see.
    pub user: UserInfo,
    /// For leader tasks: the term in which the write is made. It is rejected once another term has begun.
    pub term: Option<u64>,
    /// A client is waiting for this write, so it does not queue behind the writes of leader tasks and nodes.
    pub is_client: bool,
    /// The name in `managedFields`, unless the request sets `fieldManager`.
    pub manager: String,
    /// Admission plugins, policies and webhooks do not see this write. Only for bookkeeping whose content the master composes.
    pub skips_admission: bool,
}

impl Caller {
    /// A client's request.
    pub fn client(user: UserInfo, manager: impl Into<String>) -> Self {
        Self { user, term: None, is_client: true, manager: manager.into(), skips_admission: false }
    }

    /// A leader task (controller, scheduler), fenced by its term.
    pub fn leader_task(user: impl Into<String>, manager: impl Into<String>, term: u64) -> Self {
        Self {
            user: UserInfo::named(user),
            term: Some(term),
            is_client: false,
            manager: manager.into(),
            skips_admission: false,
        }
    }

    /// A component of this master that runs whether or not it leads (node streams).
    pub fn system(user: impl Into<String>, manager: impl Into<String>) -> Self {
        Self {
            user: UserInfo::named(user),
            term: None,
            is_client: false,
            manager: manager.into(),
            skips_admission: false,
        }
    }

    /// The leader itself, which bootstraps the cluster and has all permissions.
    pub fn leader(term: u64) -> Self {
        let user = UserInfo::new("system:apiserver", [MASTERS.to_owned()]);
        Self { user, term: Some(term), is_client: false, manager: "raftsman".to_owned(), skips_admission: false }
    }
}
