//! Pods with the largest and smallest numbers that the API takes, in every state: nothing panics, plans stay short,
//! and expansions are bounded.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::fixture::{at, exited, prepared, root, running};
use super::{Claim, Containers, Fence, ImageState, Input, Memory, Retry, Stop, VolumeState, admit, plan, status};
use crate::probe::{Outcome, Parameters, Tally, target};
use crate::reconcile::host_ports;
use crate::spec::{Facts, Resolver, container_spec, environment, pod_spec, resource_field, resources};
use crate::volumes;
use crate::world::World;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::ResolvedImage;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

const PODS: u64 = 300;
const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

struct Extremes(StdRng);

impl Extremes {
    fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of.choose(&mut self.0).unwrap().clone()
    }

    /// An int32 of the API.
    fn small(&mut self) -> i32 {
        self.one(&[0, 1, 2, 65_535, 65_536, i32::MAX - 1, i32::MAX, -1, i32::MIN])
    }

    /// An int64 of the API.
    fn large(&mut self) -> i64 {
        self.one(&[0, 1, 30, 2_147_483_647, 4_294_967_295, 4_294_967_296, i64::MAX - 1, i64::MAX, -1, i64::MIN])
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
        self.one(&all)
    }

    fn resources(&mut self) -> Value {
        let mut list =
            || json!({"cpu": self.quantity(), "memory": self.quantity(), "ephemeral-storage": self.quantity()});
        json!({"requests": list(), "limits": list()})
    }

    fn probe(&mut self) -> Value {
        json!({
            "initialDelaySeconds": self.small(), "periodSeconds": self.small(), "timeoutSeconds": self.small(),
            "successThreshold": self.small(), "failureThreshold": self.small(),
            "terminationGracePeriodSeconds": self.large(), "tcpSocket": {"port": self.small()},
        })
    }

    fn container(&mut self, name: &str) -> Value {
        let divisor = self.quantity();
        let amount = json!({"resourceFieldRef": {"resource": "limits.memory", "divisor": divisor}});
        json!({
            "name": name, "image": "a", "resources": self.resources(),
            "livenessProbe": self.probe(), "readinessProbe": self.probe(), "startupProbe": self.probe(),
            "ports": [{"containerPort": self.small(), "hostPort": self.small()}],
            "securityContext": {"runAsUser": self.large(), "runAsGroup": self.large()},
            "lifecycle": {"preStop": {"sleep": {"seconds": self.large()}}},
            // Each stands for the one before twice.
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
        let medium = self.one(&["", "Memory"]);
        let mut json = json!({
            "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
            "spec": {
                "restartPolicy": self.one(&["Always", "OnFailure", "Never"]), "resources": self.resources(),
                "activeDeadlineSeconds": self.large(), "terminationGracePeriodSeconds": self.large(),
                "securityContext": {"fsGroup": self.large(), "supplementalGroups": [self.large()]},
                "overhead": {"cpu": self.quantity()}, "priority": self.small(),
                "initContainers": [init], "containers": [self.container("c"), self.container("d")],
                "volumes": [{"name": "v", "emptyDir": {"medium": medium, "sizeLimit": self.quantity()}}],
            },
        });
        if self.0.random() {
            json["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            json["metadata"]["deletionGracePeriodSeconds"] = json!(self.large());
        }
        if self.0.random() {
            let restarts = self.small();
            json["status"] = json!({"phase": "Running", "startTime": self.one(&["0001-01-01T00:00:00Z", "9999-12-30T00:00:00Z"]),
                "containerStatuses": [{"name": "c", "image": "a", "imageID": "", "ready": true, "restartCount": restarts,
                    "containerID": "raftsman://x"}]});
        }
        serde_json::from_value(json).unwrap()
    }

    fn memory(&mut self) -> Memory {
        let (now, grace) = (at(0), self.large());
        let mut memory = prepared(&["i", "c", "d"]);
        let failed = Retry { failures: u32::MAX, ..Retry::next(None, now, "x", String::new()) };
        for name in ["i", "c", "d"] {
            let of = memory.container_mut(name);
            of.streak = self.one(&[None, Some(0), Some(u32::MAX)]);
            of.condemned = self.one(&[None, Some((0, String::new(), Some(crate::time::given(grace))))]);
            of.stop = self.one(&[None, Some(Stop { attempt: 0, kill_at: jiff::Timestamp::MAX })]);
            of.hook = self.one(&[None, Some(0)]);
            if self.0.random() {
                memory.images.insert(name.to_owned(), ImageState::Failed(failed.clone()));
            }
        }
        memory.volumes = self.one(&[
            VolumeState::Absent,
            VolumeState::Ready,
            VolumeState::Failed(failed.clone()),
            VolumeState::Working { since: jiff::Timestamp::MAX, last: Some(failed.clone()) },
        ]);
        (memory.root, memory.removal) = (self.one(&[None, Some(failed.clone())]), self.one(&[None, Some(failed)]));
        memory.ending_since = self.one(&[None, Some(jiff::Timestamp::MIN), Some(jiff::Timestamp::MAX)]);
        memory
    }
}

fn feed(extremes: &mut Extremes) {
    let (pod, memory) = (extremes.pod(), extremes.memory());
    let attempt = extremes.one(&[0, 1, u32::MAX - 1, u32::MAX]);
    let end = extremes.one(&[1, 1000, 1 << 40]);
    let runs = match extremes.0.random_range(0..4) {
        0 => None,
        1 => Some(vec![]),
        2 => Some(vec![exited("i", 0, 0, end, 0), running("c", attempt, end), exited("d", attempt, 0, end, 1)]),
        _ => Some(vec![running("i", attempt, 0)]),
    };
    let observed = runs.map(root);
    let orphan = extremes.0.random();
    let now = extremes.one(&[at(0), at(1 << 30), jiff::Timestamp::MIN, jiff::Timestamp::MAX]);
    let (observed, memory) = (observed.as_ref(), &memory);
    let input = Input {
        pod: &pod,
        orphan,
        observed,
        memory,
        network_ready: true,
        fence: Fence::default(),
        host_ips: IP.into(),
        now,
    };
    assert!(plan(&input).actions.len() < 100);
    status(&input);
    let facts = Facts { host_ips: IP.into(), pod_ips: Vec::new(), memory: 1 << 30, allocatable: Default::default() };
    let resolver = Resolver { cluster: IP, domain: "cluster.local".to_owned(), host: String::new() };
    let _ = pod_spec(&pod, "n1", None, &resolver, false);
    resources::pod_limits(&pod);
    host_ports(&pod, &[IP]);
    volumes::limits(&pod);
    let node =
        json!({"status": {"allocatable": {"cpu": extremes.quantity(), "memory": extremes.quantity(), "pods": "3"}}});
    let claim = Claim::of(&pod);
    let _ = admit(&pod, &claim, &[&claim, &claim], &serde_json::from_value(node).unwrap());
    for (_, container) in Containers::of(&pod) {
        resources::limits(&pod, container, 1 << 30);
        let image = ResolvedImage { id: String::new(), digest: String::new(), config: Default::default() };
        // Too long for any process, and found out before it is made.
        assert!(environment(&pod, container, &World::default(), &Default::default(), &facts).is_err());
        let _ = container_spec(&pod, container, attempt, &image, &Default::default(), Default::default(), &facts);
        let field = container.env.as_ref().unwrap().last().unwrap().value_from.as_ref().unwrap();
        let _ = resource_field(&pod, Some(container), field.resource_field_ref.as_ref().unwrap(), &facts);
        for probe in [&container.liveness_probe, &container.readiness_probe, &container.startup_probe] {
            let probe = probe.as_ref().unwrap();
            let (parameters, _) = (Parameters::of(probe), target(container, probe));
            let _ = tokio::time::Instant::now() + parameters.delay + parameters.period + parameters.timeout;
            Tally::default().add(&Outcome::Success, &parameters);
        }
    }
}

#[test]
fn no_number_is_too_large_or_too_small() {
    for seed in 0..PODS {
        let fed = std::panic::catch_unwind(|| feed(&mut Extremes(StdRng::seed_from_u64(seed))));
        assert!(fed.is_ok(), "the pod of seed {seed}");
    }
}
