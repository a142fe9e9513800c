//! Searches through the coordinator and the hosts' service, over stores in memory.

mod filters;

use super::api::{Frame, Line, format_time};
use super::{
    Access, Archive, Coordinator, Host, HostDirectory, LogHost, LogSearchService, Messages, Query, SearchError,
};
use crate::model::{
    BlockInfo, Channel, ContainerSource, LogReader, NamespaceRef, Record, Source, StoredStream, StreamId, StreamInfo,
};
use crate::ship::document::StreamFields;
use crate::store::{Limits, MAX_TEXT_BYTES, Store};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use raftsman_config::{LogSink, LogSinkKind};
use raftsman_proto::v1::{ListLogStreamsRequest, LogLineBatch, LogStreamListing, ReadLogLinesRequest};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::broadcast;
use tonic::Status;

const BLOCK_RECORDS: usize = 100;

/// Offset, which is also the time; whether it is partial; text.
type TestRecord = (u64, bool, Vec<u8>);
type TestStream = (Arc<StreamInfo>, Vec<TestRecord>);

struct MemoryStore {
    streams: Mutex<BTreeMap<StreamId, TestStream>>,
    changes: broadcast::Sender<StreamId>,
}

fn extent(records: &[TestRecord]) -> BlockInfo {
    let first = records[0].0;
    let last = records[records.len() - 1].0;
    BlockInfo { first_offset: first, end_offset: last + 1, min_time: first as i64, max_time: last as i64 }
}

impl MemoryStore {
    fn new() -> Arc<Self> {
        Arc::new(Self { streams: Mutex::default(), changes: broadcast::channel(16).0 })
    }

    fn append(&self, info: &StreamInfo, records: Vec<TestRecord>) {
        let mut streams = self.streams.lock();
        streams.entry(info.id.clone()).or_insert_with(|| (Arc::new(info.clone()), Vec::new())).1.extend(records);
        let _ = self.changes.send(info.id.clone());
    }
}

impl LogReader for MemoryStore {
    fn streams(&self) -> Vec<StoredStream> {
        let ids: Vec<StreamId> = self.streams.lock().keys().cloned().collect();
        ids.iter().filter_map(|id| self.stream(id)).collect()
    }

    fn stream(&self, id: &StreamId) -> Option<StoredStream> {
        let streams = self.streams.lock();
        let (info, records) = streams.get(id)?;
        Some(StoredStream { info: info.clone(), is_origin: true, is_closed: true, extent: extent(records) })
    }

    fn blocks(&self, id: &StreamId, from_offset: u64) -> Vec<BlockInfo> {
        let streams = self.streams.lock();
        streams[id].1.chunks(BLOCK_RECORDS).map(extent).filter(|block| block.end_offset > from_offset).collect()
    }

    fn read_block(
        &self,
        id: &StreamId,
        offset: u64,
        visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>,
    ) -> io::Result<bool> {
        let streams = self.streams.lock();
        let block = streams[id].1.chunks(BLOCK_RECORDS).find(|block| extent(block).end_offset > offset).unwrap();
        let _ = block.iter().try_for_each(|(offset, partial, text)| {
            visit(Record { offset: *offset, time: *offset as i64, channel: Channel::Stdout, partial: *partial, text })
        });
        Ok(true)
    }

    fn subscribe(&self) -> broadcast::Receiver<StreamId> {
        self.changes.subscribe()
    }
}

fn container(host: &str, namespace: &str, restart_count: u32) -> StreamInfo {
    let source = ContainerSource {
        namespace: NamespaceRef { name: namespace.to_owned(), uid: None },
        pod: "web".to_owned(),
        pod_uid: "uid".to_owned(),
        container: "main".to_owned(),
        is_default: true,
        restart_count,
        image: "image".to_owned(),
        labels: BTreeMap::from([("app".to_owned(), namespace.to_owned())]),
        workload: None,
    };
    let id = StreamId { host: host.into(), key: format!("{namespace}-{restart_count}").into() };
    StreamInfo { id, source: Source::Container(Box::new(source)) }
}

fn numbered(offsets: Range<u64>) -> Vec<TestRecord> {
    offsets.map(|offset| (offset, false, format!("line {offset}.").into_bytes())).collect()
}

