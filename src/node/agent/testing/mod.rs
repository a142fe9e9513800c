//! In-memory fakes of the runtime, the network and the masters, for in-process tests of the whole agent.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]
#![allow(clippy::new_without_default, reason = "no test needs a default")]

mod images;
mod masters;
mod network;

pub use crate::stream::{Cache, DesiredState, SyncEvent};
pub use images::FakeImages;
pub use masters::{Cluster, FakeMaster, Received};
pub use network::FakeNetwork;
pub use raftsman_node_monitoring::testing::TestPki;
pub use raftsman_node_volumes::testing::FakePods;
