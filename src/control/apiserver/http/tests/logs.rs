//! Tests of who may search which logs.

use super::access::{call, create, user_with};
use crate::auth::{MASTERS, UserInfo};
use crate::http::client::{Client, client, request};
use crate::http::{Operation, Operations};
use futures::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use raftsman_apimachinery::status::Status;
use raftsman_logs::model::{ContainerSource, NamespaceRef, Source, StreamId, StreamInfo};
use raftsman_logs::search::api::Frame;
use raftsman_logs::search::{Coordinator, Host, HostDirectory, LogHost, Messages};
use raftsman_proto::v1::{
    FoundLogLine, ListLogStreamsRequest, ListedLogStream, LogLineBatch, LogOffsetRange, LogStreamListing,
    ReadLogLinesRequest,
};
use raftsman_state::store::Health;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";

/// Lists all of its streams for any query. Each has one line at time 0: its key.
#[derive(Clone)]
struct Master(Vec<StreamInfo>);

impl LogHost for Master {
    fn list(&self, _: ListLogStreamsRequest) -> Messages<LogStreamListing> {
        let listed = |info: &StreamInfo| ListedLogStream {
            info: serde_json::to_vec(info).unwrap().into(),
            ranges: vec![LogOffsetRange { start: 0, end: 1 }],
            min_time: 0,
        };
        stream::iter([Ok(LogStreamListing { streams: self.0.iter().map(listed).collect(), more: false })]).boxed()
    }

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch> {
        if request.buckets > 0 {
            let counts = vec![request.ranges.len() as u64];
            return stream::iter([Ok(LogLineBatch { counts, ..LogLineBatch::default() })]).boxed();
        }
        let ranges = request.ranges.into_iter().zip(0..);
        let lines =
            ranges.map(|(wanted, range)| FoundLogLine { range, text: wanted.key.into(), ..FoundLogLine::default() });
        stream::iter([Ok(LogLineBatch { lines: lines.collect(), ..LogLineBatch::default() })]).boxed()
    }
}

impl HostDirectory for Master {
    fn hosts(&self) -> Vec<Host> {
        vec![Host { name: "m1".into(), is_master: true, client: Arc::new(self.clone()) }]
    }
}

#[async_trait::async_trait]
impl Operations for Master {
    fn is_open(&self, _: &[&str]) -> bool {
        false
    }

    fn moves_service(&self, _: &http::Method, _: &[&str]) -> bool {
        false
    }

    fn log_search(&self) -> Option<Arc<Coordinator>> {
        Some(Arc::new(Coordinator::new(Arc::new(self.clone()), None)))
    }

    async fn execute(&self, _: Operation) -> Result<Option<(u16, Value)>, Status> {
        Ok(None)
    }
}

async fn cluster() -> Client {
    let mut c = client().await;
    let mut namespaces = Vec::new();
    for name in ["default", "kube-system"] {
        let uid = c.get(&format!("/api/v1/namespaces/{name}")).await["metadata"]["uid"].as_str().map(str::to_owned);
        namespaces.push(NamespaceRef { name: name.to_owned(), uid });
    }
    let default = |uid: Option<&str>| NamespaceRef { name: "default".to_owned(), uid: uid.map(str::to_owned) };

    let mut uids = BTreeMap::new();
    create(&c, "/api/v1/namespaces/default/serviceaccounts", json!({ "metadata": { "name": "app" } })).await;
    for (name, node) in [("live", "m1"), ("remote", "n2")] {
        let spec =
            json!({ "nodeName": node, "serviceAccountName": "app", "containers": [{ "name": "c", "image": "i" }] });
        let pod =
            create(&c, "/api/v1/namespaces/default/pods", json!({ "metadata": { "name": name }, "spec": spec })).await;
        uids.insert(name, pod["metadata"]["uid"].as_str().unwrap().to_owned());
    }

    let pod = |namespace: NamespaceRef, name: &str| {
        Source::Container(Box::new(ContainerSource {
            namespace,
            pod: name.to_owned(),
            pod_uid: uids.get(name).map_or(name, String::as_str).to_owned(),
            container: "main".to_owned(),
            is_default: true,
            restart_count: 0,
            image: String::new(),
            labels: BTreeMap::new(),
            workload: None,
        }))
    };

    let sources = [
        ("db", pod(namespaces[0].clone(), "db")),
        ("earlier", pod(default(Some("earlier")), "web")),
        ("events", Source::Events(namespaces[0].clone())),
        ("forged-namespace", pod(namespaces[1].clone(), "live")),
        ("forged-node", pod(namespaces[0].clone(), "remote")),
        ("host", Source::Host),
        ("live", pod(default(None), "live")),
        ("system", pod(namespaces[1].clone(), "web")),
        ("unknown", pod(default(None), "web")),
        ("web", pod(namespaces[0].clone(), "web")),
    ];

    let streams =
        sources.map(|(key, source)| StreamInfo { id: StreamId { host: "m1".into(), key: key.into() }, source });
    Arc::get_mut(&mut c.handler).unwrap().operations = Arc::new(Master(streams.to_vec()));
    c
}

/// A user with one rule in the namespace `default`.
async fn member(c: &Client, name: &str, rule: Value) -> UserInfo {
    let group = "rbac.authorization.k8s.io";
    create(c, &format!("{RBAC}/roles"), json!({ "metadata": { "name": name }, "rules": [rule] })).await;
    let binding = json!({
        "metadata": { "name": name }, "roleRef": { "apiGroup": group, "kind": "Role", "name": name },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": name }],
    });
    create(c, &format!("{RBAC}/rolebindings"), binding).await;
    UserInfo::new(name, [])
}

