use super::*;
use crate::model::{LogReader, Source};
use crate::store::tests::{append, info, numbered, open, records};
use crate::store::{MAX_TEXT_BYTES, Store};
use raftsman_proto::v1::log_copies_server::{LogCopies, LogCopiesServer};
use raftsman_proto::v1::{AppendLogsRequest, AppendLogsResponse};
use rand::Rng;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Response, Status};

struct Master {
    store: Arc<Store>,
    is_down: AtomicBool,
}

#[async_trait::async_trait]
impl LogCopies for Master {
    async fn append(&self, request: Request<AppendLogsRequest>) -> Result<Response<AppendLogsResponse>, Status> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(Status::unavailable("down"));
        }
        Ingest::new(Arc::clone(&self.store), 1).append("n1", request.get_ref(), &Ok).map(Response::new)
    }
}

#[async_trait::async_trait]
impl CopyTargets for Vec<Target> {
    fn list(&self) -> Vec<Target> {
        self.clone()
    }

    async fn connect(&self, address: &str) -> Result<Channel, ConnectError> {
        Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.map_err(Into::into)
    }
}

async fn start_master(store: Arc<Store>, is_in_same_zone: bool) -> (Arc<Master>, Target) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = Target { address: listener.local_addr().unwrap().to_string(), is_in_same_zone };
    let master = Arc::new(Master { store, is_down: AtomicBool::new(false) });
    let server = Server::builder().add_service(LogCopiesServer::from_arc(Arc::clone(&master)));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (master, target)
}

#[tokio::test]
async fn copies_go_to_another_zone_and_fail_over() {
    let directory = tempfile::tempdir().unwrap();
    let web = info("a", "web");
    let [origin, near, far] = ["origin", "near", "far"].map(|name| open(&directory.path().join(name)));
    let mut near_changes = near.subscribe();
    let mut far_changes = far.subscribe();
    let (_, near_target) = start_master(Arc::clone(&near), true).await;
    let (far_master, far_target) = start_master(Arc::clone(&far), false).await;
    let logs = HostLogs::new(Arc::clone(&origin), "n1", "cluster", Default::default());
    append(&origin, &web, b"one");
    tokio::spawn(run(logs, Arc::new(vec![near_target, far_target])));
    tokio::time::timeout(Duration::from_secs(60), far_changes.recv()).await.unwrap().unwrap();
    assert_eq!(records(&far, &web.id), numbered(&["one"]));

    far_master.is_down.store(true, Ordering::Relaxed);
    append(&origin, &web, b"two");
    origin.close(&web.id).unwrap();
    while !near.stream(&web.id).is_some_and(|stream| stream.is_closed) {
        tokio::time::timeout(Duration::from_secs(60), near_changes.recv()).await.unwrap().unwrap();
    }
    assert_eq!(records(&near, &web.id).last(), Some(&(1, "two".to_owned())));
}

#[test]
fn a_quiet_stream_does_not_wait_for_a_noisy_one_and_progress_is_saved() {
    let directory = tempfile::tempdir().unwrap();
    let mut line = [0; MAX_TEXT_BYTES];
    let store = open(directory.path());
    for _ in 0..200 {
        rand::rng().fill_bytes(&mut line);
        append(&store, &info("a", "noisy"), &line);
    }

    let mut backlog = Backlog::load(Arc::clone(&store));
    append(&store, &info("a", "quiet"), b"one");
    backlog.enqueue(info("a", "quiet").id);
    assert!(backlog.next_request().copies.iter().any(|copy| copy.key == "quiet") && !backlog.is_empty());

    while !backlog.next_request().copies.is_empty() {}
    backlog.save();
    assert!(Backlog::load(open(directory.path())).is_empty());
}

