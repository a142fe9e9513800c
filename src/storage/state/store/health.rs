//! Leadership, health and status of a member and its peers.

/// The current leader, as this member knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The newest Raft term seen.
    pub term: u64,
    /// The leader's member id, if one is known.
    pub leader: Option<u64>,
    /// The term, if this member is the leader and has applied an entry that this process proposed in that term. Leader
    /// tasks may then run, and must compare this term in every write. A restart within a term counts as a new
    /// leadership.
    pub leading: Option<u64>,
}

/// Whether this member can serve linearizable reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// A read-index succeeded within the last 3 s, and this member votes if the membership allows it. After losing its
    /// disk it does not vote until it has caught up.
    pub ready: bool,
    /// Why the member is not ready, for `/readyz` and operators.
    pub reason: String,
}

/// One member as this one sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct MemberStatus {
    pub id: u64,
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// Whether it is a voter in the committed membership; otherwise a learner.
    pub voter: bool,
    /// The highest log index known to be on its disk. Only the leader knows it for other members.
    pub matched: Option<u64>,
    /// Milliseconds since it last answered the leader; only the leader knows.
    pub silent_ms: Option<u64>,
}

/// A leader change that this member observed.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LeaderChange {
    /// The new term.
    pub term: u64,
    /// The new leader.
    pub leader: u64,
    /// The reason that the previous leader was replaced.
    pub why: String,
    /// Milliseconds since the change.
    pub ago_ms: u64,
}

/// The store's own state, for `status` and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StoreStatus {
    /// This member's id.
    pub member: u64,
    /// Newest term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// Newest entry in this member's log.
    pub last_log: u64,
    /// Newest committed entry known here.
    pub committed: u64,
    /// Newest applied entry.
    pub applied: u64,
    /// Newest revision.
    pub revision: u64,
    pub members: Vec<MemberStatus>,
    /// The last leader change that this process observed.
    #[serde(default)]
    pub leader_change: Option<LeaderChange>,
}