fn rule(verb: &str, resource: &str, names: &[&str]) -> Value {
    json!({ "apiGroups": [""], "verbs": [verb], "resources": [resource], "resourceNames": names })
}

/// The lines, or the status code of the error.
async fn search(c: &Client, user: &UserInfo, query: &str) -> String {
    let response =
        c.handler.handle(request("GET", &format!("/raftsman/v1/logs?{query}"), &[], ""), Ok(user.clone())).await;
    if response.status() != 200 {
        return response.status().as_u16().to_string();
    }
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let frames = serde_json::Deserializer::from_slice(&body).into_iter::<Frame>().map(Result::unwrap);
    let lines = frames.filter_map(|frame| if let Frame::Line(line) = frame { Some(line.text) } else { None });
    lines.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_user_sees_only_what_the_live_sources_would_show() {
    let c = cluster().await;
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
    let reader = member(&c, "reader", rule("get", "pods/log", &[])).await;
    let named = member(&c, "named", rule("get", "pods/log", &["web"])).await;
    let events = member(&c, "events", rule("list", "events", &[])).await;
    let local = member(&c, "local", rule("get", "nodes/log", &[])).await;
    let operator = user_with(&c, "operator", json!([rule("get", "nodes/log", &["m1"])])).await;
    let monitor = user_with(&c, "monitor", json!([{ "nonResourceURLs": ["*"], "verbs": ["get"] }])).await;

    for (user, query, expected) in [
        (&admin, "", "db earlier live system unknown web"),
        (&reader, "", "db live web"),
        (&reader, "namespaces=kube-system", ""),
        (&reader, "stream=m1/system&offset=0&context=5", ""),
        (&reader, "namespace=kube-system", "403"),
        (&reader, "stream=m1/earlier", ""),
        (&reader, "source=events", "403"),
        (&reader, "source=hosts", "403"),
        (&named, "namespace=default", "web"),
        (&named, "pod=db", "403"),
        (&events, "source=events", "events"),
        (&events, "", "403"),
        (&local, "source=hosts", "403"),
        (&operator, "source=hosts", "host"),
        (&monitor, "", "403"),
        (&UserInfo::anonymous(), "", "403"),
        (&admin, "regex=(", "400"),
    ] {
        assert_eq!(search(&c, user, query).await, expected, "{} with {query:?}", user.name);
    }

    let histogram = "/raftsman/v1/logs/histogram?sinceSeconds=60";
    assert_eq!(call(&c, &monitor, "GET", histogram, Value::Null).await.0, 403);
    for (user, streams) in [(reader, 3), (named, 1)] {
        let response = c.handler.handle(request("GET", histogram, &[], ""), Ok(user)).await;
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["counts"][0], streams);
    }
    assert_eq!(call(&c, &admin, "POST", histogram, Value::Null).await.0, 405);
}

#[tokio::test]
async fn a_name_must_exist_or_have_retained_lines() {
    let c = cluster().await;
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
    let reader = member(&c, "reader", rule("get", "pods/log", &[])).await;

    let pod = json!({ "restartPolicy": "Never", "containers": [{ "name": "c", "image": "i" }] });
    let job = json!({ "metadata": { "name": "quiet" }, "spec": { "template": { "spec": pod } } });
    create(&c, "/apis/batch/v1/namespaces/default/jobs", job).await;

    for query in ["node=typo", "pod=typo", "container=typo", "workload=typo", "workload=deploy/quiet"] {
        assert_eq!(search(&c, &admin, query).await, "400", "{query}");
        assert_eq!(search(&c, &reader, query).await, "", "{query} reveals that the name does not exist");

        let histogram = format!("/raftsman/v1/logs/histogram?sinceSeconds=60&{query}");
        assert_eq!(call(&c, &admin, "GET", &histogram, Value::Null).await.0, 400, "{query}");
    }

    for (query, expected) in [
        ("namespace=typo", "400"),
        ("namespace=kube-system&workload=quiet", "400"),
        ("namespace=default&workload=job/quiet", ""),
        ("workload=quiet", ""),
        ("pod=remote&container=c", ""),
        ("pod=db&container=main&node=m1", "db"),
    ] {
        assert_eq!(search(&c, &admin, query).await, expected, "{query}");
    }

    for (name, expected) in [("pod=later", 200), ("workload=typo", 400)] {
        let path = format!("/raftsman/v1/logs?follow=true&{name}");
        let response = c.handler.handle(request("GET", &path, &[], ""), Ok(admin.clone())).await;

        assert_eq!(response.status().as_u16(), expected, "{name}");
    }
}

#[tokio::test]
async fn without_a_quorum_only_administrators_search() {
    let c = cluster().await;
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
    let reader = member(&c, "reader", rule("get", "pods/log", &[])).await;
    let following =
        c.handler.handle(request("GET", "/raftsman/v1/logs?follow=true", &[], ""), Ok(reader.clone())).await;
    assert_eq!(following.status(), 200);
    c.store.set_health(Health { ready: false, reason: "no quorum".to_owned() });
    following.into_body().collect().await.unwrap();
    assert_eq!(search(&c, &reader, "").await, "503");
    assert_eq!(search(&c, &admin, "source=hosts").await, "host");
}

#[tokio::test]
async fn a_cluster_without_logs_responds_with_404() {
    assert_eq!(client().await.send("GET", "/raftsman/v1/logs", &[], "").await.code, 404);
}
