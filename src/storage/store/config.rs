//! Configuration of a store member.

use crate::encryption::EncryptionConfig;
use crate::peers_file::PeersFile;
use crate::transfer_hook::LeaderTransferHook;
use openraft::errors::NodeNotFound;
use raftsman_pki::HostCredentials;
use raftsman_state::store::StoreError;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const MIN_SNAPSHOT_EVERY: u64 = 16;

/// Settings of one member.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Identifies the cluster; members of other clusters are rejected. The same on every member, and never changes.
    pub cluster_id: String,
    /// This member's id: unique in the cluster, not 0.
    pub member: u64,
    /// The masters that bootstrap the cluster, including this one; the same list on every member. Afterwards the
    /// membership in the log is authoritative, and this list is only used for discovery.
    pub members: Vec<MemberAddress>,
    /// This member joined an existing cluster, so it never bootstraps one when its disk is empty.
    pub joined: bool,
    /// This member campaigns later than the others, and transfers leadership to one of them when it wins.
    pub tiebreaker: bool,
    /// Holds the log and state of this member alone. Created if absent.
    pub data_dir: PathBuf,
    /// Records the membership outside `data_dir`, as durably as the host's keys, so that a member that lost its disk
    /// rejoins instead of bootstrapping a second cluster. `None` disables it.
    pub peers_file: Option<PeersFile>,
    /// Timing profile for the network between masters.
    pub profile: Profile,
    /// This host's credentials. The certificate has the host's name as a subject alternative name.
    pub tls: HostCredentials,
    /// Take a snapshot after this many log entries. Half as many are retained below it for slightly lagging members.
    pub snapshot_every: u64,
    /// Take a snapshot after this many bytes of log, if that comes first, or after an eighth of them once the last one
    /// is ten seconds old. At most half as many are retained below it.
    pub snapshot_bytes: u64,
    /// Maximum log size. Up to this, a leader retains the entries that any member lacks, even while that member
    /// receives a snapshot or is unreachable. Beyond it the oldest entries are purged, and members that lack them get a
    /// snapshot.
    pub log_bytes: u64,
    /// Size of each new log segment. Existing segments keep their size.
    pub segment_bytes: u64,
    /// Maximum bytes per second for sending a snapshot to one member, so that entries and heartbeats still get through.
    pub snapshot_rate: u64,
    /// Bytes of recent log entries in memory.
    pub log_cache_bytes: usize,
    /// Maximum pending proposals of this member, and as leader the same number from other members. More are rejected as
    /// overload.
    pub max_proposals: usize,
    /// Maximum total size of those proposals.
    pub max_proposal_bytes: usize,
    /// Serve linearizable reads under the leader lease, without a quorum round trip. Turn this off where a virtual
    /// machine can be paused without its clocks showing it.
    pub lease_reads: bool,
    /// Raises a thread, given by its kernel TID, above all ordinary threads (`true`), or returns it to a normal,
    /// non-preempting priority. The thread that handles votes and heartbeats is raised only while it is being starved.
    /// The default does nothing, so that tests run at normal priority.
    pub set_thread_priority: fn(i32, bool),
    /// Notified before this member transfers leadership.
    pub leader_transfer_hook: Arc<dyn LeaderTransferHook>,
    /// The feature level of this binary ([`raftsman_state::level`]).
    pub level: u32,
    /// Retention limits of the watch history.
    pub history: HistoryLimits,
    /// Encryption at rest for `data_dir`; `None` disables it.
    pub encryption: Option<EncryptionConfig>,
}