#[tokio::test(start_paused = true)]
async fn ingest_applies_admission_and_the_rate() {
    let directory = tempfile::tempdir().unwrap();
    let web = info("a", "web");
    let origin = open(&directory.path().join("origin"));
    let copy = open(&directory.path().join("copy"));
    append(&origin, &web, b"one");
    let request = Backlog::load(origin).next_request();
    let ingest = Ingest::new(Arc::clone(&copy), 1024);
    assert!(ingest.throttle("n1", &request).await.unwrap());
    assert_eq!(ingest.throttle("n1", &request).await.unwrap_err().code(), Code::ResourceExhausted);
    assert!(ingest.throttle("n2", &request).await.is_ok(), "another host has its own share");

    assert_eq!(ingest.append("n1", &request, &|_| Err("denied".to_owned())).unwrap().rejections, ["denied"]);
    assert!(copy.streams().is_empty());
    ingest.append("n2", &request, &|_| Ok(Source::Host)).unwrap();
    let stored = copy.streams().remove(0).info;
    assert_eq!((&*stored.id.host, &stored.source), ("n2", &Source::Host));
}

#[test]
fn the_records_of_a_lost_master_fill_the_gaps_of_another() {
    let directory = tempfile::tempdir().unwrap();
    let web = info("a", "web");
    let [origin, lost, survivor] = ["origin", "lost", "survivor"].map(|name| open(&directory.path().join(name)));
    let deliver = |backlog: &mut Backlog, store: &Arc<Store>| {
        let response = Ingest::new(Arc::clone(store), 1).append("n1", &backlog.next_request(), &Ok).unwrap();
        let holder = holders::Holder { address: "master".to_owned(), store_id: response.store_id };
        backlog.confirm(&holder);
        holder
    };

    let lines = ["one", "two", "three", "four"];
    let mut backlog = Backlog::load(Arc::clone(&origin));
    let mut receivers = Vec::new();
    for (line, store) in lines.into_iter().zip([&lost, &survivor, &lost, &survivor]) {
        append(&origin, &web, line.as_bytes());
        backlog.enqueue_all();
        receivers.push(deliver(&mut backlog, store));
    }
    assert_eq!(records(&survivor, &web.id).len(), 2);
    backlog.save();

    let mut backlog = Backlog::load(origin);
    backlog.copy_again(&receivers[0]);
    deliver(&mut backlog, &survivor);

    assert!(backlog.is_empty());
    assert_eq!(records(&survivor, &web.id), numbered(&lines));
    assert_eq!(records(&open(survivor.directory()), &web.id), numbered(&lines));
}

struct Unreachable;

#[async_trait::async_trait]
impl CopyTargets for Unreachable {
    fn list(&self) -> Vec<Target> {
        ["member", "configured"].map(|address| Target { address: address.to_owned(), is_in_same_zone: false }).into()
    }

    fn may_be_removed(&self, address: &str) -> bool {
        address == "configured"
    }

    async fn connect(&self, _: &str) -> Result<Channel, ConnectError> {
        Err("unreachable".into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_is_lost_when_replaced_removed_or_silent() {
    let holders = Holders::default();
    let in_order_of_loss = [("member", 1), ("removed", 2), ("member", 3)]
        .map(|(address, store_id)| holders::Holder { address: address.to_owned(), store_id });
    in_order_of_loss.iter().for_each(|holder| holders.record_response(holder));

    for expected in in_order_of_loss {
        tokio::select! {
            () = holders.monitor(&Unreachable) => {}
            () = holders.on_loss.notified() => {}
        }
        assert_eq!(holders.take_lost(), [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_master_that_is_still_configured_is_lost_before_a_silent_member() {
    let holder = |address: &str| holders::Holder { address: address.to_owned(), store_id: 1 };
    let holders = Holders::default();
    holders.record_response(&holder("member"));
    holders.record_response(&holder("configured"));

    tokio::select! {
        () = holders.monitor(&Unreachable) => {}
        () = holders.on_loss.notified() => {}
    }

    assert_eq!(holders.take_lost(), [holder("configured")]);
}
