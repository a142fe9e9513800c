use super::cgroup::Cgroup;
use super::exposition::{Exposition, Labels, Metric, Value};
use super::file_systems::{ClaimUsage, MAX_ENTRIES, claim_usage, measure_pod};
use super::interfaces::HostInterfaces;
use super::{OperationMetrics, PodInventory, PodMetrics, ProbeOutcome, cadvisor, kubelet, probes, resource, summary};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::RwLock;
use raftsman_node_host::{KubeletDir, MachineInfo};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::CsiDrivers;
use raftsman_node_volumes::testing::FakePods;
use raftsman_runtime::interface::{ContainerSpec, CounterScope, Limits, PodSpec, Pods as _};
use raftsman_util::metrics::{Registry, process_metrics};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

struct Fixture {
    runtime: FakePods,
    inventory: PodInventory,
    volume: tempfile::TempDir,
}

fn pod(extra: Json) -> Pod {
    let container = json!({"name": "c", "image": "app:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    let mut spec = json!({"containers": [container], "volumes": [volume]});
    spec.as_object_mut().unwrap().extend(extra.as_object().cloned().unwrap_or_default());
    serde_json::from_value(json!({"metadata": {"namespace": "ns", "name": "web"}, "spec": spec})).unwrap()
}

impl Fixture {
    fn new() -> Self {
        Self { runtime: FakePods::new(), inventory: PodInventory::default(), volume: tempfile::tempdir().unwrap() }
    }

    async fn start(&self, uid: &str, pod: Pod, limits: Limits) -> Arc<PodMetrics> {
        self.runtime.create_pod(&PodSpec { uid: uid.to_owned(), ..PodSpec::default() }).await.unwrap();
        let spec = ContainerSpec { name: "c".to_owned(), image: "app:1".to_owned(), limits, ..Default::default() };
        self.runtime.start_container(uid, &spec).await.unwrap();
        let metrics = self.inventory.register();
        self.publish(&metrics, uid, pod).await;
        metrics
    }

    async fn publish(&self, metrics: &PodMetrics, uid: &str, pod: Pod) {
        let observed = self.runtime.pod(uid).await.unwrap();
        let paths = BTreeMap::from([("v".to_owned(), self.volume.path().to_owned())]);
        let cache = RwLock::new(ObjectCache::default());
        metrics.update(&self.runtime, &cache, (uid, &Arc::new(pod)), Some(&observed), &paths);
    }

    async fn claims(&self) -> ClaimUsage {
        let drivers = CsiDrivers::new(KubeletDir::new(Some(self.volume.path().to_owned())));
        claim_usage(&self.inventory.snapshots(), &Arc::new(drivers)).await
    }

    fn host(&self) -> Cgroup {
        Cgroup::new(self.runtime.counter_source(CounterScope::Host), UNIX_EPOCH)
    }

    fn cadvisor(&self) -> String {
        cadvisor::render(
            &MachineInfo::detect(self.volume.path()),
            &self.host(),
            &self.inventory.snapshots(),
            Vec::new(),
        )
    }

    fn resource(&self) -> String {
        resource::render(&self.host(), &self.inventory.snapshots(), UNIX_EPOCH + Duration::from_secs(5))
    }
}

#[track_caller]
fn assert_has_lines(text: &str, expected: &[&str]) {
    for line in expected {
        assert!(text.lines().any(|actual| actual == *line), "missing {line} in:\n{text}");
    }
}

fn count_lines(text: &str, prefix: &str) -> usize {
    text.lines().filter(|line| line.starts_with(prefix)).count()
}

#[tokio::test]
async fn cadvisor_series_have_the_labels_that_stock_queries_select() {
    let fixture = Fixture::new();
    let _pod = fixture.start("u", pod(json!({})), Limits { cpu_quota: Some(50_000), ..Limits::default() }).await;

    let container = r#"container="c",id="/podu/u-c-0",image="app:1",name="u-c-0",namespace="ns",pod="web""#;
    let sandbox = r#"container="",id="/podu",image="sandbox",name="u",namespace="ns",pod="web""#;
    assert_has_lines(
        &fixture.cadvisor(),
        &[
            "# TYPE container_cpu_usage_seconds_total counter",
            "# TYPE container_memory_rss gauge",
            &format!(r#"container_cpu_usage_seconds_total{{{container},cpu="total"}} 1.015000000"#),
            &format!("container_cpu_cfs_throttled_periods_total{{{container}}} 4"),
            &format!("container_memory_working_set_bytes{{{container}}} 4096"),
            &format!("container_spec_memory_limit_bytes{{{container}}} 0"),
            &format!(r#"container_fs_writes_bytes_total{{{container},device="0:0"}} 1024"#),
            &format!(r#"container_network_transmit_bytes_total{{{sandbox},interface="eth0"}} 200"#),
            r#"container_memory_rss{container="",id="/",image="",name="",namespace="",pod=""} 2048"#,
        ],
    );
}

#[tokio::test]
async fn omits_throttling_without_a_limit_and_traffic_with_host_network() {
    let fixture = Fixture::new();
    let _pod = fixture.start("u", pod(json!({"hostNetwork": true})), Limits::default()).await;
    let text = fixture.cadvisor();
    assert_eq!(count_lines(&text, "container_memory_rss{"), 2);
    assert_eq!(count_lines(&text, "container_cpu_cfs_periods_total{"), 0);
    assert_eq!(count_lines(&text, "container_network_receive_bytes_total{"), 1, "only the host");
}

#[tokio::test]
async fn series_end_with_their_container_or_worker() {
    let fixture = Fixture::new();
    let exited = fixture.start("a", pod(json!({})), Limits::default()).await;
    let removed = fixture.start("b", pod(json!({})), Limits::default()).await;
    assert_eq!(count_lines(&fixture.cadvisor(), r#"container_memory_rss{container="c""#), 2);
    fixture.runtime.exit("a", "c", 0);
    fixture.publish(&exited, "a", pod(json!({}))).await;
    drop(removed);
    assert!(!fixture.cadvisor().contains(r#"pod="web""#));
    assert_eq!(fixture.claims().await.len(), 1, "the volume of a crashed container is still mounted");
    drop(exited);
    assert!(fixture.claims().await.is_empty());
}

#[tokio::test]
async fn resource_samples_have_timestamps_and_no_duplicates() {
    let fixture = Fixture::new();
    let _terminating = fixture.start("old", pod(json!({})), Limits::default()).await;
    let _successor = fixture.start("new", pod(json!({})), Limits::default()).await;

    let text = fixture.resource();
    assert_has_lines(
        &text,
        &[
            "node_cpu_usage_seconds_total 1.015000000 5000",
            r#"pod_memory_working_set_bytes{namespace="ns",pod="web"} 4096 5000"#,
            r#"container_cpu_usage_seconds_total{container="c",namespace="ns",pod="web"} 1.015000000 5000"#,
            "resource_scrape_error 0 5000",
        ],
    );
    assert_eq!(count_lines(&text, "container_start_time_seconds{"), 1);
}

#[tokio::test]
async fn counts_pods_and_volumes_and_reports_a_shared_claim_once() {
    let fixture = Fixture::new();
    let _first = fixture.start("a", pod(json!({})), Limits::default()).await;
    let _second = fixture.start("b", pod(json!({})), Limits::default()).await;

    let pods = fixture.inventory.snapshots();
    let mut registry = Registry::default();
    kubelet::add_pods(&mut registry, &pods);
    kubelet::add_claims(&mut registry, &fixture.claims().await);
    let text = registry.encode();

    assert_has_lines(
        &text,
        &[
            "kubelet_running_pods 2",
            r#"kubelet_running_containers{container_state="running"} 2"#,
            r#"volume_manager_total_volumes{plugin_name="N/A",state="actual_state_of_world"} 2"#,
        ],
    );
    let capacity = r#"kubelet_volume_stats_capacity_bytes{namespace="ns",persistentvolumeclaim="data"}"#;
    assert_eq!(count_lines(&text, capacity), 1);
}

#[tokio::test]
async fn counts_probes_by_result() {
    let fixture = Fixture::new();
    let metrics = fixture.start("u", pod(json!({})), Limits::default()).await;
    for outcome in [ProbeOutcome::Successful, ProbeOutcome::Successful, ProbeOutcome::Failed] {
        metrics.record_probe("c", "Readiness", outcome, Duration::from_millis(20));
    }

    let labels = r#"container="c",namespace="ns",pod="web""#;
    assert_has_lines(
        &probes::render(&fixture.inventory.snapshots()),
        &[
            &format!(r#"prober_probe_total{{{labels},pod_uid="u",probe_type="Readiness",result="successful"}} 2"#),
            &format!(r#"prober_probe_total{{{labels},pod_uid="u",probe_type="Readiness",result="failed"}} 1"#),
            &format!(r#"prober_probe_duration_seconds_bucket{{{labels},probe_type="Readiness",le="0.025"}} 3"#),
        ],
    );
}

#[tokio::test]
async fn summary_of_a_pod_has_the_kubelets_fields() {
    let fixture = Fixture::new();
    let _pod = fixture.start("u", pod(json!({})), Limits { memory: Some(5000), ..Limits::default() }).await;
    let pods = fixture.inventory.snapshots();
    let claims = fixture.claims().await;

    let full = json!(summary::pod_stats(&pods[0], Some((&claims, None, &HostInterfaces::default()))));
    assert_eq!(full["podRef"], json!({"name": "web", "namespace": "ns", "uid": "u"}));
    assert_eq!(full["cpu"]["usageCoreNanoSeconds"], 1_015_000_000);
    assert_eq!(full["containers"][0]["memory"]["availableBytes"], 904);
    assert_eq!(full["network"]["rxBytes"], 100);
    assert_eq!(full["process_stats"]["process_count"], 3);
    assert_eq!(full["volume"][0]["pvcRef"], json!({"name": "data", "namespace": "ns"}));
    assert!(full["volume"][0]["capacityBytes"].as_u64().unwrap() > 0 && full["memory"]["time"].is_string());

    let brief = json!(summary::pod_stats(&pods[0], None));
    assert_eq!(brief["memory"]["workingSetBytes"], 4096);
    assert!(brief.get("network").is_none() && brief.get("volume").is_none(), "{brief}");
}

#[test]
fn disk_usage_includes_the_termination_message() {
    let root = tempfile::tempdir().unwrap();
    let message = root.path().join("termination-message");
    std::fs::write(&message, vec![1; 64 << 10]).unwrap();

    let written = BTreeMap::from([("c".to_owned(), vec![message])]);
    let usage = measure_pod(written, Vec::new(), &root.path().join("log"));

    assert!(usage.containers["c"].rootfs.unwrap().used_bytes >= 64 << 10);
}

#[test]
fn disk_usage_separates_logs_and_omits_large_directories() {
    let root = tempfile::tempdir().unwrap();
    let directory = |name: &str, files: usize| {
        let path = root.path().join(name);
        std::fs::create_dir_all(&path).unwrap();
        (0..files).for_each(|number| std::fs::write(path.join(number.to_string()), "x").unwrap());
        path
    };
    let written = BTreeMap::from([("c".to_owned(), vec![directory("upper", 1), directory("log/c", 2)])]);
    let usage = measure_pod(written, vec![("v".to_owned(), directory("v", 3))], &root.path().join("log"));
    let container = usage.containers["c"];
    let parts = [container.rootfs, container.logs, usage.empty_dirs.get("v").copied(), usage.total];
    assert_eq!(parts.map(|part| part.unwrap().inodes_used), [2, 3, 4, 9]);

    let empty_dirs =
        vec![("v".to_owned(), directory("v", 3)), ("large".to_owned(), directory("large", MAX_ENTRIES + 1))];
    let usage = measure_pod(BTreeMap::new(), empty_dirs, &root.path().join("log"));
    assert_eq!(usage.empty_dirs.keys().collect::<Vec<_>>(), ["v"]);
    assert_eq!(usage.total, None, "a partial sum would understate the usage");
}

#[test]
fn cpu_rate_covers_the_time_since_the_previous_request() {
    let host = Fixture::new().host();
    let at = |millis| UNIX_EPOCH + Duration::from_millis(millis);
    assert_eq!(host.cpu_rate(1000, at(10_000)), 100, "since the start");
    assert_eq!(host.cpu_rate(1900, at(10_100)), 100, "too soon for a new rate");
    assert_eq!(host.cpu_rate(2000, at(12_000)), 500);
    assert_eq!(host.cpu_rate(2100, at(3000)), 500, "the clock was set back");
}

#[test]
fn counts_each_termination_once() {
    let exit = |id: &str| json!({"terminated": {"containerID": id, "exitCode": 139, "reason": "Error"}});
    let status = |state: Json, last_state: Json| -> PodStatus {
        let container = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": state, "lastState": last_state});
        serde_json::from_value(json!({"phase": "Running", "containerStatuses": [container]})).unwrap()
    };
    let running = || json!({"running": {}});
    // The second instance is never reported as terminated.
    let history =
        [status(exit("first"), json!({})), status(running(), exit("first")), status(running(), exit("second"))];

    let metrics = OperationMetrics::default();
    let mut pod = pod(json!({}));
    let mut previous = None;
    for status in &history {
        metrics.record_status(&pod, previous.replace(status), status, Timestamp::now());
    }

    // After an agent restart, only the stored status is known.
    pod.status = previous.cloned();
    metrics.record_status(&pod, None, &history[2], Timestamp::now());

    assert_has_lines(
        &metrics.encode(),
        &[
            r#"kubelet_terminated_containers_total{container_type="container",exit_code="139",reason="Error"} 2"#,
            "kubelet_pod_start_duration_seconds_count 1",
        ],
    );
}

#[tokio::test]
async fn counts_starts_and_failed_runtime_calls() {
    let metrics = OperationMetrics::default();
    for pod in [pod(json!({})), pod(json!({"hostUsers": false}))] {
        metrics.record_sandbox_start(&pod, true);
        metrics.record_container_start(&pod, "c", 0, false);
    }
    for result in [Ok(()), Err("refused")] {
        assert_eq!(metrics.runtime_call("run_podsandbox", async { result }).await, result);
    }

    assert_has_lines(
        &metrics.encode(),
        &[
            "kubelet_started_pods_total 2",
            "kubelet_started_user_namespaced_pods_total 1",
            "kubelet_started_user_namespaced_pods_errors_total 1",
            r#"kubelet_runtime_operations_errors_total{operation_type="run_podsandbox"} 1"#,
            r#"kubelet_cgroup_manager_duration_seconds_count{operation_type="create"} 2"#,
        ],
    );
}

#[tokio::test]
async fn resources_are_those_of_running_pods_by_uid() {
    let fixture = Fixture::new();
    let _running = fixture.start("a", pod(json!({})), Limits::default()).await;
    let _same_name = fixture.start("b", pod(json!({})), Limits::default()).await;
    drop(fixture.start("removed", pod(json!({})), Limits::default()).await);
    let pending = fixture.inventory.register();
    let cache = RwLock::new(ObjectCache::default());
    pending.update(&fixture.runtime, &cache, ("pending", &Arc::new(pod(json!({})))), None, &BTreeMap::new());

    let resources = fixture.inventory.resources();
    let working_sets: Vec<_> = resources.iter().map(|(uid, used)| (uid.as_str(), used.memory.working_set)).collect();
    assert_eq!(working_sets, [("b", 4096), ("a", 4096)]);
}

#[test]
fn escapes_label_values() {
    const METRICS: &[Metric<u64>] = &[Metric { name: "a", help: "Help.", value: |row| Some(Value::Integer(*row)) }];
    let mut exposition = Exposition::new(b"previous body".to_vec(), 0, None);
    exposition.write(METRICS, &[(Labels::new(&[("image", "\"} 9\nb\\")]), 1)]);
    let text = exposition.finish();
    assert!(text.starts_with("# HELP a "), "{text}");
    assert_eq!(text.lines().last(), Some(r#"a{image="\"} 9\nb\\"} 1"#));
}

/// The generated reference does not find these metrics.
#[test]
fn manual_lists_the_cadvisor_resource_and_process_metrics() {
    let fixture = Fixture::new();
    let manual = include_str!("../../../../docs/reference/node-metrics.md");
    let text = [fixture.cadvisor(), fixture.resource(), process_metrics()].concat();
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert!(manual.contains(&format!("`{name}`")), "add {name} to docs/reference/node-metrics.md");
    }
}
