//! `bench federation`: the latency of a change from the hub to real members, and the hub's memory with simulated ones.

use crate::api::{ApiClient, ApiSystem, Servers};
use crate::load::Measurement;
use crate::report::{Machine, print};
use anyhow::{Context, ensure};
use bytes::BytesMut;
use futures::future::try_join_all;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use raftsman_api::placement::{TEMPLATE_LABEL, user_name};
use raftsman_apimachinery::value::At as _;
use raftsman_federation::membership::api::{Connection, PATH};
use raftsman_federation::membership::mirror::Collection;
use raftsman_federation::membership::token::JoinToken;
use raftsman_util::error::error_chain;
use raftsman_util::task::SpawnBoxed;
use raftsman_util::tls::{Trust, client_config};
use serde::Serialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const GROUP_PATH: &str = "/apis/federation.raftsman.io/v1alpha1";
const NAMESPACE: &str = "bench";
const CONFIG_MAPS: &str = "/api/v1/namespaces/bench/configmaps";
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(600);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Like a real member, a simulated one reconnects after a rejected request or a change of the hub's leader.
const MAX_RECONNECTS: usize = 10;

/// Settings of `bench federation`.
#[derive(Debug, clap::Args)]
pub struct FederationOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    dir: PathBuf,
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Real member clusters, of one master each, for the latency
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    members: u8,
    /// Changes to time
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    changes: u32,
    /// Simulated members, for the memory
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..))]
    simulated: u8,
    /// Deployments to place on each simulated member
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    templates: u32,
}

#[derive(Debug, Serialize)]
struct FederationReport {
    machine: Machine,
    members: u8,
    /// From the start of a write at the hub until the last member's watch delivers it.
    latency: Measurement,
    simulated: u8,
    placed_objects: u64,
    /// The largest growth of a hub master's resident memory.
    added_bytes: u64,
}

/// Runs the benchmark and prints the report.
pub(crate) async fn federation(options: &FederationOptions) -> anyhow::Result<()> {
    let report = FederationReport {
        machine: Machine::current(),
        members: options.members,
        latency: Box::pin(measure_latency(options)).await?,
        simulated: options.simulated,
        placed_objects: u64::from(options.simulated) * u64::from(options.templates),
        added_bytes: Box::pin(measure_memory(options)).await?,
    };

    let FederationReport { machine, members, latency, simulated, placed_objects, added_bytes } = &report;
    let text = format!(
        "a change is applied in {members} members: p50 {:.1} ms, p99 {:.1} ms\n\
         {simulated} simulated members with {placed_objects} placed objects: {} MB more on a hub master\n{machine}\n",
        latency.p50_ms,
        latency.p99_ms,
        added_bytes / 1_000_000,
    );
    print(&text, &report, options.json.as_deref())
}

async fn post(client: &ApiClient, path: &str, body: Value) -> anyhow::Result<Value> {
    let response = client.call(Method::POST, path, "application/json", body.to_string().into()).await?;
    Ok(serde_json::from_slice(&response)?)
}

async fn patch(client: &ApiClient, path: &str, body: Value) -> anyhow::Result<()> {
    client.call(Method::PATCH, path, "application/merge-patch+json", body.to_string().into()).await.map(drop)
}

/// Starts a hub with a template namespace, and a policy that duplicates the given resource to all members.
async fn start_hub(options: &FederationOptions, group: &str, resource: &str) -> anyhow::Result<(Servers, ApiClient)> {
    let servers = Servers::start(&ApiSystem::this_binary()?, &options.dir).await?;
    let hub = servers.connect(0).await?;
    post(&hub, &format!("{PATH}/init"), json!({"name": "hub"})).await?;
    post(&hub, "/api/v1/namespaces", json!({"metadata": {"name": NAMESPACE, "labels": {TEMPLATE_LABEL: ""}}})).await?;

    let policies = format!("{GROUP_PATH}/namespaces/{NAMESPACE}/placementpolicies");
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    while let Err(error) = hub.get(&policies).await {
        ensure!(Instant::now() < deadline, "the hub does not serve PlacementPolicies: {}", error_chain(error.as_ref()));
        sleep(POLL_INTERVAL).await;
    }

    let policy = json!({
        "apiVersion": "federation.raftsman.io/v1alpha1",
        "kind": "PlacementPolicy",
        "metadata": {"name": "all"},
        "spec": {"resources": [{"group": group, "resource": resource}]},
    });
    post(&hub, &policies, policy).await?;
    Ok((servers, hub))
}

