//! The list of problems, from objects and surveys to what a user gets.

use crate::rules::masters::{self, Observer};
use crate::snapshot::{Right, Snapshot};
use crate::tracker::Tracker;
use crate::{ProblemMonitor, Survey, Surveyor};
use raftsman_api::problems::{FULL_DISK_ANNOTATION, NODE_UNCONFIRMED, ObjectRef, Problem, Scope, State};
use raftsman_api::replicated::{RECORD_ANNOTATION, STORAGE_ANNOTATION};
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::set;
use raftsman_apiserver::ApiConfig;
use raftsman_apiserver::auth::{MASTERS, UserInfo};
use raftsman_apiserver::write::Api;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::{Health, Store as _};
use raftsman_state::{Body, Key, Op, Resource, Txn};
use raftsman_util::splitmix::SplitMix64;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// A cluster with a tracker that has seen it empty.
struct World {
    cluster: Cluster,
    tracker: Tracker,
}

impl World {
    fn new() -> Self {
        let mut world = Self { cluster: Cluster::default(), tracker: Tracker::default() };
        world.sync();
        world
    }

    fn sync(&mut self) -> usize {
        self.tracker.sync(&self.cluster.view(), self.cluster.time)
    }

    fn put(&mut self, object: Value) -> Key {
        let key = self.cluster.put(object).key.clone();
        self.sync();
        key
    }

    fn ago(&self, seconds: u64) -> String {
        format_seconds(self.cluster.time - Duration::from_secs(seconds))
    }

    fn snapshot(&self) -> Snapshot {
        let time = self.cluster.time;
        Snapshot { time, unknown: None, entries: self.tracker.entries(&self.cluster.view(), time) }
    }

    /// What is listed after this many more seconds, in which nothing changes.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.cluster.advance(seconds);
        lines(&self.snapshot().all_problems())
    }
}

fn lines(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(|problem| format!("{} {}", problem.severity.as_str(), problem.description())).collect()
}

const NONE: [&str; 0] = [];

fn node(name: &str, ready: &str) -> Value {
    let condition = json!({ "type": "Ready", "status": ready, "message": "why" });
    json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name }, "status": { "conditions": [condition] } })
}

fn pod(name: &str, ready: bool, container: Value) -> Value {
    let condition = json!({ "type": "Ready", "status": if ready { "True" } else { "False" } });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "namespace": "shop", "name": name },
        "spec": { "nodeName": "n1", "restartPolicy": "Always" },
        "status": { "phase": "Running", "conditions": [condition], "containerStatuses": [container] },
    })
}

fn of_web(mut pod: Value) -> Value {
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-5d", "uid": "rs", "controller": true });
    set(&mut pod, "metadata.ownerReferences", json!([owner]));
    set(&mut pod, "metadata.labels", json!({ "pod-template-hash": "5d" }));
    pod
}

fn web(ready: u64) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "namespace": "shop", "name": "web" },
        "spec": { "replicas": 2 }, "status": { "replicas": 2, "readyReplicas": ready },
    })
}

fn waiting(reason: &str) -> Value {
    json!({ "name": "app", "state": { "waiting": { "reason": reason, "message": "why" } } })
}

/// A container that has just started again, after a run of this length.
fn restarted(world: &World, run_seconds: u64, restarts: u64) -> Value {
    let last_run = json!({ "exitCode": 3, "startedAt": world.ago(run_seconds), "finishedAt": world.ago(0) });
    json!({
        "name": "app", "ready": true, "restartCount": restarts,
        "state": { "running": { "startedAt": world.ago(0) } }, "lastState": { "terminated": last_run },
    })
}

#[test]
fn a_crash_loop_lasts_between_its_crashes() {
    let mut world = World::new();
    world.put(pod("db", true, restarted(&world, 8, 4)));

    let crashing = ["problem Pod shop/db: in a crash loop: container app exited with code 3"];
    assert_eq!(world.after(0), crashing);
    assert_eq!(world.snapshot().all_problems()[0].next, "raftsman logs -n shop db -c app --previous");
    assert_eq!(world.after(59), crashing);
    assert_eq!(world.after(1), NONE);

    world.put(pod("db", true, restarted(&world, 3600, 1)));
    assert_eq!(world.after(0), NONE, "one restart after a long run");

    world.put(pod("db", false, restarted(&world, 8, 4)));
    assert_eq!(world.after(3600), crashing, "it has not become ready");
}

