//! Simulated nodes and pods for the scheduler benchmark.

use super::client::ApiClient;
use super::load::PODS;
use super::servers::Servers;
use crate::scenario::PodProfile;
use anyhow::Context;
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use raftsman_api::simulation;
use serde_json::{Value, json};
use std::time::Duration;

/// Number of connections that create objects.
const CLIENTS: u32 = 64;
/// Size of each group of pods with mutual anti-affinity.
const GROUP_SIZE: u32 = 50;
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

/// Clients that create the nodes and pods.
pub(crate) struct Population(Vec<ApiClient>);

impl Population {
    /// Connects clients to all servers.
    pub(crate) async fn connect(servers: &Servers) -> anyhow::Result<Self> {
        Ok(Self(try_join_all((0..CLIENTS as usize).map(|number| servers.connect(number))).await?))
    }

    fn first_client(&self) -> anyhow::Result<&ApiClient> {
        self.0.first().context("no client")
    }

    async fn create(&self, path: &str, count: u32, object: impl Fn(u32) -> Value) -> anyhow::Result<()> {
        let object = &object;
        let clients = (0..).zip(&self.0).map(|(first, client)| async move {
            for number in (first..count).step_by(CLIENTS as usize) {
                let body = Bytes::from(object(number).to_string());
                client.call(Method::POST, path, "application/json", body).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(clients).await.map(drop)
    }

    /// Creates `count` nodes in three zones.
    pub(crate) async fn create_nodes(&self, count: u32) -> anyhow::Result<()> {
        self.create("/api/v1/nodes", count, node).await
    }

    /// Creates `count` pods that depend on a missing claim, and waits until the scheduler has marked them all
    /// unschedulable.
    pub(crate) async fn create_pods(&self, profile: PodProfile, count: u32) -> anyhow::Result<()> {
        let claim = claim_name(profile);
        let pod = |number| pod(profile, number);
        self.create(PODS, count, pod).await?;

        // The last pods created are the last to be marked.
        for number in count.saturating_sub(CLIENTS)..count {
            let path = format!("{PODS}/{claim}-{number}");
            loop {
                let pod: Value = serde_json::from_slice(&self.first_client()?.get(&path).await?)?;
                if pod["status"]["conditions"].as_array().is_some_and(|conditions| !conditions.is_empty()) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }

        Ok(())
    }

    /// Creates the claim and its volume, which makes the pods schedulable.
    pub(crate) async fn release(&self, profile: PodProfile) -> anyhow::Result<()> {
        let name = claim_name(profile);
        let modes = json!(["ReadWriteMany"]);
        let size = json!({ "storage": "1Gi" });
        let claim = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": { "name": name },
            "spec": { "accessModes": modes, "resources": { "requests": size }, "storageClassName": "", "volumeName": name },
        });
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": { "name": name },
            "spec": {
                "accessModes": modes,
                "capacity": size,
                "claimRef": { "namespace": "default", "name": name },
                "hostPath": { "path": "/var/empty" },
            },
        });

        for (path, object) in [("/api/v1/persistentvolumes", volume), (CLAIMS, claim)] {
            self.first_client()?.call(Method::POST, path, "application/json", Bytes::from(object.to_string())).await?;
        }
        Ok(())
    }

    /// The name of any pod that has no node yet.
    pub(crate) async fn unscheduled_pod(&self) -> anyhow::Result<Option<String>> {
        let list = self.first_client()?.get(&format!("{PODS}?fieldSelector=spec.nodeName%3D&limit=1")).await?;
        let list: Value = serde_json::from_slice(&list)?;
        Ok(list["items"][0]["metadata"]["name"].as_str().map(str::to_owned))
    }
}

/// A simulated node in one of three zones. Its pods stay Pending, as only scheduling is measured.
pub(crate) fn node(number: u32) -> Value {
    simulation::node(&format!("node-{number}"), number, simulation::IDLE, false)
}

pub(crate) fn pod(profile: PodProfile, number: u32) -> Value {
    let claim = claim_name(profile);
    let app = format!("{claim}-{}", number / GROUP_SIZE);
    let selector = json!({ "matchLabels": { "app": app } });

    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": format!("{claim}-{number}"), "labels": { "app": app, "tier": "web" } },
        "spec": {
            "tolerations": [{ "operator": "Exists" }],
            "containers": [{
                "name": "web",
                "image": "registry.example/web:1.2.3",
                "resources": { "requests": { "cpu": "100m", "memory": "128Mi" } },
            }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
        },
    });

    if profile == PodProfile::Apart {
        let term = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": selector });
        pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([term]);
        pod["spec"]["topologySpreadConstraints"] = json!([{
            "maxSkew": 1,
            "topologyKey": "topology.kubernetes.io/zone",
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": selector,
        }]);
    }

    pod
}

fn claim_name(profile: PodProfile) -> &'static str {
    match profile {
        PodProfile::Plain => "plain",
        PodProfile::Apart => "apart",
    }
}