/// Names that begin with `m` are masters.
fn host(name: &str, client: impl LogHost) -> Host {
    Host { name: name.into(), is_master: name.starts_with('m'), client: Arc::new(client) }
}

fn service(streams: Vec<(StreamInfo, Vec<TestRecord>)>) -> LogSearchService {
    let store = MemoryStore::new();
    for (info, records) in streams {
        store.append(&info, records);
    }
    LogSearchService::new(store)
}

struct Hosts(Vec<Host>);

impl HostDirectory for Hosts {
    fn hosts(&self) -> Vec<Host> {
        self.0.clone()
    }
}

fn cluster(hosts: Vec<Host>) -> Coordinator {
    Coordinator::new(Arc::new(Hosts(hosts)), None)
}

/// One node with one stream.
fn single(records: Vec<TestRecord>) -> Coordinator {
    cluster(vec![host("n1", service(vec![(container("n1", "a", 0), records)]))])
}

/// May read every namespace but `secret`.
#[derive(Default)]
struct User {
    is_revoked: AtomicBool,
}

impl Access for User {
    fn check(&self) -> Result<(), String> {
        if self.is_revoked.load(Ordering::SeqCst) { Err("revoked".to_owned()) } else { Ok(()) }
    }

    fn may_read(&self, stream: &StreamInfo) -> bool {
        !matches!(&stream.source, Source::Container(source) if source.namespace.name == "secret")
    }
}

async fn open(cluster: &Coordinator, query: &str, user: Arc<User>) -> Result<BoxStream<'static, Frame>, SearchError> {
    let chunks = cluster.search(Query::parse(query).unwrap(), "jane", user).await?;
    let parse = |chunk: Bytes| {
        let frames: Vec<Frame> = serde_json::Deserializer::from_slice(&chunk).into_iter().map(Result::unwrap).collect();
        stream::iter(frames)
    };
    Ok(chunks.flat_map(parse).boxed())
}

async fn frames(cluster: &Coordinator, query: &str) -> Vec<Frame> {
    open(cluster, query, Arc::default()).await.unwrap().collect().await
}

fn lines(frames: &[Frame]) -> Vec<&Line> {
    frames.iter().filter_map(|frame| if let Frame::Line(line) = frame { Some(line) } else { None }).collect()
}

async fn offsets(cluster: &Coordinator, query: &str) -> Vec<u64> {
    lines(&frames(cluster, query).await).iter().map(|line| line.offset).collect()
}

#[tokio::test]
async fn origin_and_copies_give_each_line_once() {
    let info = container("n1", "a", 0);
    let cluster = cluster(vec![
        host("m1", service(vec![(info.clone(), numbered(0..3000))])),
        host("m2", service(vec![(info.clone(), numbered(2000..4500))])),
        host("n1", service(vec![(info, numbered(4000..5000))])),
    ]);

    assert_eq!(offsets(&cluster, "").await, Vec::from_iter(0..5000));
    assert_eq!(offsets(&cluster, "tail=1500").await, Vec::from_iter(3500..5000));
    assert!(offsets(&cluster, "tail=0").await.is_empty());

    let range = format!("since={}&until={}", format_time(2990), format_time(3010));
    assert_eq!(offsets(&cluster, &range).await, Vec::from_iter(2990..3010));
    let histogram = Query::parse(&format!("{range}&buckets=2&regex=[05]%5C.")).unwrap();
    assert_eq!(cluster.histogram(histogram, "jane", Arc::new(User::default())).await.unwrap().counts, [2, 2]);
}

#[tokio::test]
async fn limit_keeps_the_newest_and_reports_the_rest() {
    let cluster = single(numbered(0..10));
    assert_eq!(offsets(&cluster, "limit=3").await, [7, 8, 9]);
    assert_eq!(frames(&cluster, "limit=9").await.last(), Some(&Frame::End { truncated: true }));
    assert_eq!(frames(&cluster, "limit=10").await.last(), Some(&Frame::End { truncated: false }));
}

