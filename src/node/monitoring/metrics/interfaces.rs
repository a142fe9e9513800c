//! The network counters of the host and its pods.
//!
//! The host's table has the other end of every pod's veth pair. A pod's own table is read only if that end has counted
//! something since the last read.

use super::cgroup::Cgroup;
use parking_lot::Mutex;
use raftsman_network::{LinuxConfig, host_veth_name, is_host_veth};
use raftsman_runtime::interface::InterfaceCounters;
use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// Limits how late an interface appears that was added to a pod without traffic.
const MAX_AGE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct HostInterfaces {
    /// All but `veths`.
    pub own: Vec<InterfaceCounters>,
    /// The host's ends of the pods' veth pairs, by name.
    veths: HashMap<String, InterfaceCounters>,
}

impl HostInterfaces {
    /// Blocks.
    pub fn read(host: &Cgroup) -> Self {
        Self::new(host.interfaces())
    }

    fn new(all: Vec<InterfaceCounters>) -> Self {
        let prefix = LinuxConfig::default().prefix;
        let (veths, own): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|interface| is_host_veth(&interface.name, &prefix));
        Self { own, veths: veths.into_iter().map(|veth| (veth.name.clone(), veth)).collect() }
    }
}

#[derive(Default)]
pub(super) struct PodInterfaces {
    veth_name: OnceLock<String>,
    last: Mutex<Option<Reading>>,
}

/// The counters of a pod's only interface.
struct Reading {
    at: Instant,
    /// Read before `pod_end`, so traffic between the two reads causes another read.
    host_end: InterfaceCounters,
    pod_end: InterfaceCounters,
}

impl PodInterfaces {
    /// Calls `read` unless `host` shows that the last result still holds.
    pub fn get(
        &self,
        uid: &str,
        host: &HostInterfaces,
        read: impl FnOnce() -> Vec<InterfaceCounters>,
    ) -> Vec<InterfaceCounters> {
        let name = self.veth_name.get_or_init(|| host_veth_name(&LinuxConfig::default().prefix, uid));
        let Some(host_end) = host.veths.get(name) else { return read() };

        let mut last = self.last.lock();
        if let Some(last) = last.as_ref().filter(|last| last.host_end == *host_end && last.at.elapsed() < MAX_AGE) {
            return vec![last.pod_end.clone()];
        }

        let interfaces = read();
        *last = match interfaces.as_slice() {
            [only] => Some(Reading { at: Instant::now(), host_end: host_end.clone(), pod_end: only.clone() }),
            _ => None,
        };
        interfaces
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_runtime::interface::TrafficCounters;

    fn interface(name: &str, bytes: u64) -> InterfaceCounters {
        let received = TrafficCounters { bytes, ..TrafficCounters::default() };
        InterfaceCounters { name: name.to_owned(), received, transmitted: TrafficCounters::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn reads_a_pod_unless_its_only_interface_had_no_traffic() {
        let pod = PodInterfaces::default();
        let veth = host_veth_name(&LinuxConfig::default().prefix, "u");
        let host = |bytes: u64| HostInterfaces::new(vec![interface("eth0", 0), interface(&veth, bytes)]);
        let report = |host: HostInterfaces, count: usize, bytes: u64| {
            pod.get("u", &host, || vec![interface("eth0", bytes); count])[0].received.bytes
        };

        assert_eq!(host(0).own, [interface("eth0", 0)]);
        assert_eq!([report(host(0), 1, 1), report(host(0), 1, 2)], [1, 1], "no traffic");
        assert_eq!(report(host(9), 1, 3), 3, "traffic");
        assert_eq!(report(HostInterfaces::default(), 1, 4), 4, "no veth");

        tokio::time::advance(MAX_AGE).await;
        assert_eq!([report(host(9), 2, 5), report(host(9), 2, 6)], [5, 6], "a second interface");
    }
}
