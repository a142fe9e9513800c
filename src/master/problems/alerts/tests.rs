//! Alerts, from snapshots to the requests that a receiver on loopback gets. Time is passed in.

use super::plan::{Delivery, MAX_ALERTS, Told, plan};
use super::sender::{Failures, Sender};
use super::{Alerting, message};
use crate::snapshot::{Entry, Snapshot};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_api::problems::{ObjectRef, Problem, Scope, Unknown};
use raftsman_config::{AlertReceiver, AlertReceiverKind};
use raftsman_master_base::LeaderStatus;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Leadership;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::time::Instant;

const TICK_SECONDS: u64 = 5;

fn node_down(name: &str) -> Problem {
    Problem::new("NodeNotReady", Scope::Cluster, ObjectRef::api("", "nodes", "Node", "", name), "unreachable")
}

fn quorum_lost() -> Problem {
    Problem::new("QuorumLost", Scope::Cluster, ObjectRef::master("m1"), "has no quorum")
}

fn snapshot(problems: &[Problem]) -> Snapshot {
    let unknown = problems.contains(&quorum_lost()).then(Unknown::default);

    Snapshot { time: Timestamp::UNIX_EPOCH, unknown, entries: problems.iter().cloned().map(Entry::reported).collect() }
}

fn receiver(kind: AlertReceiverKind) -> AlertReceiver {
    AlertReceiver { name: "ops".to_owned(), kind, url: None, url_file: None, ca_file: None, exclude_workloads: false }
}

#[derive(Default)]
struct Inbox {
    /// The request lines and bodies.
    requests: Vec<(String, Value)>,
    is_failing: bool,
}

async fn serve(listener: TcpListener, inbox: Arc<Mutex<Inbox>>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0);
        }

        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).await.unwrap();

        let status = {
            let mut inbox = inbox.lock();
            inbox
                .requests
                .push((head.lines().next().unwrap().to_owned(), serde_json::from_slice(&body).unwrap_or_default()));
            if inbox.is_failing { 503 } else { 200 }
        };
        stream.write_all(format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
    }
}

/// One master at a time, the store that all masters share, and a receiver.
struct Bench {
    receiver: AlertReceiver,
    store: Arc<MemoryStore>,
    status: Arc<LeaderStatus>,
    inbox: Arc<Mutex<Inbox>>,
    alerting: Alerting,
    sender: Sender,
    leading: Option<u64>,
    now: Instant,
    _url_file: tempfile::NamedTempFile,
}

impl Bench {
    async fn new(kind: AlertReceiverKind) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(url_file.path(), format!("http://{}/hunter2\n", listener.local_addr().unwrap())).unwrap();

        let inbox = Arc::<Mutex<Inbox>>::default();
        tokio::spawn(serve(listener, inbox.clone()));

        let receiver = AlertReceiver { url_file: Some(url_file.path().to_owned()), ..receiver(kind) };
        let store = Arc::new(MemoryStore::default());
        let status = Arc::<LeaderStatus>::default();
        let sender = Sender::new("prod", receiver.clone(), store.clone(), Arc::new(Failures::new(status.clone())));

        let alerting = Alerting::default();
        Self {
            receiver,
            store,
            status,
            inbox,
            alerting,
            sender,
            leading: Some(1),
            now: Instant::now(),
            _url_file: url_file,
        }
    }

    /// The worst case: the new leader has just started, and has seen nothing.
    fn elect_another_master(&mut self) {
        self.leading = self.leading.map(|term| term + 1);
        self.store.set_leadership(Leadership { term: self.leading.unwrap(), leader: Some(2), leading: self.leading });

        let failures = Arc::new(Failures::new(self.status.clone()));
        self.sender = Sender::new("prod", self.receiver.clone(), self.store.clone(), failures);
        self.alerting = Alerting::default();
    }

    /// The requests that are sent while these problems last for this long.
    async fn run(&mut self, seconds: u64, problems: &[Problem]) -> Vec<(String, Value)> {
        for _ in 0..seconds / TICK_SECONDS {
            let situation = self.alerting.observe(&snapshot(problems), self.leading, self.now);
            self.sender.act(&situation, self.now).await;
            self.now += Duration::from_secs(TICK_SECONDS);
        }

        std::mem::take(&mut self.inbox.lock().requests)
    }

    async fn messages(&mut self, seconds: u64, problems: &[Problem]) -> Vec<String> {
        let requests = self.run(seconds, problems).await;

        requests.iter().map(|(_, body)| body["text"].as_str().unwrap().replace("Cluster prod:\n", "")).collect()
    }
}

