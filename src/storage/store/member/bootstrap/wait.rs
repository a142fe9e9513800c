//! Why a member with an empty log cannot start yet. The messages appear in its log and its health status.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WaitReason {
    /// A member with a lower ID will form the cluster.
    #[error("the first master will form the cluster")]
    NotFirst,
    /// A reinstalled master's configuration may list masters that have been removed since.
    #[error(
        "all masters must respond before a new cluster is formed (if the cluster has run before and no master has its data, update `masters` in the configuration and run `raftsman restore`)"
    )]
    AllMastersToForm,
    #[error("all masters must respond before joining a cluster that is being formed")]
    AllMastersToJoin,
    #[error(
        "{peers_file} shows that this cluster was formed before, but no reachable master has its data: start the masters that have it, or restore a backup with `raftsman restore`; to start an empty cluster, remove that file on every master"
    )]
    FormedBefore { peers_file: String },
    #[error(
        "the other masters have no data, and this master joined later and cannot form the cluster; if all data is lost, run `raftsman restore`"
    )]
    JoinedLater,
    #[error("the other masters are starting")]
    PeersStarting,
    #[error("this master is not a member yet; add it with `raftsman members add`")]
    NotAMember,
    #[error(
        "{needed} other voting masters with data must respond before this master, whose disk is empty, can join; if their data is lost, run `raftsman recover` on a master that has its own"
    )]
    TooFewVoters { needed: usize },
    #[error(
        "the cluster was restored or recovered, and some masters still hold the old data: empty DATA_DIR/store on all masters except those whose data should be kept"
    )]
    SeveralLineages,
}