#[tokio::test]
async fn context_crosses_windows() {
    let cluster = single(numbered(0..5000));
    for query in
        ["text=line+2100.&context=2", "text=line+2100.&context=2&tail=1", "stream=n1/a-0&offset=2100&context=2"]
    {
        let frames = frames(&cluster, query).await;
        let actual: Vec<(u64, bool)> = lines(&frames).iter().map(|line| (line.offset, line.context)).collect();
        assert_eq!(actual, [(2098, true), (2099, true), (2100, false), (2101, true), (2102, true)], "{query}");
    }
}

#[tokio::test]
async fn rare_text_is_found_in_any_block_and_in_both_directions() {
    let expected: Vec<u64> = vec![0, 3_099, 3_100, 9_450, 22_222, 29_999];
    let text = |offset| if expected.contains(&offset) { b"rare".to_vec() } else { b"other".to_vec() };
    let cluster = single((0..30_000).map(|offset| (offset, false, text(offset))).collect());
    assert_eq!(offsets(&cluster, "text=rare").await, expected);
    let mut newest = offsets(&cluster, "text=rare&tail=5").await;
    newest.sort_unstable();
    assert_eq!(newest, expected[1..]);
}

#[tokio::test]
async fn parts_are_joined_before_matching() {
    let mut records = numbered(0..2099);
    let first = [&[0xff; MAX_TEXT_BYTES - 3][..], b"nee"].concat();
    records.extend([(2099, true, first.clone()), (2100, false, b"dle".to_vec()), (2101, true, first.clone())]);
    let cluster = single(records);

    let matched = frames(&cluster, "text=needle").await;
    assert_eq!(*lines(&matched)[0].bytes(), [&first[..], b"dle"].concat());
    assert_eq!(offsets(&cluster, "tail=2").await, [2099, 2101]);
}

#[tokio::test]
async fn a_last_line_without_a_newline_is_found_before_the_stream_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path(), Limits::default()).unwrap();
    let record = Record { offset: 0, time: 1, channel: Channel::Stderr, partial: true, text: b"fatal" };
    store.append(&container("n1", "a", 0), [record]).unwrap();
    let frames = frames(&cluster(vec![host("n1", LogSearchService::new(store))]), "text=fatal").await;
    assert!(matches!(lines(&frames)[..], [Line { partial: true, .. }]), "{frames:?}");
}

#[tokio::test]
async fn a_line_of_megabytes_comes_in_the_same_pieces_in_both_directions() {
    let cluster = single((0..400).map(|offset| (offset, offset < 399, vec![b'x'; 16 << 10])).collect());
    let forward = frames(&cluster, "").await;
    let backward = frames(&cluster, "tail=1000").await;
    let sizes = |frames: &[Frame]| lines(frames).iter().map(|line| line.text.len()).collect::<Vec<usize>>();
    assert_eq!(sizes(&forward), sizes(&backward));
    assert_eq!(sizes(&forward).iter().sum::<usize>(), 400 << 14);
    assert!(sizes(&forward).iter().all(|size| *size <= 1 << 20));
}

#[tokio::test]
async fn streams_are_selected_authorized_and_trusted_only_from_their_node() {
    let cluster = cluster(vec![host(
        "n1",
        service(vec![
            (container("n1", "a", 0), numbered(0..1)),
            (container("n1", "a", 1), numbered(1..2)),
            (container("n1", "b", 0), numbered(2..3)),
            (container("n1", "secret", 0), numbered(3..4)),
            (container("n2", "a", 2), numbered(4..5)),
        ]),
    )]);

    assert_eq!(offsets(&cluster, "").await, [0, 1, 2]);
    assert_eq!(offsets(&cluster, "labelSelector=app%3Db").await, [2]);
    assert_eq!(offsets(&cluster, "namespaces=b,secret").await, [2]);
    assert_eq!(offsets(&cluster, "namespace=a&instance=latest").await, [1]);
    assert_eq!(offsets(&cluster, "instance=previous").await, [0]);
    assert_eq!(frames(&cluster, "stream=n1/secret-0").await, [Frame::End { truncated: false }]);
}

enum Faulty {
    Silent,
    KeepsNoLogs,
    DiesAfterOneBatch(LogSearchService),
}

