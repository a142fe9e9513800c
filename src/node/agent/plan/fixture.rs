//! Test fixtures: pods and their observed runtime state.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::{FenceState, ImageState, PlanInput, PodWorkerState, VolumeState};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, Exit, PodSpec, PodStatus, ResolvedImage};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// The timestamp `seconds` after the test epoch.
pub fn at(seconds: u64) -> Timestamp {
    Timestamp::from_second(1_000_000 + i64::try_from(seconds).unwrap()).unwrap()
}

/// Like [`at`], as a `SystemTime`.
pub fn system_time(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000 + seconds)
}

pub fn pod(spec: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec})).unwrap()
}

/// A pod with one container.
pub fn simple_pod(policy: &str) -> Pod {
    pod(json!({"restartPolicy": policy, "containers": [{"name": "c", "image": "app:1"}]}))
}

pub fn running(name: &str, attempt: u32, since: u64) -> ContainerStatus {
    status(name, attempt, ContainerPhase::Running { started_at: system_time(since) })
}

pub fn exited(name: &str, attempt: u32, from: u64, to: u64, code: i32) -> ContainerStatus {
    let exit =
        Exit { code, signal: None, oom_killed: code == 137, finished_at: system_time(to), message: String::new() };
    status(name, attempt, ContainerPhase::Exited { started_at: Some(system_time(from)), exit })
}

fn status(name: &str, attempt: u32, phase: ContainerPhase) -> ContainerStatus {
    let id = format!("{name}{attempt}");
    let name = name.to_owned();
    let image_id = "sha256:i".to_owned();
    let image = String::new();
    ContainerStatus { id, name, attempt, image_id, image, limits: Default::default(), user: None, phase, pid: Some(1) }
}

/// A ready sandbox with an IP address and these container instances.
pub fn sandbox(containers: Vec<ContainerStatus>) -> PodStatus {
    PodStatus {
        spec: PodSpec { uid: "u".to_owned(), ..PodSpec::default() },
        netns: Some(PathBuf::from("/ns")),
        addresses: vec![IpAddr::V4(Ipv4Addr::new(10, 244, 1, 2))],
        fence: None,
        ready: true,
        sandbox_created_at: None,
        released: false,
        containers,
    }
}

/// Worker state with volumes and network set up and the images of these containers present.
pub fn prepared(images: &[&str]) -> PodWorkerState {
    let mut state = PodWorkerState { volumes: VolumeState::Ready, attached: true, ..PodWorkerState::new(at(0)) };
    for name in images {
        let image = ResolvedImage { id: "sha256:i".to_owned(), digest: String::new(), config: Default::default() };
        state.images.insert((*name).to_owned(), ImageState::Present(image));
    }
    state
}

/// Planner input at `now` seconds after the test epoch.
pub fn input<'a>(pod: &'a Pod, observed: Option<&'a PodStatus>, state: &'a PodWorkerState, now: u64) -> PlanInput<'a> {
    let host_ips = IpAddr::V4(Ipv4Addr::new(10, 89, 0, 11)).into();
    PlanInput {
        pod,
        orphan: false,
        unsynced: false,
        pinned_before_sync: false,
        observed,
        state,
        network_ready: true,
        fence: FenceState::default(),
        host_ips,
        now: at(now),
    }
}
