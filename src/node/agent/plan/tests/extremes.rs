//! Randomized test with the most extreme numbers that the API accepts, in every pod state: nothing panics, plans stay
//! short, and variable expansion is bounded.

use crate::network::host_ports;
use crate::plan::fixture::{at, exited, prepared, running, sandbox};
use crate::plan::{
    FenceState, ImageState, PendingStop, PlanInput, PodFootprint, PodWorkerState, Retry, VolumeState, admit, plan,
    status,
};
use crate::probe::{ProbeResult, ProbeSettings, ResultCounter, resolve_target};
use crate::spec::{DnsSettings, container_spec, environment, pod_spec};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::{Containers, DownwardInfo, resource_field, resources};
use raftsman_node_objects::time::duration_from_secs;
use raftsman_node_volumes as volumes;
use raftsman_runtime::interface::ResolvedImage;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

const SEEDS: u64 = 300;
const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct Generator(StdRng);

impl Generator {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.0).unwrap().clone()
    }

    fn int32(&mut self) -> i32 {
        self.pick(&[0, 1, 2, 65_535, 65_536, i32::MAX - 1, i32::MAX, -1, i32::MIN])
    }

    fn int64(&mut self) -> i64 {
        self.pick(&[0, 1, 30, 2_147_483_647, 4_294_967_295, 4_294_967_296, i64::MAX - 1, i64::MAX, -1, i64::MIN])
    }

    fn quantity(&mut self) -> &'static str {
        let all = [
            "0",
            "1n",
            "1m",
            "0.5",
            "1",
            "9223372036854775807",
            "9223372036854775807k",
            "1e30",
            "1E",
            "999999Ei",
            "-1",
        ];
        self.pick(&all)
    }

    fn resources(&mut self) -> Value {
        let mut list =
            || json!({"cpu": self.quantity(), "memory": self.quantity(), "ephemeral-storage": self.quantity()});
        json!({"requests": list(), "limits": list()})
    }

    fn probe(&mut self) -> Value {
        json!({
            "initialDelaySeconds": self.int32(), "periodSeconds": self.int32(), "timeoutSeconds": self.int32(),
            "successThreshold": self.int32(), "failureThreshold": self.int32(),
            "terminationGracePeriodSeconds": self.int64(), "tcpSocket": {"port": self.int32()},
        })
    }

    fn container(&mut self, name: &str) -> Value {
        let divisor = self.quantity();
        let amount = json!({"resourceFieldRef": {"resource": "limits.memory", "divisor": divisor}});

        json!({
            "name": name, "image": "a", "resources": self.resources(),
            "livenessProbe": self.probe(), "readinessProbe": self.probe(), "startupProbe": self.probe(),
            "ports": [{"containerPort": self.int32(), "hostPort": self.int32()}],
            "securityContext": {"runAsUser": self.int64(), "runAsGroup": self.int64()},
            "lifecycle": {"preStop": {"sleep": {"seconds": self.int64()}}},
            // Each variable expands to twice the previous one.
            "env": (0..40).map(|at| json!({"name": format!("V{at}"), "value": match at {
                0 => "xxxxxxxxxxxxxxxx".to_owned(),
                at => format!("$(V{})$(V{})", at - 1, at - 1),
            }})).chain([json!({"name": "MEMORY", "valueFrom": amount})]).collect::<Vec<_>>(),
        })
    }

    fn pod(&mut self) -> Pod {
        let mut init = self.container("i");
        if self.0.random() {
            init["restartPolicy"] = json!("Always");
        }

        let medium = self.pick(&["", "Memory"]);
        let mut json = json!({
            "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
            "spec": {
                "restartPolicy": self.pick(&["Always", "OnFailure", "Never"]), "resources": self.resources(),
                "activeDeadlineSeconds": self.int64(), "terminationGracePeriodSeconds": self.int64(),
                "securityContext": {"fsGroup": self.int64(), "supplementalGroups": [self.int64()]},
                "overhead": {"cpu": self.quantity()}, "priority": self.int32(),
                "initContainers": [init], "containers": [self.container("c"), self.container("d")],
                "volumes": [{"name": "v", "emptyDir": {"medium": medium, "sizeLimit": self.quantity()}}],
            },
        });

        if self.0.random() {
            json["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            json["metadata"]["deletionGracePeriodSeconds"] = json!(self.int64());
        }
        if self.0.random() {
            let restarts = self.int32();
            json["status"] = json!({"phase": "Running", "startTime": self.pick(&["0001-01-01T00:00:00Z", "9999-12-30T00:00:00Z"]),
                "containerStatuses": [{"name": "c", "image": "a", "imageID": "", "ready": true, "restartCount": restarts,
                    "containerID": "raftsman://x"}]});
        }

        serde_json::from_value(json).unwrap()
    }

    fn worker_state(&mut self) -> PodWorkerState {
        let now = at(0);
        let grace = self.int64();
        let mut state = prepared(&["i", "c", "d"]);
        let failed = Retry { failures: u32::MAX, ..Retry::next(None, now, "x", String::new()) };

        for name in ["i", "c", "d"] {
            let container_state = state.container_mut(name);
            container_state.crash_streak = self.pick(&[0, 1, u32::MAX]);
            container_state.unhealthy = self.pick(&[None, Some((0, String::new(), Some(duration_from_secs(grace))))]);
            container_state.stop = self.pick(&[None, Some(PendingStop { attempt: 0, kill_at: jiff::Timestamp::MAX })]);
            container_state.pending_post_start = self.pick(&[None, Some(0)]);
            if self.0.random() {
                state.images.insert(name.to_owned(), ImageState::Failed(failed.clone()));
            }
        }

        state.volumes = self.pick(&[
            VolumeState::Absent,
            VolumeState::Ready,
            VolumeState::Failed(failed.clone()),
            VolumeState::InProgress { since: jiff::Timestamp::MAX, last: Some(failed.clone()) },
        ]);
        state.sandbox_error = self.pick(&[None, Some(failed.clone())]);
        state.removal_error = self.pick(&[None, Some(failed)]);
        state.terminating_since = self.pick(&[None, Some(jiff::Timestamp::MIN), Some(jiff::Timestamp::MAX)]);

        state
    }
}

