//! Local clusters: a whole cluster on one machine, with a network namespace and a process per host, joined by a bridge.
//!
//! Implements `raftsman up`, `down`, `kubeconfig` and `host`, and `status` for a local cluster: plans addresses and
//! files, creates namespaces, links and cgroups, starts and kills hosts, and cleans up. Code that a cluster on real
//! machines also needs belongs in `cli`, `chaos`, `master` or `node`.
//!
//! All hosts share the machine's mount namespace: pod mounts must outlive a restart of the agent, and `down` and `host
//! kill` unmount them by path. `host cut` sets the host's bridge port down: packets are dropped in both directions, and
//! established connections get no reset.

pub mod command;
pub mod container;
pub mod host;
pub mod net;
pub mod plan;

pub use command::candidates;