#[test]
fn a_pod_has_time_to_start_unless_it_has_failed_to() {
    let mut world = World::new();
    world.put(of_web(pod("web-a", false, waiting("ContainerCreating"))));
    assert_eq!(world.after(59), NONE);
    assert_eq!(world.after(1), ["problem Deployment shop/web: pod web-a is not ready"]);

    world.put(of_web(pod("web-b", false, waiting("ErrImagePull"))));
    assert_eq!(
        world.after(0),
        ["problem Deployment shop/web: pod web-b is in ErrImagePull, and 1 more failing: container app: why"]
    );
}

#[test]
fn an_unschedulable_pod_and_one_on_a_lost_node_say_why() {
    let mut world = World::new();
    let mut pending = pod("big", false, json!({}));
    pending["spec"]["nodeName"] = "".into();
    pending["status"] =
        json!({ "conditions": [{ "type": "PodScheduled", "status": "False", "message": "0/3 nodes" }] });
    world.put(pending);
    world.put(pod("db", false, json!({ "name": "app", "ready": true, "state": { "running": {} } })));

    assert_eq!(
        world.after(10),
        ["problem Pod shop/big: Pending: 0/3 nodes", "problem Pod shop/db: not ready: its node n1 is not ready"]
    );
}

#[test]
fn a_workload_without_ready_pods_is_a_problem_within_15_seconds() {
    let mut world = World::new();
    world.put(web(0));
    assert_eq!(world.after(9), NONE);

    // Another write does not start the grace period again, and neither does a master's restart.
    world.put(web(0));
    let down = ["problem Deployment shop/web: no pod is ready"];
    assert_eq!(world.after(1), down);

    world.tracker = Tracker::default();
    world.sync();
    assert_eq!(world.after(0), down);

    world.put(web(1));
    assert_eq!(world.after(0), NONE);
}

#[test]
fn a_stuck_rollout_is_a_problem_although_all_pods_are_ready() {
    let mut world = World::new();
    let mut stuck = web(2);
    stuck["status"]["conditions"] = json!([{ "type": "Progressing", "status": "False", "message": "timed out" }]);
    world.put(stuck);

    assert_eq!(world.after(0), ["problem Deployment shop/web: the rollout is stuck: timed out"]);
}

#[test]
fn a_cron_job_fails_until_a_later_run_succeeds() {
    let mut world = World::new();
    let failed = json!({ "type": "Failed", "status": "True", "lastTransitionTime": world.ago(60) });
    let owner =
        json!({ "apiVersion": "batch/v1", "kind": "CronJob", "name": "report", "uid": "c", "controller": true });
    world.put(json!({
        "apiVersion": "batch/v1", "kind": "Job", "status": { "conditions": [failed] },
        "metadata": { "namespace": "shop", "name": "report-1", "ownerReferences": [owner] },
    }));

    for (success, expected) in [(120, 1), (30, 0)] {
        world.put(json!({
            "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "namespace": "shop", "name": "report" },
            "status": { "lastSuccessfulTime": world.ago(success) },
        }));
        assert_eq!(world.after(0).len(), expected);
    }
}

#[test]
fn a_user_gets_only_the_parts_of_a_problem_that_they_may_read() {
    let mut world = World::new();
    world.put(web(0));
    let key = world.put(of_web(pod("web-a", false, waiting("ContainerCreating"))));
    let uid = world.cluster.json(&key)["metadata"]["uid"].clone();
    for (namespace, message) in [("shop", "no such Secret"), ("other", "forged")] {
        world.put(json!({
            "apiVersion": "v1", "kind": "Event", "metadata": { "namespace": namespace, "name": "e" }, "type": "Warning",
            "involvedObject": { "kind": "Pod", "uid": uid }, "reason": "FailedMount", "message": message,
        }));
    }
    world.cluster.advance(60);

    let seen_with = |resources: &[&str]| {
        let rights: Vec<Right> = resources.iter().map(|name| Right::list(&Resource::from(*name), "shop")).collect();
        lines(&world.snapshot().problems(|right| rights.contains(right)))
    };
    assert_eq!(seen_with(&["events"]), NONE);
    assert_eq!(seen_with(&["apps/deployments", "events"]), ["problem Deployment shop/web: no pod is ready"]);
    assert_eq!(seen_with(&["pods"]), ["problem Deployment shop/web: pod web-a is not ready"]);
    assert_eq!(
        seen_with(&["apps/deployments", "pods", "events"]),
        ["problem Deployment shop/web: no pod is ready; pod web-a is not ready: no such Secret"]
    );
}

