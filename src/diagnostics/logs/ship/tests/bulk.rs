//! Delivery guarantees, through the bulk API.

use super::mock::Engine;
use super::{Host, NEW_YEAR, SECOND, info, record};
use crate::model::{Source, WorkloadRef};
use crate::ship::opensearch::OpenSearch;
use serde_json::json;
use std::time::{Duration, SystemTime};

#[tokio::test]
async fn documents_go_to_the_index_of_their_date_and_can_be_read_back() {
    let (engine, mut sink) = Engine::start().await;
    let host = Host::new();
    sink.gzip = true;
    let mut web = info("shop", "web");
    if let Source::Container(source) = &mut web.source {
        source.labels = [("app", "a"), ("app.kubernetes.io/name", "b")].map(|(k, v)| (k.into(), v.into())).into();
        source.workload = Some(WorkloadRef { kind: "Deployment".into(), name: "web".into() });
    }
    host.store.append(&web, [record(NEW_YEAR - 1, b"\"a\"\t\\"), record(NEW_YEAR, b"b\xff\x1b")]).unwrap();
    host.ship(&sink).until_shipped(2).await;
    let aliases: Vec<String> = engine.lock().documents.iter().map(|document| document.0.clone()).collect();
    assert_eq!(aliases, ["raftsman-logs-2025-12-31-write", "raftsman-logs-2026-01-01-write"]);
    assert_eq!(engine.lock().messages(), ["\"a\"\t\\", "b\u{fffd}\u{1b}"]);

    let query = json!({ "term": { "pod": "web" } });
    let hits = OpenSearch::new(&sink, "c-1").search(json!({ "query": query })).await.unwrap();
    assert_eq!((hits[0].document.time(), hits[1].document.offset), (Some(NEW_YEAR - 1), 1));
    assert_eq!(hits[0].document.stream.to_info(), Some(web));
    let filter = json!([{ "term": { "clusterId": "c-1" } }, query]);
    assert_eq!(engine.lock().last_search["query"]["bool"]["filter"], filter);
}

#[tokio::test]
async fn a_restart_resumes_at_the_cursor_and_a_lost_cursor_creates_no_duplicates() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    let web = info("shop", "web");
    host.write(&web, &["one"]);
    let running = host.ship(&sink);
    running.until_shipped(1).await;
    running.shut_down().await;
    host.write(&web, &["two"]);
    let running = host.ship(&sink);
    running.until_shipped(2).await;
    running.shut_down().await;
    assert_eq!(engine.lock().conflicts, 0);

    std::fs::write(host.directory.path().join("cursors/search.json"), "{").unwrap();
    host.ship(&sink).until_shipped(2).await;
    assert_eq!(engine.lock().conflicts, 2);
    assert_eq!(engine.lock().messages(), ["one", "two"]);
}

#[tokio::test]
async fn a_shutdown_during_an_outage_loses_nothing() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    engine.lock().outage = Some(503);
    host.write(&info("shop", "web"), &["one"]);

    let running = host.ship(&sink);
    let status = running.until(|status| status.error.is_some()).await;
    assert_eq!((status.pending, status.error.as_deref()), (1, Some("HTTP status 503")));
    assert!(running.shipper.metrics().contains("raftsman_log_sink_failing{sink=\"search\"} 1"));

    running.shut_down().await;
    engine.lock().outage = None;
    assert_eq!(host.ship(&sink).until_shipped(1).await.error, None);
    assert_eq!(engine.lock().messages(), ["one"]);
}

#[tokio::test]
async fn only_temporary_failures_of_documents_are_sent_again() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    engine.lock().item_failures = [
        Some((429, "rejected_execution_exception")),
        None,
        Some((400, "mapper_parsing_exception")),
        Some((400, "illegal_argument_exception")),
        Some((400, "illegal_argument_exception/max_bytes_length_exceeded_exception")),
    ]
    .into();
    host.write(&info("shop", "web"), &["busy", "good", "bad", "no pipeline", "long term"]);

    assert_eq!(host.ship(&sink).until_shipped(3).await.rejected, 2);
    assert_eq!(engine.lock().messages(), ["good", "busy", "no pipeline"]);
    assert_eq!(engine.lock().conflicts, 0);
}

#[tokio::test]
async fn an_archived_index_does_not_hold_up_newer_lines() {
    let now = crate::search::api::unix_nanos(jiff::Timestamp::now());
    let earlier = now - 26 * 3600 * SECOND;

    for (time, failure, is_rejected) in [
        (earlier, (400, "index_closed_exception"), true),
        (earlier, (403, "cluster_block_exception"), true),
        (earlier, (429, "cluster_block_exception"), false),
        (earlier, (403, "security_exception"), false),
        (now, (400, "index_closed_exception"), false),
        (now, (403, "cluster_block_exception"), false),
    ] {
        let (engine, sink) = Engine::start().await;
        let host = Host::new();
        engine.lock().item_failures = [Some(failure)].into();
        host.store.append(&info("shop", "web"), [record(time, b"line")]).unwrap();

        let status = host.ship(&sink).until(|status| status.shipped + status.rejected == 1).await;
        assert_eq!(status.rejected == 1, is_rejected, "{time} {failure:?}");
    }
}

