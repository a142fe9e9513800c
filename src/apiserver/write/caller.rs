//! On whose behalf a write is made.

use crate::auth::{MASTERS, UserInfo};

/// Who writes, under which leadership, and as which field manager.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The user that admission and authorization see.
    pub user: UserInfo,
    /// For the leader's duties: the term of the leadership on whose strength this is written. The write is refused once
    /// another one has begun.
    pub term: Option<u64>,
    /// Somebody waits for just this write: it goes through the log by itself.
    pub alone: bool,
    /// Name in `managedFields` unless the request's `fieldManager` says another.
    pub manager: String,
    /// Admission plugins, policies and webhooks do not see this write. Only for bookkeeping whose content the master composes.
    pub skips_admission: bool,
}

impl Caller {
    /// A client's request.
    pub fn client(user: UserInfo, manager: impl Into<String>) -> Self {
        Self { user, term: None, alone: true, manager: manager.into(), skips_admission: false }
    }

    /// A duty of the leader (controller, scheduler), fenced by its term.
    pub fn duty(user: impl Into<String>, manager: impl Into<String>, term: u64) -> Self {
        Self {
            user: UserInfo::named(user),
            term: Some(term),
            alone: false,
            manager: manager.into(),
            skips_admission: false,
        }
    }

    /// A part of this master that acts at any time, leading or not (node streams).
    pub fn system(user: impl Into<String>, manager: impl Into<String>) -> Self {
        Self { user: UserInfo::named(user), term: None, alone: false, manager: manager.into(), skips_admission: false }
    }

    /// The leader itself, which makes what every cluster begins with and may do everything.
    pub fn leader(term: u64) -> Self {
        let user = UserInfo::new("system:apiserver", [MASTERS.to_owned()]);
        Self { user, term: Some(term), alone: false, manager: "raftsman".to_owned(), skips_admission: false }
    }
}
