use super::Resume;
use super::desired_state::{SYNC_PERMIT_TIMEOUT, level_message, send_first_sync, send_state};
use super::inbound::registration_permit;
use crate::Router;
use crate::feed::{Feed, POD_NODE, synced};
use raftsman_proto::v1::MasterMessage;
use raftsman_proto::v1::master_message::Message as Down;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::{MemberInfo, Members, Store as _};
use raftsman_state::{Body, Key, Meta, Op, Resource, Txn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::Status;

async fn put(store: &MemoryStore, resource: &str, namespace: &str, name: &str, node: Option<&str>) {
    let index = node.map(|node| (POD_NODE.into(), node.into())).into_iter().collect();
    let key = Key::new(&Resource::from(resource), namespace, name);
    let op = Op::Put { key, meta: Arc::new(Meta { index, ..Meta::default() }), body: Body::plain("{}") };
    store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
}

type Sent = mpsc::Receiver<Result<MasterMessage, Status>>;

/// Serves a stream until the test ends.
fn serve(store: &Arc<MemoryStore>, router: &Arc<Router>, feed: Feed) -> Sent {
    let store = store.clone();
    let router = router.clone();
    let (out, sent) = mpsc::channel(64);
    tokio::spawn(async move {
        let members = watch::Sender::new(Arc::default());
        tokio::select! {
            _ = send_state(&*store, &router, members.subscribe(), feed, Resume::default(), &out) => {}
            () = router.follow(&*store) => {}
        }
    });
    sent
}

/// The objects up to the next `Synced`.
async fn next_sync(sent: &mut Sent) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        let message = tokio::time::timeout(Duration::from_secs(60), sent.recv()).await.unwrap().unwrap().unwrap();
        match message.message.unwrap() {
            Down::Put(put) => names.push(format!("put {}", put.name)),
            Down::Batch(batch) => {
                let puts = raftsman_proto::batch::decode(&batch).unwrap().puts;
                names.extend(puts.iter().map(|put| format!("batch {}", put.name)));
            }
            Down::Synced(_) => return names,
            _ => {}
        }
    }
}

#[tokio::test]
async fn shared_objects_are_sent_in_batches() {
    let store = Arc::new(MemoryStore::default());
    put(&store, "services", "x", "first", None).await;

    let mut sent = serve(&store, &Arc::default(), Feed::new("n1"));
    assert_eq!(next_sync(&mut sent).await, ["batch first"]);

    put(&store, "nodes", "", "n2", None).await;
    assert_eq!(next_sync(&mut sent).await, ["batch n2"]);
}

#[tokio::test]
async fn node_with_a_new_pod_does_not_wait_for_other_first_syncs() {
    let store = Arc::new(MemoryStore::default());
    let router = Arc::new(Router::default());
    router.sync_permits.forget_permits(usize::MAX);
    let mut sent = serve(&store, &router, Feed::new("n1"));
    assert!(matches!(sent.recv().await.unwrap().unwrap().message, Some(Down::Welcome(_))));
    assert!(matches!(sent.recv().await.unwrap().unwrap().message, Some(Down::PoliciesFollow(_))));
    assert!(sent.try_recv().is_err(), "the first sync waits for a permit");
    put(&store, "pods", "x", "p", Some("n1")).await;
    assert_eq!(next_sync(&mut sent).await, ["put p"]);
    let mut reconnected = serve(&store, &router, Feed::new("n1"));
    assert_eq!(next_sync(&mut reconnected).await, ["put p"]);
}

#[tokio::test(start_paused = true)]
async fn first_sync_keeps_its_permit_until_it_is_sent_or_too_slow() {
    let permits = Semaphore::new(1);
    let (out, mut sent) = mpsc::channel(1);
    let mut sending = std::pin::pin!(send_first_sync(&out, vec![synced(1), synced(2)], permits.try_acquire().ok()));
    assert!(futures::poll!(&mut sending).is_pending());
    assert_eq!(permits.available_permits(), 0);
    tokio::time::sleep(SYNC_PERMIT_TIMEOUT * 2).await;
    assert!(futures::poll!(&mut sending).is_pending());
    assert_eq!(permits.available_permits(), 1);
    assert_eq!(sent.recv().await.unwrap().unwrap(), synced(1));
    assert!(sending.await);
    assert_eq!(sent.recv().await.unwrap().unwrap(), synced(2));
}

#[tokio::test]
async fn only_new_nodes_wait_for_a_registration_permit() {
    let store = MemoryStore::default();
    let router = Router::default();
    put(&store, "nodes", "", "n1", None).await;
    router.registration_permits.forget_permits(usize::MAX);
    assert!(registration_permit(&store, &router, "n1").await.is_none());
    let mut waiting = std::pin::pin!(registration_permit(&store, &router, "n2"));
    assert!(futures::poll!(&mut waiting).is_pending());
    router.registration_permits.add_permits(1);
    assert!(waiting.await.is_some());
}

#[tokio::test]
async fn nodes_learn_the_level_when_it_rises_and_before_their_first_sync() {
    let store = Arc::new(MemoryStore::default());
    let router = Arc::new(Router::default());
    let is_level = |message: MasterMessage| message == level_message(5).unwrap();

    let mut connected = serve(&store, &router, Feed::new("n1"));
    next_sync(&mut connected).await;

    let key = Key::new(&Resource::from(raftsman_state::level::CLUSTER), "", "level");
    let raise = Op::Put { key, meta: Arc::default(), body: Body::plain(r#"{"level": 5}"#) };
    store.propose(Txn { ops: vec![raise], ..Txn::default() }).await.unwrap();
    while !is_level(connected.recv().await.unwrap().unwrap()) {}

    let mut later = serve(&store, &router, Feed::new("n2"));
    assert!(matches!(later.recv().await.unwrap().unwrap().message, Some(Down::Welcome(_))));
    assert!(matches!(later.recv().await.unwrap().unwrap().message, Some(Down::PoliciesFollow(_))));
    assert!(is_level(later.recv().await.unwrap().unwrap()));
}

#[tokio::test]
async fn sends_master_list_updates() {
    let store = Arc::new(MemoryStore::default());
    let member =
        |id: u64| MemberInfo { id, name: format!("m{id}"), address: format!("10.0.0.{id}:6444"), voter: id == 1 };
    let members = watch::Sender::new(Arc::new(Members { all: vec![member(1)] }));

    let (out, mut sent) = mpsc::channel(64);
    let receiver = members.subscribe();
    let router = Arc::new(Router::default());
    let stream =
        tokio::spawn(
            async move { send_state(&*store, &router, receiver, Feed::new("n1"), Resume::default(), &out).await },
        );

    let mut next = async || match sent.recv().await.unwrap().unwrap().message {
        Some(Down::Welcome(welcome)) => Some((welcome.masters, welcome.voters)),
        Some(Down::Masters(list)) => Some((list.masters, list.voters)),
        _ => None,
    };
    assert_eq!(next().await.unwrap(), (vec!["10.0.0.1:6444".to_owned()], 1));

    members.send_replace(Arc::new(Members { all: vec![member(1), member(4)] }));
    loop {
        if let Some((masters, voters)) = next().await {
            assert_eq!(masters, ["10.0.0.1:6444", "10.0.0.4:6444"]);
            assert_eq!(voters, 1, "a learner is not a voter");
            break;
        }
    }

    stream.abort();
}