impl StoreConfig {
    /// Uses defaults for everything that is not specific to the cluster or host.
    pub fn new(
        cluster_id: impl Into<String>,
        member: u64,
        members: Vec<MemberAddress>,
        data_dir: impl Into<PathBuf>,
        tls: impl Into<HostCredentials>,
    ) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            member,
            members,
            joined: false,
            tiebreaker: false,
            data_dir: data_dir.into(),
            peers_file: None,
            profile: Profile::Lan,
            tls: tls.into(),
            snapshot_every: 100_000,
            snapshot_bytes: 128 << 20,
            log_bytes: 1 << 30,
            segment_bytes: 16 << 20,
            snapshot_rate: 64 << 20,
            log_cache_bytes: 16 << 20,
            max_proposals: 4096,
            max_proposal_bytes: 64 << 20,
            lease_reads: true,
            set_thread_priority: |_, _| (),
            leader_transfer_hook: Arc::new(()),
            level: raftsman_state::level::LEVEL,
            history: HistoryLimits::default(),
            encryption: None,
        }
    }

    /// Makes this member a tiebreaker. It seldom replicates to others, so it keeps little of the log in memory: few
    /// cached entries, and a short index.
    pub fn make_tiebreaker(&mut self) {
        self.tiebreaker = true;
        self.log_cache_bytes = self.log_cache_bytes.min(1 << 20);
        self.snapshot_every = self.snapshot_every.min(10_000);
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.member == 0 {
            return Err(ConfigError::ZeroMemberId);
        }
        if !self.members.iter().any(|member| member.id == self.member) {
            return Err(ConfigError::NotListed { member: self.member });
        }

        let ids: BTreeSet<u64> = self.members.iter().map(|member| member.id).collect();
        if ids.len() != self.members.len() || ids.contains(&0) {
            return Err(ConfigError::InvalidMemberIds);
        }

        if self.snapshot_every < MIN_SNAPSHOT_EVERY {
            return Err(ConfigError::FrequentSnapshots { snapshot_every: self.snapshot_every });
        }
        if self.snapshot_bytes == 0 || self.log_bytes < self.snapshot_bytes {
            return Err(ConfigError::ShortLog { log_bytes: self.log_bytes, snapshot_bytes: self.snapshot_bytes });
        }

        Ok(())
    }
}

/// Why a [`StoreConfig`] is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("invalid store configuration: member id 0 is not allowed")]
    ZeroMemberId,
    #[error("invalid store configuration: member {member} is not in its own list of members")]
    NotListed { member: u64 },
    #[error("invalid store configuration: member ids must be unique and not 0")]
    InvalidMemberIds,
    #[error("invalid store configuration: snapshot_every {snapshot_every} is below {MIN_SNAPSHOT_EVERY}")]
    FrequentSnapshots { snapshot_every: u64 },
    #[error("invalid store configuration: log_bytes {log_bytes} is below snapshot_bytes {snapshot_bytes}")]
    ShortLog { log_bytes: u64, snapshot_bytes: u64 },
    /// Raft rejects the configured masters.
    #[error("invalid store configuration: {0}")]
    Membership(#[source] NodeNotFound<u64>),
    /// The ID cannot be sent as gRPC metadata.
    #[error("cluster id {id:?}: use ASCII letters, digits, - and .")]
    ClusterId { id: String },
}

impl From<ConfigError> for StoreError {
    fn from(error: ConfigError) -> Self {
        Self::storage(error)
    }
}

/// A master in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAddress {
    pub id: u64,
    /// Host name, which its certificate carries.
    pub name: String,
    /// The address of its peer service.
    pub address: SocketAddr,
}

/// Intervals for heartbeats, elections and timeouts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Profile {
    /// One data centre: heartbeat 30–90 ms, election 80–160 ms.
    #[default]
    Lan,
    /// Round trips of up to 100 ms: heartbeat 150–450 ms, election 600–1200 ms.
    Wan,
}

/// How much history is kept before the leader compacts it. The limits per resource do not apply to pods, nodes,
/// Services and Endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Changes per resource, except Events.
    pub changes: usize,
    /// Bytes per resource, except Events.
    pub bytes: u64,
    /// Changes of Events. This limit is lower, so that Events do not use up the total limit.
    pub events: usize,
    /// Bytes of Events.
    pub event_bytes: u64,
    /// Bytes of all resources together, however many CRDs exist. The longest histories are trimmed first; pods, nodes,
    /// Services and Endpoints each keep a sixteenth of this.
    pub total_bytes: u64,
    /// The limits per resource spare changes younger than this, so that a paged list of a busy resource can finish.
    pub min_age: Duration,
    /// Changes older than this are compacted, at most a fifth of this period late. `None` compacts by size only.
    pub max_age: Option<Duration>,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            changes: 20_000,
            bytes: 64 << 20,
            events: 5_000,
            event_bytes: 8 << 20,
            total_bytes: 256 << 20,
            min_age: Duration::from_secs(60),
            max_age: Some(Duration::from_secs(300)),
        }
    }
}