impl LogHost for Faulty {
    fn list(&self, request: ListLogStreamsRequest) -> Messages<LogStreamListing> {
        match self {
            Self::Silent => stream::pending().boxed(),
            Self::KeepsNoLogs => stream::iter([Err(Status::unimplemented(""))]).boxed(),
            Self::DiesAfterOneBatch(service) => service.list(request),
        }
    }

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch> {
        let Self::DiesAfterOneBatch(service) = self else { panic!("the host listed nothing") };
        service.read(request).take(1).chain(stream::iter([Err(Status::unavailable("reset"))])).boxed()
    }
}

#[tokio::test]
async fn failed_hosts_are_named_and_a_copy_takes_over() {
    let streams = vec![(container("n1", "a", 0), numbered(0..5000))];
    let cluster = cluster(vec![
        host("m1", service(streams.clone())),
        host("n1", Faulty::DiesAfterOneBatch(service(streams))),
        host("n2", Faulty::Silent),
        host("n3", Faulty::KeepsNoLogs),
    ]);

    let frames = frames(&cluster, "").await;
    assert!(lines(&frames).iter().map(|line| line.offset).eq(0..5000));

    let warnings = frames.iter().filter_map(|frame| match frame {
        Frame::Warning(warning) => Some((warning.host.as_str(), warning.unsupported)),
        _ => None,
    });
    assert_eq!(warnings.collect::<Vec<_>>(), [("n2", false), ("n3", true), ("n1", false)]);
}

#[tokio::test]
async fn searches_that_cannot_begin_are_rejected() {
    let without_logs = cluster(vec![host("m1", Faulty::KeepsNoLogs)]);
    assert!(matches!(open(&without_logs, "", Arc::default()).await, Err(SearchError::Unsupported)));
    let cluster = single(numbered(0..1));
    let mut running = Vec::new();
    for _ in 0..16 {
        running.push(open(&cluster, "follow=true", Arc::default()).await.unwrap());
    }
    assert!(matches!(open(&cluster, "", Arc::default()).await, Err(SearchError::Busy)));
}

#[tokio::test]
async fn following_gives_new_lines_once_until_access_ends() {
    let info = container("n1", "a", 0);
    let origin = MemoryStore::new();
    let copy = MemoryStore::new();
    origin.append(&info, numbered(0..1));
    let cluster = cluster(vec![
        host("m1", LogSearchService::new(copy.clone())),
        host("n1", LogSearchService::new(origin.clone())),
    ]);

    let user = Arc::new(User::default());
    let mut frames = open(&cluster, "follow=true", user.clone()).await.unwrap();
    let existing: Vec<Frame> = frames.by_ref().take(3).collect().await;
    assert_eq!((lines(&existing).len(), &existing[2]), (1, &Frame::End { truncated: false }));

    origin.append(&info, numbered(1..2));
    assert!(matches!(frames.next().await, Some(Frame::Line(Line { offset: 1, .. }))));

    copy.append(&info, numbered(0..3));
    assert!(matches!(frames.next().await, Some(Frame::Line(Line { offset: 2, .. }))));

    user.is_revoked.store(true, Ordering::SeqCst);
    origin.append(&info, numbered(2..4));
    assert_eq!(frames.collect::<Vec<_>>().await, [Frame::Error { message: "revoked".to_owned() }]);
}

/// Responds once `is_up` is set.
struct Late(LogSearchService, Arc<AtomicBool>);

impl LogHost for Late {
    fn list(&self, request: ListLogStreamsRequest) -> Messages<LogStreamListing> {
        if self.1.load(Ordering::SeqCst) { self.0.list(request) } else { stream::pending().boxed() }
    }

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch> {
        self.0.read(request)
    }

    fn is_down(&self) -> bool {
        !self.1.load(Ordering::SeqCst)
    }
}

async fn next_line(frames: &mut BoxStream<'static, Frame>) -> (String, u64) {
    loop {
        if let Frame::Line(line) = frames.next().await.unwrap() {
            return (line.stream, line.offset);
        }
    }
}

