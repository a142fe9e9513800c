//! Converts resource usage to gRPC messages.

use raftsman_proto::v1::{ContainerUsage, PastUsage, PodRef, PodUsage, StatsResponse, Usage};
use raftsman_runtime::interface::{self, MachineUsage};
use std::time::{Duration, UNIX_EPOCH};

pub(super) fn response(measured: MachineUsage, past: Vec<PastUsage>) -> StatsResponse {
    let since = measured.time.duration_since(UNIX_EPOCH).unwrap_or_default();
    StatsResponse {
        time_ms: millis(since),
        window_ms: millis(measured.window),
        node: usage(measured.machine),
        pods: measured.pods.into_iter().map(pod).collect(),
        past,
    }
}

fn pod(pod: interface::PodUsage) -> PodUsage {
    let containers = pod
        .containers
        .into_iter()
        .map(|container| ContainerUsage { name: container.name, usage: usage(container.usage) });
    PodUsage {
        pod: Some(PodRef { namespace: pod.namespace, name: pod.name, uid: pod.uid }),
        usage: usage(pod.usage),
        containers: containers.collect(),
    }
}

fn usage(usage: interface::Usage) -> Option<Usage> {
    Some(Usage { cpu_total: usage.cpu_total, cpu_rate: usage.cpu_rate, memory: usage.memory })
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_usage_unchanged() {
        let used = |memory: u64| interface::Usage { cpu_total: 5, cpu_rate: 3, memory };
        let container = interface::ContainerUsage { name: "c".to_owned(), usage: used(1) };
        let uid = "u".to_owned();
        let namespace = "n".to_owned();
        let name = "p".to_owned();
        let pod =
            interface::PodUsage { uid, namespace, name, usage: used(2), processes: 1, containers: vec![container] };
        let time = UNIX_EPOCH + Duration::from_micros(1_500_400);
        let measured = MachineUsage { time, window: Duration::from_secs(15), machine: used(3), pods: vec![pod] };

        let proto_usage = |memory: u64| Some(Usage { cpu_total: 5, cpu_rate: 3, memory });
        let expected = PodUsage {
            pod: Some(PodRef { namespace: "n".to_owned(), name: "p".to_owned(), uid: "u".to_owned() }),
            usage: proto_usage(2),
            containers: vec![ContainerUsage { name: "c".to_owned(), usage: proto_usage(1) }],
        };

        let response = response(measured, Vec::new());
        assert_eq!((response.time_ms, response.window_ms), (1_500, 15_000));
        assert_eq!((response.node, response.pods), (proto_usage(3), vec![expected]));
    }
}
