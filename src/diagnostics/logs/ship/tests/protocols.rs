//! OTLP/HTTP and syslog.

use super::mock::{Engine, serve};
use super::{Host, NEW_YEAR, SECOND, info, record};
use crate::model::{Channel, Record, Source};
use crate::ship::batch::{Batch, Group};
use crate::ship::joiner::Entry;
use crate::ship::otlp::{ExportRequest, Otlp, Resource, ScopeLogs};
use crate::ship::sink::LogSink as _;
use crate::ship::syslog::Syslog;
use parking_lot::Mutex;
use prost::Message as _;
use raftsman_config::{LogSink, LogSinkKind};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The pod and the body of each record in the requests.
type Received = Arc<Mutex<Vec<(String, String)>>>;

/// Returns `responses` in turn, and then success.
async fn collector(responses: Vec<(u16, Vec<u8>)>) -> (Received, LogSink) {
    let received = Received::default();
    let responses = Mutex::new(VecDeque::from(responses));
    let shared = received.clone();

    let url = serve(move |request| {
        assert_eq!(request.line, "POST /v1/logs");
        assert_eq!(request.headers["content-type"], "application/x-protobuf");
        for logs in ExportRequest::decode(request.body.as_slice()).unwrap().resource_logs {
            let attributes = Resource::decode(logs.resource.as_slice()).unwrap().attributes;
            let pod = attributes.into_iter().find(|attribute| attribute.key == "k8s.pod.name").unwrap();
            let pod = pod.value.unwrap().string_value.unwrap();
            for record in ScopeLogs::decode(logs.scope_logs.as_slice()).unwrap().log_records {
                shared.lock().push((pod.clone(), record.body.unwrap().string_value.unwrap()));
            }
        }

        responses.lock().pop_front().unwrap_or((200, Vec::new()))
    });

    (received, LogSink::new("otlp", LogSinkKind::Otlp, &url.await))
}