async fn create_token(hub: &ApiClient, name: &str) -> anyhow::Result<String> {
    let request = json!({"cluster": {"name": name}, "ttlSeconds": 3600});
    Ok(post(hub, &format!("{PATH}/tokens"), request).await?.text("token").to_owned())
}

/// The objects of a watch's events.
struct Watch {
    body: Incoming,
    buffer: BytesMut,
}

impl Watch {
    async fn open(client: &ApiClient, collection: &str) -> anyhow::Result<Self> {
        Ok(Self { body: client.get_stream(&format!("{collection}?watch=true")).await?, buffer: BytesMut::new() })
    }

    async fn next_object(&mut self) -> anyhow::Result<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let mut event: Value = serde_json::from_slice(&self.buffer.split_to(end + 1))?;
                ensure!(event["type"] != "ERROR", "the watch failed: {}", event.text("object.message"));
                return Ok(event["object"].take());
            }
            if let Ok(data) = self.body.frame().await.context("the watch ended")??.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    async fn wait_for_version(&mut self, version: &str) -> anyhow::Result<()> {
        while self.next_object().await?.text("data.version") != version {}
        Ok(())
    }
}

async fn measure_latency(options: &FederationOptions) -> anyhow::Result<Measurement> {
    let (_servers, hub) = start_hub(options, "", "configmaps").await?;

    let mut members = Vec::new();
    let mut watches = Vec::new();
    for number in 1..=options.members {
        let servers = Servers::start_member(number, &options.dir).await?;
        let member = servers.connect(0).await?;
        post(&member, "/api/v1/namespaces", json!({"metadata": {"name": NAMESPACE}})).await?;

        let group = "rbac.authorization.k8s.io";
        let grant = json!({
            "metadata": {"name": "federation"},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": user_name(NAMESPACE)}],
        });
        post(&member, &format!("/apis/{group}/v1/namespaces/{NAMESPACE}/rolebindings"), grant).await?;

        let token = create_token(&hub, &format!("member-{number}")).await?;
        post(&member, &format!("{PATH}/join"), json!({"token": token})).await?;
        members.push((servers, member));
    }

    for (_, member) in &members {
        watches.push(Watch::open(member, CONFIG_MAPS).await?);
    }
    post(&hub, CONFIG_MAPS, json!({"metadata": {"name": "timed"}, "data": {"version": "0"}})).await?;
    wait_until_applied(&mut watches, "0").await?;

    let start = Instant::now();
    let mut latencies = Vec::new();
    for version in (1..=options.changes).map(|version| version.to_string()) {
        let sent_at = Instant::now();
        patch(&hub, &format!("{CONFIG_MAPS}/timed"), json!({"data": {"version": version}})).await?;
        wait_until_applied(&mut watches, &version).await?;
        latencies.push(u32::try_from(sent_at.elapsed().as_micros()).unwrap_or(u32::MAX));
    }

    Ok(Measurement::from_latencies(latencies, 0, start.elapsed()))
}

async fn wait_until_applied(watches: &mut [Watch], version: &str) -> anyhow::Result<()> {
    let all = try_join_all(watches.iter_mut().map(|watch| watch.wait_for_version(version)));
    timeout(CHANGE_TIMEOUT, all).await.context("timed out waiting for the members to apply a change")?.map(drop)
}

