//! Simulated kubelets. They write what kubelets write, but share one connection, one identity and one watch of pods, and
//! watch nothing else, so they cost Kubernetes less than real nodes do.

use super::objects::{self, LocalPod, Metadata, Pod, Stage, TOKEN_SECONDS};
use super::{Settings, Traffic};
use crate::api::{ApiClient, RetryingClient};
use bytes::BytesMut;
use http_body_util::BodyExt as _;
use raftsman_pki::CertificateAuthority;
use raftsman_util::error::error_chain;
use raftsman_util::task;
use raftsman_util::tls::{Identity, Trust, client_config};
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The kubelet's default.
const LEASE_INTERVAL: Duration = Duration::from_secs(10);
const WATCH_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Starts a watch with the pods in the API server's cache. Without a revision, the server waits for its cache to reach etcd's
/// revision, which times out with etcd before 3.4.31.
const ANY_REVISION: &str = "0";

#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    kind: String,
    object: Pod,
}

/// Registers the nodes and reports on their pods.
pub(super) async fn serve(settings: &Settings, server: SocketAddr, pki: &Path) -> anyhow::Result<()> {
    let ca = CertificateAuthority::load(pki)?;
    let user = ca.issue_client("kubelets", &["system:masters"])?;
    let identity = Identity { certificate: user.certificate.as_bytes(), key: user.key.as_bytes() };
    let tls = Arc::new(client_config(Trust::CaBundle(ca.certificate().as_bytes()), Some(identity), &[b"h2"])?);
    let api = Arc::new(RetryingClient::new(vec![server], tls.clone()));

    for number in 0..settings.nodes {
        api.create("/api/v1/nodes", &objects::node(number, 0)).await?;
        if settings.sends(Traffic::Renewals) {
            task::spawn(renew_forever(api.clone(), objects::name(number)));
        }
    }

    let writer = Writer { api, tokens: settings.sends(Traffic::Tokens), events: settings.sends(Traffic::Events) };
    let mut kubelets =
        Kubelets { writer, pods: HashMap::new(), serials: HashMap::new(), revision: ANY_REVISION.into() };

    loop {
        let client = ApiClient::connect(server, tls.clone()).await?;
        if let Err(error) = kubelets.watch(&client).await {
            eprintln!("the watch of pods failed: {}", error_chain(error.as_ref()));
        }
        sleep(WATCH_RETRY_DELAY).await;
    }
}

async fn renew_forever(api: Arc<RetryingClient>, node: String) {
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}?fieldManager=kubelet");
    sleep(LEASE_INTERVAL.mul_f64(rand::random())).await;

    loop {
        let now = format!("{:.6}", jiff::Timestamp::now());
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": node },
            "spec": { "holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": now },
        });

        if let Err(error) = api.patch(&path, "apply-patch+yaml", &lease).await {
            eprintln!("cannot renew the lease of {node}: {}", error_chain(error.as_ref()));
        }
        sleep(LEASE_INTERVAL).await;
    }
}

struct Kubelets {
    writer: Writer,
    /// By UID.
    pods: HashMap<String, LocalPod>,
    /// The number of pods that each node has had.
    serials: HashMap<u32, u32>,
    /// Where the watch resumes.
    revision: String,
}

impl Kubelets {
    async fn watch(&mut self, client: &ApiClient) -> anyhow::Result<()> {
        let path =
            format!("/api/v1/pods?watch=true&fieldSelector=spec.nodeName%21%3D&resourceVersion={}", self.revision);
        let mut body = client.get_stream(&path).await?;

        let mut buffer = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            buffer.extend_from_slice(&data);
            while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                self.handle(serde_json::from_slice(&buffer.split_to(end + 1))?);
            }
        }
        Ok(())
    }

    fn handle(&mut self, WatchEvent { kind, object: pod }: WatchEvent) {
        if kind == "ERROR" {
            ANY_REVISION.clone_into(&mut self.revision);
            return;
        }

        self.revision.clone_from(&pod.metadata.resource_version);
        let Some(node) = objects::number(&pod.spec.node_name) else { return };
        let uid = pod.metadata.uid.clone();
        if kind == "DELETED" {
            self.pods.remove(&uid);
            return;
        }

        let stage = if pod.metadata.deletion_timestamp.is_some() { Stage::Stopped } else { Stage::Running };
        let local = self.pods.entry(uid).or_insert_with(|| {
            let serial = self.serials.entry(node).or_default();
            *serial += 1;
            LocalPod::new(pod, node, *serial)
        });

        if local.stage != stage {
            local.stage = stage;
            let writer = self.writer.clone();
            let local = local.clone();
            task::spawn(async move {
                if let Err(error) = writer.report(local).await {
                    eprintln!("cannot report on a pod: {}", error_chain(error.as_ref()));
                }
            });
        }
    }
}

#[derive(Clone)]
struct Writer {
    api: Arc<RetryingClient>,
    tokens: bool,
    events: bool,
}

impl Writer {
    /// Makes the requests with which a kubelet starts or stops the pod.
    async fn report(&self, mut local: LocalPod) -> anyhow::Result<()> {
        let Metadata { namespace, name, uid, .. } = local.pod.metadata.clone();
        let base = format!("/api/v1/namespaces/{namespace}");
        let path = format!("{base}/pods/{name}");

        if local.stage == Stage::Running {
            local.stage = Stage::Creating;
            self.patch_status(&path, &local).await?;
            if self.tokens {
                let pod = json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid });
                let request = json!({ "spec": { "expirationSeconds": TOKEN_SECONDS, "boundObjectRef": pod } });
                self.api.create(&format!("{base}/serviceaccounts/default/token"), &request).await?;
            }
            local.stage = Stage::Running;
        }

        self.patch_status(&path, &local).await?;
        if local.stage == Stage::Stopped {
            self.api.delete(&format!("{path}?gracePeriodSeconds=0")).await?;
        }

        let events = if self.events { local.events() } else { Vec::new() };
        for (reason, message) in events {
            let event = json!({
                "metadata": { "name": format!("{name}.{}", reason.to_lowercase()) },
                "involvedObject": local.reference(),
                "type": "Normal", "reason": reason, "message": message, "count": 1,
                "source": { "component": "kubelet", "host": local.pod.spec.node_name },
            });
            self.api.create(&format!("{base}/events"), &event).await?;
        }

        Ok(())
    }

    async fn patch_status(&self, path: &str, local: &LocalPod) -> anyhow::Result<()> {
        let patch = json!({ "status": local.status() });
        self.api.patch(&format!("{path}/status"), "strategic-merge-patch+json", &patch).await
    }
}