#[test]
fn nodes_have_problems_and_notices() {
    let mut world = World::new();
    world.put(node("n1", "Unknown"));

    let mut troubled = node("n2", "True");
    troubled["metadata"]["annotations"] = json!({
        FULL_DISK_ANNOTATION: "/data",
        raftsman_logs::ship::WARNINGS_ANNOTATION: "log sink a: \u{1b}[2J",
        raftsman_config::CERTIFICATE_EXPIRY_ANNOTATION: "2026-02-02T03:04:05Z",
    });
    world.put(troubled);

    assert_eq!(
        world.after(0),
        [
            "problem Node n2: its disk is full: /data has no space or no inodes left",
            "problem Node n1: unreachable: why",
            "notice Node n2: log sink a:  [2J",
        ]
    );
    assert!(world.after(86_400).contains(&"notice Node n2: certificate expires at 2026-02-02T03:04:05Z".to_owned()));
    assert!(world.after(30 * 86_400).contains(&"problem Node n2: certificate has expired".to_owned()));
}

#[test]
fn a_claim_may_wait_for_its_pod_but_not_for_its_provisioner() {
    let mut world = World::new();
    for (name, phase, annotations) in [
        ("lost", "Lost", json!({})),
        ("unused", "Pending", json!({})),
        ("wanted", "Pending", json!({ raftsman_api::volumes::PROVISIONER: "disk" })),
    ] {
        world.put(json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "status": { "phase": phase },
            "metadata": { "namespace": "shop", "name": name, "annotations": annotations },
        }));
    }
    world.cluster.advance(60);

    let names: Vec<String> = world.snapshot().all_problems().into_iter().map(|problem| problem.object.name).collect();
    assert_eq!(names, ["lost", "wanted"]);
}

#[test]
fn a_replicated_volume_is_a_problem_while_it_lacks_a_copy_or_its_quorum() {
    for (state, expected) in [
        ("Healthy", None),
        ("Degraded", Some("problem PersistentVolume pv: lacks a healthy copy: why")),
        ("Unavailable", Some("problem PersistentVolume pv: has no quorum: why")),
    ] {
        let mut world = World::new();
        let record = json!({ "health": { "state": state, "message": "why", "since": world.cluster.time.as_second() } });
        world.put(json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": { "name": "pv", "annotations": { RECORD_ANNOTATION: record.to_string() } },
        }));

        assert_eq!(world.after(9), NONE, "{state}");
        assert_eq!(world.after(1), Vec::from_iter(expected), "{state}");
    }
}

#[test]
fn a_degraded_volume_that_loses_its_quorum_stays_a_problem() {
    let mut world = World::new();
    let now = world.cluster.time.as_second();
    let health = json!({ "state": "Unavailable", "message": "why", "since": now, "failingSince": now - 60 });
    world.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": { "name": "pv", "annotations": { RECORD_ANNOTATION: json!({ "health": health }).to_string() } },
    }));

    assert_eq!(world.after(0), ["problem PersistentVolume pv: has no quorum: why"]);
}

#[test]
fn an_orphaned_copy_is_a_notice_of_its_node() {
    let mut world = World::new();
    for (name, orphans) in [("n1", json!({})), ("n2", json!({ "pvc-1": {} }))] {
        let mut holder = node(name, "True");
        holder["metadata"]["annotations"] = json!({ STORAGE_ANNOTATION: json!({ "orphans": orphans }).to_string() });
        world.put(holder);
    }

    let expected = "notice Node n2: keeps an orphaned copy of a replicated volume: \
                    no PersistentVolume places that data on this node";
    assert_eq!(world.after(0), [expected]);
}

#[test]
fn following_changes_finds_what_a_full_pass_does_and_judges_only_them() {
    for seed in 0..20 {
        let mut random = SplitMix64::new(seed);
        let mut world = World::new();

        for step in 0..60 {
            let name = format!("x{}", random.next_u64() % 4);
            let object = match random.next_u64() % 7 {
                0 => node(&name, "True"),
                1 => node(&name, "Unknown"),
                2 => pod(&name, true, json!({ "name": "app" })),
                3 => of_web(pod(&name, false, waiting("ErrImagePull"))),
                4 => pod(&name, true, restarted(&world, 8, 2)),
                _ => web(random.next_u64() % 2),
            };

            let key = world.cluster.put(object).key.clone();
            if random.next_u64().is_multiple_of(4) {
                world.cluster.remove(&key);
            }

            if step % 3 == 2 {
                world.cluster.compact(&key.resource);
                world.sync();
            } else {
                assert_eq!(world.sync(), 1, "seed {seed}");
            }
        }

        let followed = world.after(30);
        world.tracker = Tracker::default();
        world.sync();
        assert_eq!(followed, world.after(0), "seed {seed}");
    }
}