#[tokio::test]
async fn a_tail_limits_the_history_of_a_late_host_but_no_new_lines() {
    // The records' times are in 1970, as on a node whose clock is wrong.
    let early = MemoryStore::new();
    let late = MemoryStore::new();
    let is_up = Arc::new(AtomicBool::new(false));
    early.append(&container("n1", "a", 0), numbered(0..5));
    late.append(&container("n2", "a", 0), numbered(0..5));
    let cluster = cluster(vec![
        host("n1", LogSearchService::new(early.clone())),
        host("n2", Late(LogSearchService::new(late.clone()), is_up.clone())),
    ]);

    let mut frames = open(&cluster, "follow=true&tail=1", Arc::default()).await.unwrap();
    let Some(Frame::Warning(warning)) = frames.next().await else { panic!("n2 is not named") };
    assert_eq!((&*warning.host, &*warning.message), ("n2", "no response within 0.25 s"));
    assert_eq!(next_line(&mut frames).await, ("n1/a-0".to_owned(), 4));

    early.append(&container("n1", "a", 0), numbered(5..6));
    assert_eq!(next_line(&mut frames).await, ("n1/a-0".to_owned(), 5));

    let recent = i64::MAX as u64 - 1;
    late.append(&container("n2", "a", 0), numbered(recent..recent + 1));
    is_up.store(true, Ordering::SeqCst);
    assert_eq!(next_line(&mut frames).await, ("n2/a-0".to_owned(), recent));
}

/// Responds to one request with these documents, whatever it asks for.
async fn opensearch(documents: Vec<(StreamInfo, u64)>) -> String {
    let hit = |(info, offset): &(StreamInfo, u64)| {
        let mut source = json!(StreamFields::new("c", info));
        source["@timestamp"] = format_time(*offset as i64).into();
        source["message"] = format!("line {offset}.").into();
        source["channel"] = "stdout".into();
        source["offset"] = (*offset).into();
        json!({ "_source": source })
    };

    let hits: Vec<Value> = documents.iter().map(hit).collect();
    let body = json!({ "timed_out": false, "_shards": { "failed": 0 }, "hits": { "hits": hits } }).to_string();

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.read_u8().await.unwrap();
        let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        socket.write_all(response.as_bytes()).await.unwrap();
        let _ = socket.read_to_end(&mut Vec::new()).await;
    });

    url
}

async fn with_archive(hosts: Vec<Host>, documents: Vec<(StreamInfo, u64)>) -> Coordinator {
    let sink = LogSink::new("search", LogSinkKind::OpenSearch, &opensearch(documents).await);
    Coordinator::new(Arc::new(Hosts(hosts)), Archive::from_sinks(&[sink], "c"))
}

#[tokio::test]
async fn the_archive_completes_the_copy_of_a_dead_node_which_repeats_nothing_on_its_return() {
    let info = container("n1", "a", 0);
    let is_up = Arc::new(AtomicBool::new(false));
    let hosts = vec![
        host("m1", service(vec![(info.clone(), numbered(0..2))])),
        host("n1", Late(service(vec![(info.clone(), numbered(0..4))]), is_up.clone())),
    ];
    let cluster = with_archive(hosts, [1, 2, 2].map(|offset| (info.clone(), offset)).to_vec()).await;

    let mut frames = open(&cluster, "follow=true", Arc::default()).await.unwrap();
    is_up.store(true, Ordering::SeqCst);
    for offset in 0..4 {
        assert_eq!(next_line(&mut frames).await.1, offset);
    }
}

#[tokio::test]
async fn the_archive_does_not_pass_the_only_instance_off_as_the_previous_one() {
    let info = container("n1", "a", 0);
    let cluster = with_archive(vec![host("n1", service(vec![(info.clone(), numbered(0..1))]))], vec![(info, 0)]).await;
    assert!(offsets(&cluster, "instance=previous").await.is_empty());
}

#[tokio::test]
async fn the_archive_adds_only_expired_lines_that_the_user_may_read() {
    let info = container("n1", "a", 0);
    let secret = container("n1", "secret", 0);
    let documents = vec![(info.clone(), 0), (secret, 1), (info.clone(), 2), (info.clone(), 5)];
    let cluster = with_archive(vec![host("n1", service(vec![(info, numbered(5..7))]))], documents).await;
    assert_eq!(offsets(&cluster, "").await, [0, 2, 5, 6]);
}