async fn measure_memory(options: &FederationOptions) -> anyhow::Result<u64> {
    let (servers, hub) = start_hub(options, "apps", "deployments").await?;
    let before = servers.resident_bytes();

    let mut members = JoinSet::new();
    for number in 1..=options.simulated {
        let name = format!("simulated-{number}");
        let connection = register(&create_token(&hub, &name).await?, number).await?;
        members.spawn_boxed(simulate(name, connection));
    }

    for number in 0..options.templates {
        let labels = json!({"app": format!("web-{number}")});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}});
        let spec = json!({"selector": {"matchLabels": labels}, "template": template});
        let deployment = json!({"metadata": {"name": format!("web-{number}")}, "spec": spec});
        post(&hub, &format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments"), deployment).await?;
    }

    let wanted = i64::from(options.simulated) * i64::from(options.templates);
    let deadline = Instant::now() + PLACEMENT_TIMEOUT;
    loop {
        if let Some(ended) = members.try_join_next() {
            ended?.context("a simulated member failed")?;
        }

        let policy = hub.get(&format!("{GROUP_PATH}/namespaces/{NAMESPACE}/placementpolicies/all")).await?;
        let policy: Value = serde_json::from_slice(&policy)?;
        let ready: i64 = policy.list("status.clusters").iter().filter_map(|cluster| cluster.int("readyObjects")).sum();
        if ready == wanted {
            break;
        }

        ensure!(Instant::now() < deadline, "timed out with {ready} of {wanted} objects placed");
        sleep(POLL_INTERVAL).await;
    }

    let growth = servers.resident_bytes().into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok(growth.max().unwrap_or(0))
}

async fn connect(connection: &Connection, server: &str) -> anyhow::Result<ApiClient> {
    let tls = client_config(Trust::CaBundle(connection.ca.as_bytes()), None, &[b"h2"])?;
    let client = ApiClient::connect(server.trim_start_matches("https://").parse()?, Arc::new(tls)).await?;
    Ok(client.with_bearer(&connection.bearer))
}

async fn register(token: &str, number: u8) -> anyhow::Result<Connection> {
    let JoinToken { cluster, hub, .. } = JoinToken::decode(token)?;
    let client = connect(&hub, hub.servers.first().context("a token without servers")?).await?;
    let registration = json!({
        "clusterId": cluster,
        "podCidrs": [format!("172.16.{number}.0/24")],
        "serviceCidrs": [format!("172.17.{number}.0/24")],
    });
    let request = json!({"name": cluster, "registration": registration});
    Ok(serde_json::from_value(post(&client, &format!("{PATH}/register"), request).await?)?)
}

/// Returns only an error.
async fn simulate(name: String, connection: Connection) -> anyhow::Result<()> {
    let mut result = Ok(());
    for _ in 0..=MAX_RECONNECTS {
        result = Box::pin(run_session(&name, &connection)).await;
        sleep(HEARTBEAT_INTERVAL).await;
    }
    result
}

/// Does what the hub sees of a member: heartbeats, its three watches, and the status of its Works.
async fn run_session(name: &str, connection: &Connection) -> anyhow::Result<()> {
    let heartbeat = format!("{PATH}/heartbeat");
    let first = connection.servers.first().context("a hub without servers")?;
    let response = post(&connect(connection, first).await?, &heartbeat, json!({})).await?;
    let client = connect(connection, response["leader"].as_str().unwrap_or(first)).await?;
    let _own_reports = Watch::open(&client, &Collection::ClusterReports.hub_path(name)).await?;
    let _peer_reports = Watch::open(&client, &Collection::PeerReports.hub_path(name)).await?;
    tokio::select! {
        result = send_heartbeats(&client, &heartbeat) => result,
        result = report_ready(&client, name) => result,
    }
}

async fn send_heartbeats(client: &ApiClient, path: &str) -> anyhow::Result<()> {
    loop {
        post(client, path, json!({})).await?;
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn report_ready(client: &ApiClient, member: &str) -> anyhow::Result<()> {
    let works = Collection::Works.hub_path(member);
    let mut watch = Watch::open(client, &works).await?;

    loop {
        let mut work = watch.next_object().await?;
        if work.text("status.observedVersion") != work.text("spec.version") {
            let counts = json!({"replicas": 1, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1});
            let status = json!({"observedVersion": work.text("spec.version"), "state": "Ready", "counts": counts});
            work["status"] = status;

            // A member may update the status, but not patch it.
            let path = format!("{works}/{}/status", work.text("metadata.name"));
            client.call(Method::PUT, &path, "application/json", work.to_string().into()).await?;
        }
    }
}