fn survey() -> Survey {
    let member = |id: u64| {
        json!({
            "id": id, "name": format!("m{id}"), "address": "192.0.2.1:6444", "voter": true, "ready": true, "level": 5,
            "certificateDays": 300, "authorityDays": 3000, "diskFree": 50_u64 << 30, "diskTotal": 100_u64 << 30,
        })
    };
    let store = json!({ "usedBytes": 10, "quotaBytes": 100, "lowDisks": [] });

    let members = json!({ "leader": 1, "members": [member(1), member(2), member(3)], "store": store });
    Survey { members, ..Survey::default() }
}

#[test]
fn each_report_of_the_masters_has_its_reason_and_severity() {
    let observer = Observer { name: "m3", no_quorum: None, cluster_level: 4, now: jiff::Timestamp::UNIX_EPOCH };
    assert_eq!(masters::judge(&survey(), &observer), []);

    for (parent, field, value, expected) in [
        ("/members/1", "error", json!("refused"), "problem MasterNotReady/Master//m2"),
        ("/members/1", "ready", json!(false), "problem MasterNotReady/Master//m2"),
        ("/members/0", "controllersDown", json!(true), "problem ControllersDown/Master//m1"),
        ("/members/1", "lag", json!(201), "notice MasterBehind/Master//m2"),
        ("/members/1", "diskFree", json!(0), "problem DiskFull/Master//m2"),
        ("/store", "fullDisks", json!(["m2"]), "problem DiskFull/Master//m2"),
        ("/members/1", "diskFree", json!(1 << 30), "notice DiskNearlyFull/Master//m2"),
        ("/members/1", "certificateDays", json!(29), "notice CertificateExpiring/Master//m2"),
        ("/members/1", "certificateDays", json!(-1), "problem CertificateExpired/Master//m2"),
        ("/members/1", "authorityDays", json!(364), "notice CAExpiring/Cluster//"),
        ("/members/1", "level", json!(4), "notice LevelHeld/Master//m2"),
        ("/members/1", "level", json!(null), "notice LevelHeld/Master//m2"),
        ("/members/1", "warnings", json!(["a failed: b"]), "notice TaskFailing/Master//m2/a failed/1"),
        ("/members/0", "backups", json!([{ "destination": "s3", "overdue": true }]), "problem BackupOverdue/Cluster//"),
        ("/store", "usedBytes", json!(80), "notice StoreNearQuota/Cluster//"),
        ("/store", "full", json!(true), "problem StoreFull/Cluster//"),
        ("", "leader", json!(null), "problem NoLeader/Cluster//"),
    ] {
        let mut survey = survey();
        survey.members.pointer_mut(parent).unwrap()[field] = value;

        let found = masters::judge(&survey, &observer);
        let ids: Vec<String> =
            found.iter().map(|problem| format!("{} {}", problem.severity.as_str(), problem.id)).collect();
        assert_eq!(ids, [expected]);
        assert!(!found[0].next.is_empty(), "{expected}");
    }
}

struct OneMasterDown;

#[async_trait::async_trait]
impl Surveyor for OneMasterDown {
    async fn survey(&self) -> Survey {
        let mut survey = survey();
        survey.members["members"][1]["error"] = "refused".into();
        survey
    }
}

async fn store_with(objects: &[(&str, Value)]) -> Arc<MemoryStore> {
    let store = Arc::new(MemoryStore::default());
    put_all(&store, objects).await;
    store
}

async fn put_all(store: &MemoryStore, objects: &[(&str, Value)]) {
    for (resource, object) in objects {
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        let key = Key::new(&Resource::from(*resource), text("namespace"), text("name"));

        let put = Op::Put { key, meta: Arc::default(), body: Body::plain(object.to_string()) };
        store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
    }
}

fn monitor(store: &Arc<MemoryStore>) -> ProblemMonitor {
    ProblemMonitor::new("m1", Api::new(store.clone(), ApiConfig::default()), Box::new(OneMasterDown))
}

fn reasons(problems: &[Problem]) -> Vec<&str> {
    problems.iter().filter(|problem| !problem.is_notice()).map(|problem| problem.reason.as_str()).collect()
}