#[tokio::test]
async fn otlp_is_sent_again_only_if_nothing_was_stored() {
    // `partial_success { rejected_log_records: 1 }`
    let partial = vec![0x0a, 0x02, 0x08, 0x01];

    for (status, body, requests, shipped, rejected) in [
        (204, Vec::new(), 1, 2, 0),
        (200, partial, 1, 1, 1),
        (200, br#"{"num_docs": 2}"#.to_vec(), 1, 2, 0),
        (200, br#"{"partialSuccess": {"rejectedLogRecords": "1"}}"#.to_vec(), 1, 1, 1),
        (200, b"OK".to_vec(), 1, 2, 0),
        (400, b"\x08\x03".to_vec(), 1, 0, 2),
        (500, b"\x12\x03bad".to_vec(), 1, 0, 2),
        (400, b"entry too far behind".to_vec(), 1, 0, 2),
        (400, b"<html>No required SSL certificate was sent</html>".to_vec(), 2, 2, 0),
        (500, Vec::new(), 2, 2, 0),
        (503, Vec::new(), 2, 2, 0),
        (401, Vec::new(), 2, 2, 0),
        (260, Vec::new(), 2, 2, 0),
    ] {
        let (received, sink) = collector(vec![(status, body)]).await;
        let host = Host::new();
        host.write(&info("shop", "web"), &["one", ""]);

        let result = host.ship(&sink).until(|status| status.shipped + status.rejected == 2).await;
        assert_eq!((result.shipped, result.rejected), (shipped, rejected), "{status}");
        let request = ["one", ""].map(|body| ("web".to_owned(), body.to_owned()));
        assert_eq!(*received.lock(), vec![request; requests].concat(), "{status}");
    }
}

#[tokio::test]
async fn a_sink_that_cannot_deduplicate_gets_only_the_end_of_a_lost_host() {
    let (received, sink) = collector(Vec::new()).await;
    let node = Host::new();
    let master = Host::new();
    for (pod, time) in [("old", NEW_YEAR), ("recent", NEW_YEAR + 40 * SECOND), ("last", NEW_YEAR + 60 * SECOND)] {
        node.store.append(&info("shop", pod), [record(time, b"line")]).unwrap();
        node.copy_to(&master, &info("shop", pod));
    }

    let running = master.ship(&sink);
    running.shipper.set_lost_hosts(["n1".into()].into());
    running.until_shipped(2).await;

    let mut pods: Vec<String> = received.lock().iter().map(|(pod, _)| pod.clone()).collect();
    pods.sort();
    assert_eq!(pods, ["last", "recent"]);
}

pub async fn syslog_server() -> (TcpListener, LogSink) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("tcp://{}", listener.local_addr().unwrap());
    (listener, LogSink::new("syslog", LogSinkKind::Syslog, &url))
}

pub async fn read_frame(stream: &mut BufReader<TcpStream>) -> String {
    let mut length = Vec::new();
    stream.read_until(b' ', &mut length).await.unwrap();
    let mut message = vec![0_u8; String::from_utf8(length).unwrap().trim_end().parse().unwrap()];
    stream.read_exact(&mut message).await.unwrap();
    String::from_utf8(message).unwrap()
}

#[tokio::test]
async fn syslog_frames_are_escaped_and_of_limited_size() {
    let (listener, sink) = syslog_server().await;
    let host = Host::new();
    let mut web = info("shop", "web");
    if let Source::Container(source) = &mut web.source {
        source.labels.insert("a".into(), r#""]\"#.into());
    }

    let long = "é".repeat(5_000);
    let error = Record { channel: Channel::Stderr, ..record(NEW_YEAR + 1_500, b"failed") };
    host.store.append(&web, [error, record(NEW_YEAR, long.as_bytes())]).unwrap();

    let _running = host.ship(&sink);
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let expected = concat!(
        r#"<11>1 2026-01-01T00:00:00.000001Z n1 app web container [raftsman@32473 cluster="c-1" stream="web" "#,
        r#"namespace="shop" pod="web" container="app" restartCount="0" label="a=\"\]\\" offset="0"] failed"#
    );
    assert_eq!(read_frame(&mut stream).await, expected);

    let first = read_frame(&mut stream).await;
    let second = read_frame(&mut stream).await;
    assert!(first.len() <= 8_000);
    let parts = [first.split_once(r#"partial="true"] "#).unwrap().1, second.split_once(r#"offset="1"] "#).unwrap().1];
    assert_eq!(parts.concat(), long);
}

#[tokio::test]
async fn syslog_repeats_a_batch_that_the_server_did_not_read() {
    let (listener, sink) = syslog_server().await;
    let host = Host::new();
    let web = info("shop", "web");

    host.write(&web, &["unread"]);
    let running = host.ship(&sink);
    let (first, _) = listener.accept().await.unwrap();
    running.until_shipped(1).await;
    first.readable().await.unwrap();

    // Closing with unread data resets the connection.
    drop(first);
    host.write(&web, &["next"]);
    let mut second = BufReader::new(listener.accept().await.unwrap().0);
    assert!(read_frame(&mut second).await.ends_with("] unread"));
    assert!(read_frame(&mut second).await.ends_with("] next"));
}

#[tokio::test]
async fn syslog_keeps_every_batch_that_the_server_has_not_acknowledged() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(1).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(2).unwrap();
    let url = format!("tcp://{}", listener.local_addr().unwrap());
    let syslog = Syslog::new(&LogSink::new("syslog", LogSinkKind::Syslog, &url), "c-1").unwrap();

    // The first exceeds the server's buffer, and both fit into the client's.
    let texts = ["a".repeat(8_000), "b".to_owned()];
    let [first, second] = texts.clone().map(|text| {
        let mut batch = Batch::default();
        let mut group = Group::default();
        group.push(|out| out.extend(format!("{} {text}", text.len()).bytes()));
        batch.add(group);
        batch
    });

    syslog.send(&first).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(200), syslog.send(&second)).await.is_err());

    drop(listener.accept().await.unwrap());
    let receive = async {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        [read_frame(&mut stream).await, read_frame(&mut stream).await]
    };
    let (sent, received) = tokio::join!(syslog.send(&second), receive);
    assert!(sent.is_ok() && received == texts);
}

#[tokio::test]
async fn what_retention_removes_while_a_request_hangs_is_counted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = Host::new();
    let sink = LogSink::new("otlp", LogSinkKind::Otlp, &format!("http://{}", listener.local_addr().unwrap()));

    host.write(&info("shop", "web"), &["in flight"]);
    let running = host.ship(&sink);
    let _connection = listener.accept().await.unwrap();

    let job = info("shop", "job");
    host.write(&job, &["lost", "lost too"]);
    host.store.close(&job.id).unwrap();
    assert_eq!(running.until(|status| status.pending == 3).await.error, None);

    host.store.enforce_limits(SystemTime::now() + Duration::from_secs(365 * 86_400));
    assert_eq!(running.until(|status| status.dropped == 2).await.error, None);
}

#[tokio::test]
async fn a_ca_file_without_certificates_is_named() {
    let (_listener, mut sink) = syslog_server().await;
    let host = Host::new();
    sink.url = sink.url.replace("tcp:", "tls:");
    let path = host.directory.path().join("ca.crt");
    std::fs::write(&path, "not PEM").unwrap();
    sink.ca_file = Some(path);
    host.write(&info("shop", "web"), &["one"]);
    let status = host.ship(&sink).until(|status| status.error.is_some()).await;
    assert!(status.error.unwrap().ends_with("ca.crt: expected CA certificates in PEM format"));
    assert_eq!(status.shipped, 0);
}

#[tokio::test]
async fn every_sink_gets_the_level() {
    const LINE: &str = "WARN slow";
    let web = info("shop", "web");
    let host = Host::new();
    host.write(&web, &[LINE]);

    let (listener, sink) = syslog_server().await;
    let _running = host.ship(&sink);
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    assert!(read_frame(&mut stream).await.starts_with("<12>1 "));

    let (engine, sink) = Engine::start().await;
    host.ship(&sink).until_shipped(1).await;
    assert_eq!(engine.lock().documents[0].2["level"], "warn");

    let (_, sink) = collector(Vec::new()).await;
    let entry =
        Entry { offset: 0, last_offset: 0, time: 1, channel: Channel::Stderr, partial: false, text: LINE.as_bytes() };
    let mut encoded = Vec::new();
    Otlp::new(&sink, "c-1").unwrap().encoder(&web).encode(&entry, &mut encoded);
    let record = ScopeLogs::decode(encoded.as_slice()).unwrap().log_records.remove(0);
    assert_eq!((record.severity_number, record.severity_text.as_str()), (13, "warn"));
}