#[tokio::test]
async fn a_request_that_is_too_large_is_split() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    engine.lock().max_request_bytes = Some(2_000);
    host.write(&info("shop", "web"), &["a", "b", &"x".repeat(3_000), "c", "d", "e"]);
    assert_eq!(host.ship(&sink).until_shipped(5).await.rejected, 1);
    assert_eq!(engine.lock().messages(), ["a", "b", "c", "d", "e"]);
}

#[tokio::test]
async fn what_retention_removes_during_an_outage_is_counted() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    let web = info("shop", "web");

    engine.lock().outage = Some(503);
    host.write(&web, &["in flight"]);
    let running = host.ship(&sink);
    running.until(|status| status.error.is_some()).await;

    host.write(&web, &["lost", "lost too"]);
    running.until(|status| status.pending == 3).await;
    host.store.enforce_limits(SystemTime::now() + Duration::from_secs(365 * 86_400));
    running.until(|status| status.dropped == 2).await;

    host.write(&web, &["new"]);
    engine.lock().outage = None;
    assert_eq!(running.until_shipped(2).await.dropped, 2);
    assert_eq!(engine.lock().messages(), ["in flight", "new"]);
    assert_eq!(running.shipper.warnings(), ["log sink search: 2 lines were removed before they were shipped"]);
    assert!(running.shipper.metrics().contains("raftsman_log_sink_dropped_total{sink=\"search\"} 2"));

    running.shut_down().await;
    let status = host.ship(&sink).until(|status| status.dropped == 2).await;
    let is_shown_after = |hours: u64| status.warning(SystemTime::now() + Duration::from_secs(hours * 3600)).is_some();
    assert!(is_shown_after(23) && !is_shown_after(25));
}

#[tokio::test]
async fn excluded_namespaces_are_not_shipped() {
    let (engine, mut sink) = Engine::start().await;
    let host = Host::new();
    sink.exclude_namespaces = vec!["vault".into()];
    host.write(&info("vault", "server"), &["secret"]);
    host.write(&info("shop", "web"), &["public"]);
    host.ship(&sink).until_shipped(1).await;
    assert_eq!(engine.lock().messages(), ["public"]);
}

#[tokio::test]
async fn a_busy_stream_does_not_starve_another() {
    let (engine, sink) = Engine::start().await;
    let host = Host::new();
    let busy = info("shop", "busy");

    engine.lock().outage = Some(503);
    host.write(&busy, &vec!["x".repeat(16_000).as_str(); 600]);
    let running = host.ship(&sink);
    running.until(|status| status.error.is_some()).await;

    host.write(&info("shop", "quiet"), &["quiet"]);
    engine.lock().outage = None;
    running.until_shipped(601).await;

    let position = engine.lock().messages().iter().position(|message| message == "quiet").unwrap();
    assert!(position < 300, "{position}");
}

#[tokio::test]
async fn a_master_ships_copies_only_of_lost_hosts_and_without_duplicates() {
    let (engine, sink) = Engine::start().await;
    let node = Host::new();
    let master = Host::new();
    let web = info("shop", "web");

    node.write(&web, &["shipped"]);
    let running = node.ship(&sink);
    running.until_shipped(1).await;
    running.shut_down().await;

    node.write(&web, &["last words"]);
    node.copy_to(&master, &web);
    let mut own = info("shop", "own");
    own.id.host = "m1".into();
    master.write(&own, &["own"]);

    let running = master.ship(&sink);
    running.until_shipped(1).await;
    assert_eq!(engine.lock().messages(), ["shipped", "own"]);

    running.shipper.set_lost_hosts(["n1".into()].into());
    running.until_shipped(3).await;
    assert_eq!(engine.lock().messages(), ["shipped", "own", "last words"]);
}

#[tokio::test]
async fn replaced_credentials_are_read_and_never_shown() {
    let (engine, mut sink) = Engine::start().await;
    let host = Host::new();
    engine.lock().authorization = Some("Basic bWU6cGFzcw==".into());
    let path = host.directory.path().join("credentials");
    sink.credentials_file = Some(path.clone());
    std::fs::write(&path, "hunter2").unwrap();

    host.write(&info("shop", "web"), &["one"]);
    let running = host.ship(&sink);
    let error = running.until(|status| status.error.is_some()).await.error.unwrap();
    assert!(error.contains("USER:PASSWORD") && !error.contains("hunter2"), "{error}");

    std::fs::write(&path, "me:hunter2\n").unwrap();
    running.until(|status| status.error.as_ref().is_some_and(|error| error.contains("status 401"))).await;

    std::fs::write(&path, "\u{feff}me:pass\r\n").unwrap();
    assert_eq!(running.until_shipped(1).await.rejected, 0);
}