#[tokio::test]
async fn a_tenant_sees_only_their_namespace_and_is_told_so() {
    let group = "rbac.authorization.k8s.io";
    let metadata = json!({ "namespace": "shop", "name": "pods" });
    let role =
        json!({ "metadata": metadata, "rules": [{ "apiGroups": [""], "resources": ["pods"], "verbs": ["list"] }] });
    let binding = json!({
        "metadata": metadata, "roleRef": { "apiGroup": group, "kind": "Role", "name": "pods" },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": "jane" }],
    });
    let mut foreign = pod("secret-name", false, waiting("ErrImagePull"));
    foreign["metadata"]["namespace"] = "other".into();

    let store = store_with(&[
        ("rbac.authorization.k8s.io/roles", role),
        ("rbac.authorization.k8s.io/rolebindings", binding),
        ("nodes", node("n1", "Unknown")),
        ("pods", pod("db", false, waiting("ErrImagePull"))),
        ("pods", foreign),
    ])
    .await;
    let monitor = monitor(&store);

    let all = monitor.list(&UserInfo::new("admin", [MASTERS.to_owned()])).await;
    assert_eq!(reasons(&all.problems), ["MasterNotReady", "NodeNotReady", "PodFailing", "PodFailing"]);
    assert!(all.hidden.is_empty() && all.problems.iter().all(|problem| problem.since.is_some()));

    let own = monitor.list(&UserInfo::new("jane", [])).await;
    assert_eq!(lines(&own.problems), ["problem Pod shop/db: in ErrImagePull: container app: why"]);
    assert_eq!(own.hidden, ["masters", "nodes", "workloads"]);
    assert_eq!(monitor.list(&UserInfo::new("stranger", [])).await.problems, []);

    let metrics = monitor.metrics();
    assert!(
        metrics.contains(r#"raftsman_problems{reason="PodFailing",severity="problem",scope="workload"} 2"#),
        "{metrics}"
    );
    assert!(metrics.contains("\nraftsman_problems_unknown 0\n") && !metrics.contains("secret-name"), "{metrics}");
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_the_state_is_unknown() {
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
    let store = store_with(&[("nodes", node("n1", "Unknown"))]).await;
    let running = monitor(&store);
    assert!(running.metrics().contains("\nraftsman_problems_unknown 1\n"));
    assert_eq!(running.list(&admin).await.state, State::Problems);

    store.block_reads(true);
    store.set_health(Health { ready: false, reason: "no leader".to_owned() });

    let stale = running.list(&admin).await;
    assert_eq!(reasons(&stale.problems), ["MasterNotReady", "NodeNotReady", "QuorumLost"]);
    assert!(stale.state == State::Unknown && stale.unknown.unwrap().since.is_some());
    assert_eq!(running.list(&UserInfo::new("stranger", [])).await.state, State::Unknown);

    let restarted = monitor(&store).list(&admin).await;
    assert_eq!(reasons(&restarted.problems), ["MasterNotReady", "QuorumLost"]);
    assert_eq!(restarted.unknown.unwrap().since, None);
}

#[async_trait::async_trait]
impl Surveyor for Survey {
    async fn survey(&self) -> Survey {
        self.clone()
    }
}

#[tokio::test]
async fn the_state_is_unknown_until_the_leader_has_confirmed_the_nodes() {
    let store = store_with(&[("nodes", node("n1", "True"))]).await;
    let monitor =
        |survey: Survey| ProblemMonitor::new("m1", Api::new(store.clone(), ApiConfig::default()), Box::new(survey));
    let stranger = UserInfo::new("stranger", []);
    assert_eq!(monitor(survey()).list(&stranger).await.state, State::Ok);

    let notice = Problem::new(NODE_UNCONFIRMED, Scope::Cluster, ObjectRef::api("", "nodes", "Node", "", "n1"), "");
    let unheard = Survey { task_problems: vec![notice.notice()], ..survey() };

    // The leader responded just before its election.
    let mut early = survey();
    early.members["term"] = 2.into();
    early.members["members"][0]["term"] = 1.into();

    for survey in [unheard, early] {
        let list = monitor(survey).list(&stranger).await;

        assert_eq!((list.state, list.problems), (State::Unknown, Vec::new()));
        assert!(list.unknown.is_some_and(|unknown| unknown.settling && !unknown.reason.contains("n1")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_master_that_was_paused_gives_no_new_grace_period() {
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);

    for (pause, expected) in [(1, &["MasterNotReady"][..]), (30, &["MasterNotReady", "WorkloadFailing"])] {
        let store = store_with(&[]).await;
        let monitor = monitor(&store);
        monitor.list(&admin).await;

        put_all(&store, &[("apps/deployments", web(0))]).await;
        tokio::time::advance(Duration::from_secs(pause)).await;
        assert_eq!(reasons(&monitor.list(&admin).await.problems), expected, "{pause} s");
    }
}