const NONE: [&str; 0] = [];

#[tokio::test]
async fn a_chat_hears_once_of_a_beginning_and_once_of_an_end_across_leaders() {
    let mut bench = Bench::new(AlertReceiverKind::Slack).await;
    let down = [node_down("n1"), node_down("n2").notice()];

    assert_eq!(bench.messages(5, &down).await, NONE);
    assert_eq!(bench.messages(5, &[]).await, NONE, "a blip");
    assert_eq!(bench.messages(600, &down).await, ["PROBLEM: Node n1: unreachable"]);

    bench.elect_another_master();
    assert_eq!(bench.messages(30, &[]).await, NONE, "the new leader has not found it yet");
    assert_eq!(bench.messages(600, &down).await, NONE);

    bench.elect_another_master();
    assert_eq!(bench.messages(600, &[]).await, ["RESOLVED: Node n1: unreachable"]);

    bench.elect_another_master();
    assert_eq!(bench.messages(600, &[]).await, NONE);
}

#[tokio::test]
async fn a_flapping_problem_and_a_mass_failure_do_not_flood() {
    let mut bench = Bench::new(AlertReceiverKind::Slack).await;

    let mut messages = Vec::new();
    for _ in 0..20 {
        messages.extend(bench.messages(60, &[node_down("n1")]).await);
        messages.extend(bench.messages(120, &[]).await);
    }
    assert_eq!(messages.len(), 3, "{messages:?}");

    let many: Vec<Problem> = (0..1000).map(|number| node_down(&format!("x{number}"))).collect();
    let messages = bench.messages(60, &many).await;
    assert!(messages.len() == 1 && messages[0].lines().count() == 11, "{messages:?}");
}

#[tokio::test]
async fn a_master_without_a_quorum_reports_only_that() {
    let mut bench = Bench::new(AlertReceiverKind::Slack).await;
    assert_eq!(bench.messages(120, &[node_down("n1")]).await.len(), 1);

    // It may still take itself for the leader.
    let isolated = [quorum_lost(), node_down("n2")];
    assert_eq!(bench.messages(600, &isolated).await, ["PROBLEM: Master m1: has no quorum"]);

    bench.leading = None;
    assert_eq!(bench.messages(600, &[node_down("n3")]).await, ["RESOLVED: Master m1: has no quorum"]);
}

#[tokio::test]
async fn a_failing_receiver_is_retried_and_reported_without_its_url() {
    let mut bench = Bench::new(AlertReceiverKind::Slack).await;
    bench.inbox.lock().is_failing = true;

    let attempts = bench.run(600, &[node_down("n1")]).await.len();
    assert!((10..20).contains(&attempts), "{attempts}");
    assert_eq!(
        bench.status.warnings(),
        ["sending alerts failed: receiver ops: it responded with 503 Service Unavailable"]
    );

    bench.inbox.lock().is_failing = false;
    assert_eq!(bench.messages(600, &[node_down("n1")]).await, ["PROBLEM: Node n1: unreachable"]);
    assert_eq!(bench.status.warnings(), NONE);
}

#[tokio::test]
async fn a_follower_reports_a_bad_url_file_without_quoting_it() {
    let mut bench = Bench::new(AlertReceiverKind::Slack).await;
    std::fs::write(bench.receiver.url_file.as_ref().unwrap(), "chat.example.com/hunter2").unwrap();
    bench.leading = None;
    bench.run(5, &[]).await;

    let warnings = bench.status.warnings();
    assert!(warnings.len() == 1 && !warnings[0].contains("hunter2"), "{warnings:?}");
}