fn exercise(generator: &mut Generator) {
    let pod = generator.pod();
    let state = generator.worker_state();
    let attempt = generator.pick(&[0, 1, u32::MAX - 1, u32::MAX]);
    let end = generator.pick(&[1, 1000, 1 << 40]);

    let runs = match generator.0.random_range(0..4) {
        0 => None,
        1 => Some(vec![]),
        2 => Some(vec![exited("i", 0, 0, end, 0), running("c", attempt, end), exited("d", attempt, 0, end, 1)]),
        _ => Some(vec![running("i", attempt, 0)]),
    };
    let observed = runs.map(sandbox);

    let orphan = generator.0.random();
    let now = generator.pick(&[at(0), at(1 << 30), jiff::Timestamp::MIN, jiff::Timestamp::MAX]);
    let observed = observed.as_ref();
    let state = &state;

    let input = PlanInput {
        pod: &pod,
        orphan,
        unsynced: false,
        pinned_before_sync: false,
        observed,
        state,
        network_ready: true,
        fence: FenceState::default(),
        host_ips: IP.into(),
        now,
    };

    assert!(plan(&input).actions.len() < 100);
    status(&input);

    let facts =
        DownwardInfo { host_ips: IP.into(), pod_ips: Vec::new(), memory: 1 << 30, allocatable: Default::default() };
    let resolver = DnsSettings { cluster: IP, domain: "cluster.local".to_owned(), host: String::new() };
    let _ = pod_spec(&pod, "n1", None, &resolver, false);
    resources::pod_limits(&pod);
    host_ports(&pod, &[IP]);
    volumes::empty_dir_limits(&pod);

    let node =
        json!({"status": {"allocatable": {"cpu": generator.quantity(), "memory": generator.quantity(), "pods": "3"}}});
    let claim = PodFootprint::from_pod(&pod);
    let _ = admit(&pod, &claim, &[&claim, &claim], &serde_json::from_value(node).unwrap());

    for (_, container) in Containers::iter(&pod) {
        resources::limits(&pod, container, 1 << 30);
        let image = ResolvedImage { id: String::new(), digest: String::new(), config: Default::default() };
        // The environment is too large for any process, and is rejected before it is built.
        assert!(environment(&pod, container, &ObjectCache::default(), &Default::default(), &facts).is_err());
        let _ = container_spec(&pod, container, attempt, &image, &Default::default(), Default::default(), &facts);

        let field = container.env.as_ref().unwrap().last().unwrap().value_from.as_ref().unwrap();
        let _ = resource_field(&pod, Some(container), field.resource_field_ref.as_ref().unwrap(), &facts);
        for probe in [&container.liveness_probe, &container.readiness_probe, &container.startup_probe] {
            let probe = probe.as_ref().unwrap();
            let parameters = ProbeSettings::from_probe(probe);
            let _ = resolve_target(container, probe);
            let _ = tokio::time::Instant::now() + parameters.initial_delay + parameters.period + parameters.timeout;
            ResultCounter::default().record(&ProbeResult::Success, &parameters);
        }
    }
}

#[test]
fn extreme_values_do_not_panic() {
    for seed in 0..SEEDS {
        let result = std::panic::catch_unwind(|| exercise(&mut Generator(StdRng::seed_from_u64(seed))));
        assert!(result.is_ok(), "panicked with seed {seed}");
    }
}
