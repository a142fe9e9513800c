//! The `pods/fault` subresource: requests to a node agent to inject a fault into one pod, or to probe from its network.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// On a pod: the size, such as `1Gi`, of the file system that each of its new local volumes gets. Volume faults need one.
pub const DISK_ANNOTATION: &str = "raftsman.io/fault-disk";

/// The environment variable that is `1` on the hosts of a local cluster, which allow faults by default.
pub const LOCAL_HOST_VARIABLE: &str = "RAFTSMAN_LOCAL_HOST";

/// The longest duration of a fault.
pub const MAX_DURATION_MS: u64 = 3_600_000;

/// The body of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum FaultRequest {
    /// Injects a fault, which ends by itself after the duration. Repeating the ID of an active fault has no effect.
    Start {
        id: String,
        duration_ms: u64,
        /// The fault also ends if it is not renewed for this long.
        lease_ms: Option<u64>,
        /// The fault is refused unless these volumes are on fault disks.
        #[serde(default)]
        required_disks: Vec<String>,
        fault: PodFault,
    },
    /// Renews a fault's lease. Fails if the fault has ended.
    Renew { id: String },
    /// Ends a fault early. Succeeds if it has already ended.
    Stop { id: String },
    /// Connects from the pod's network, and sends an HTTP GET if there is a path.
    Probe { address: IpAddr, port: u16, http_path: Option<String>, timeout_ms: u64 },
    /// Lists the peers of the pod's TCP connections.
    Connections,
}

/// A fault of one pod. Absent `peers`, `container` or `volume` mean all; an empty list of peers is an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum PodFault {
    /// Delays the packets that the pod sends to these addresses.
    Delay { peers: Option<Vec<IpAddr>>, latency_ms: u64 },
    /// Limits the rate at which the pod sends to these addresses.
    Bandwidth { peers: Option<Vec<IpAddr>>, bits_per_second: u64 },
    /// Drops a share of the packets.
    Loss { peers: Option<Vec<IpAddr>>, direction: Direction, percent: u32 },
    /// Drops all packets, also those of established connections.
    Partition { peers: Option<Vec<IpAddr>>, direction: Direction },
    /// Drops the pod's DNS queries.
    DnsFailure,
    /// Sends SIGKILL.
    ContainerKill { container: Option<String> },
    /// Stops all processes.
    ContainerPause { container: Option<String> },
    /// Runs busy threads in the container's cgroup.
    CpuPressure { container: Option<String>, workers: u32 },
    /// Holds memory in the container's cgroup.
    MemoryPressure { container: Option<String>, bytes: u64 },
    /// Limits the writes per second.
    VolumeSlow { volume: Option<String>, iops: u32 },
    /// Fails I/O with EIO. The containers restart when the fault ends.
    VolumeFail { volume: Option<String> },
    /// Takes all free space.
    VolumeFull { volume: Option<String> },
    /// Drops the unsynced writes of all volumes, and kills the containers.
    PowerCut,
}

/// The packets that a fault affects, as seen from the pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Direction {
    /// From the pod to its peers.
    To,
    /// From the peers to the pod.
    From,
    /// In both directions.
    Both,
}

/// The body of a successful response. Requests for faults leave it empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FaultResponse {
    /// Why the probe got no response.
    pub error: Option<String>,
    /// The HTTP status code.
    pub status: Option<u16>,
    /// How long the probe took on the node.
    pub latency_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<Connections>,
}

/// The peers of a pod's TCP connections, including those that it closed within the last minute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connections {
    /// The addresses that the pod called.
    pub to: BTreeSet<IpAddr>,
    /// The addresses that called the pod.
    pub from: BTreeSet<IpAddr>,
}