#[tokio::test]
async fn an_alertmanager_gets_open_problems_every_minute_and_then_their_end() {
    let mut bench = Bench::new(AlertReceiverKind::Alertmanager).await;
    let is_firing = |body: &Value| body[0]["endsAt"].as_str().unwrap().parse::<Timestamp>().unwrap() > Timestamp::now();

    let firing = bench.run(300, &[node_down("n1")]).await;
    assert_eq!(firing.len(), 6);
    assert!(firing.iter().all(|(line, body)| line.starts_with("POST /hunter2/api/v2/alerts ") && is_firing(body)));

    bench.elect_another_master();
    let later = bench.run(600, &[]).await;
    let (_, last) = later.last().unwrap();
    assert!(!is_firing(last) && last[0]["labels"] == firing[0].1[0]["labels"], "{last}");
    assert_eq!(bench.run(600, &[]).await, []);
}

#[tokio::test]
async fn only_a_leader_with_a_quorum_sends_heartbeats() {
    let mut bench = Bench::new(AlertReceiverKind::Heartbeat).await;
    assert_eq!(bench.run(120, &[node_down("n1")]).await, vec![("GET /hunter2 HTTP/1.1".to_owned(), Value::Null); 3]);
    assert_eq!(bench.run(120, &[quorum_lost()]).await, []);

    bench.leading = None;
    assert_eq!(bench.run(120, &[]).await, []);
}

#[test]
fn workloads_can_be_excluded_and_never_crowd_out_the_cluster() {
    let pod = |number: usize| ObjectRef::api("", "pods", "Pod", "shop", &format!("p{number}"));
    let mut problems: Vec<Problem> =
        (0..1000).map(|number| Problem::new("A", Scope::Workload, pod(number), "x")).collect();
    problems.push(node_down("n1"));

    let mut alerting = Alerting::default();
    let start = Instant::now();
    alerting.observe(&snapshot(&problems), Some(1), start);
    let situation = alerting.observe(&snapshot(&problems), Some(1), start + Duration::from_secs(60));

    for (exclude_workloads, expected) in [(false, MAX_ALERTS + 1), (true, 1)] {
        let receiver = AlertReceiver { exclude_workloads, ..receiver(AlertReceiverKind::Alertmanager) };
        let delivery = plan(&receiver, &situation, &Told::default(), None).unwrap();

        assert!(delivery.open.len() == expected && delivery.open.contains(&node_down("n1")));
    }
}

#[test]
fn a_pods_message_mentions_nobody() {
    let began = vec![node_down("n1").cause("<!channel> @all [a](http://b)")];
    let body = message::chat("prod", &Delivery { began, ..Delivery::default() });

    let text = body["text"].as_str().unwrap();
    assert!(["<!", "@all", "]("].iter().all(|markup| !text.contains(markup)), "{text}");
}

#[test]
fn an_unconfirmed_node_is_no_alert_and_holds_none_back() {
    let node = |name: &str| ObjectRef::api("", "nodes", "Node", "", name);
    let lost = Problem::new("NodeNotReady", Scope::Cluster, node("n1"), "unreachable");
    let unconfirmed = Problem::new(raftsman_api::problems::NODE_UNCONFIRMED, Scope::Cluster, node("n2"), "").notice();
    let unknown = Some(Unknown { settling: true, ..Unknown::default() });
    let settling = Snapshot { unknown, ..snapshot(&[lost.clone(), unconfirmed]) };

    let start = Instant::now();
    let mut alerting = Alerting::default();
    alerting.observe(&settling, Some(1), start);
    let (_, alerts) = alerting.observe(&settling, Some(1), start + Duration::from_secs(60)).leading.unwrap();

    assert_eq!(alerts.open.into_values().collect::<Vec<_>>(), [lost]);
}
