//! Injects the faults of a schedule into a cluster, and reverts them.

use super::budgets::violation;
use super::strike::HostFault;
use super::via::{RemoteFault, Via};
use crate::record::FaultImpact;
use crate::schedule::{FaultSpec, HostSelector, resolve};
use anyhow::{Context, bail};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::fencing::{has_grant, has_identity};
use raftsman_cli::members::request_change;
use raftsman_client::connect::Cluster;
use raftsman_config::Role;
use raftsman_decode::{FromJson, decoded};
use raftsman_local::command::progress::Progress;
use raftsman_local::command::{cluster_dir, heal, wait};
use raftsman_local::host::HostProcess;
use raftsman_local::net::{Links, Namespaces};
use raftsman_local::plan::LocalCluster;
use serde_json::{Value, json};
use std::time::Duration;

/// How long restarted hosts may take to become ready, even on an overloaded machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// How the cluster's hosts are accessed.
pub enum HostAccess {
    /// The hosts are on this machine.
    Local(Box<LocalCluster>),
    /// Through the user's `--via` command.
    Via(Via),
    /// No host access; only the API.
    ApiOnly,
}

impl HostAccess {
    /// The nodes that faults can target.
    pub fn nodes(&self) -> Vec<String> {
        match self {
            Self::Local(cluster) => cluster.hosts_with_role(Role::Node).map(|host| host.name.clone()).collect(),
            Self::Via(via) => via.nodes.clone(),
            Self::ApiOnly => Vec::new(),
        }
    }
}

/// Injects and reverts faults.
pub struct FaultInjector<'a> {
    pub access: &'a HostAccess,
    pub api: &'a Cluster,
    /// Whether to kill nodes and pods despite disruption budgets.
    pub ignore_budgets: bool,
}

/// The target of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultTarget {
    /// A host's own process.
    Process(String),
    /// A host with all its pods.
    Host(String),
    /// A host's link.
    Link(String),
    /// The current leader's leadership.
    Leadership,
    Pod(PodTarget),
}

/// The pod that `pod-kill` deletes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodTarget {
    namespace: String,
    name: String,
    uid: String,
    grace_seconds: u32,
}

impl PodTarget {
    fn from_pod(pod: &Pod) -> Self {
        let [namespace, name, uid] = [&pod.metadata.namespace, &pod.metadata.name, &pod.metadata.uid]
            .map(|field| field.clone().unwrap_or_default());
        // A forced deletion would let the replacement of such a pod start while the old one still writes.
        Self { namespace, name, uid, grace_seconds: (has_identity(pod) || has_grant(pod)).into() }
    }
}

impl FaultTarget {
    pub fn describe(&self) -> String {
        match self {
            Self::Process(host) => format!("process of {host} killed"),
            Self::Host(host) => format!("host {host} lost with all its pods"),
            Self::Link(host) => format!("host {host} disconnected"),
            Self::Leadership => "leadership transferred".to_owned(),
            Self::Pod(PodTarget { namespace, name, .. }) => format!("pod {namespace}/{name} killed"),
        }
    }

    /// The parts of the cluster that the fault may disturb.
    pub fn impact(&self) -> FaultImpact {
        match self {
            Self::Process(host) => FaultImpact::from_process(host),
            Self::Host(host) | Self::Link(host) => FaultImpact::from_hosts(&[host]),
            Self::Leadership => FaultImpact { api: true, ..FaultImpact::default() },
            Self::Pod(..) => FaultImpact { pods: true, ..FaultImpact::default() },
        }
    }

    /// Whether the fault lasts until it is reverted.
    pub fn needs_revert(&self) -> bool {
        !matches!(self, Self::Leadership | Self::Pod(..))
    }
}

fn items<T: FromJson>(list: &Value) -> Vec<T> {
    let read = |item: &Value| decoded(item.to_string().as_bytes()).ok();
    list["items"].as_array().into_iter().flatten().filter_map(read).collect()
}

/// Whether the pod is running and its controller will replace it.
fn is_replaceable(pod: &Pod) -> bool {
    let owners = pod.metadata.owner_references.iter().flatten();
    let is_running = pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running");
    let system = pod.metadata.namespace.as_deref() == Some("kube-system");
    is_running
        && !system
        && pod.metadata.deletion_timestamp.is_none()
        && owners.into_iter().any(|o| o.controller == Some(true))
}

impl FaultInjector<'_> {
    /// Resolves a fault to its current target. The inner error is the reason to skip the fault.
    ///
    /// # Errors
    /// An API request fails, or the target cannot be resolved.
    pub async fn select_target(
        &self,
        fault: &FaultSpec,
        leader: Option<&str>,
        masters: &[String],
    ) -> anyhow::Result<Result<FaultTarget, String>> {
        let resolve_host =
            |who: &HostSelector| resolve(who, leader, masters).with_context(|| format!("no host matches {who}"));
        Ok(match fault {
            FaultSpec::Kill { who } => Ok(FaultTarget::Process(resolve_host(who)?)),
            FaultSpec::HostLoss { who } => {
                let host = resolve_host(who)?;
                self.budget_violation(&host).await?.map_or(Ok(FaultTarget::Host(host)), Err)
            }
            FaultSpec::Unplug { who } => {
                let host = resolve_host(who)?;
                self.budget_violation(&host).await?.map_or(Ok(FaultTarget::Link(host)), Err)
            }
            FaultSpec::Transfer { .. } => Ok(FaultTarget::Leadership),
            FaultSpec::DeletePod { pick } => {
                let mut pods: Vec<Pod> = items(&self.api.read("/api/v1/pods").await?);
                let budgets = self.budgets().await?;
                pods.retain(|pod| is_replaceable(pod) && violation(&[pod], &budgets).is_none());
                let index = usize::try_from(*pick).unwrap_or_default().checked_rem(pods.len());
                let pod = index.and_then(|index| pods.get(index)).map(|pod| FaultTarget::Pod(PodTarget::from_pod(pod)));
                pod.ok_or_else(|| {
                    "no running pod has a controller and a disruption budget that allows its deletion".to_owned()
                })
            }
            other => bail!("fault {} is not supported by `chaos run`", other.kind()),
        })
    }

    /// The disruption budgets to respect.
    async fn budgets(&self) -> anyhow::Result<Vec<PodDisruptionBudget>> {
        if self.ignore_budgets {
            return Ok(Vec::new());
        }
        Ok(items(&self.api.read("/apis/policy/v1/poddisruptionbudgets").await?))
    }

    /// Why disruption budgets forbid losing this node, if they do.
    async fn budget_violation(&self, host: &str) -> anyhow::Result<Option<String>> {
        let pods: Vec<Pod> =
            items(&self.api.read(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{host}")).await?);
        Ok(violation(&pods.iter().collect::<Vec<_>>(), &self.budgets().await?))
    }

    fn cluster(&self) -> anyhow::Result<&LocalCluster> {
        match self.access {
            HostAccess::Local(cluster) => Ok(cluster),
            HostAccess::Via(_) | HostAccess::ApiOnly => bail!("cannot access the hosts of a remote cluster"),
        }
    }

    /// Injects the fault. A remote fault reverts itself after `length`; its handle is returned.
    ///
    /// # Errors
    /// The injection failed.
    pub async fn inject(&self, target: &FaultTarget, length: Duration) -> anyhow::Result<Option<RemoteFault>> {
        match (self.access, target) {
            (HostAccess::Via(via), FaultTarget::Process(host)) => {
                via.inject(host, HostFault::Kill, length).await.map(Some)
            }
            (HostAccess::Via(via), FaultTarget::Host(host)) => {
                via.inject(host, HostFault::Loss, length).await.map(Some)
            }
            (HostAccess::Via(via), FaultTarget::Link(host)) => via.inject(host, HostFault::Cut, length).await.map(Some),
            _ => self.inject_locally(target).await.map(|()| None),
        }
    }

    async fn inject_locally(&self, target: &FaultTarget) -> anyhow::Result<()> {
        match target {
            FaultTarget::Process(host) => {
                let cluster = self.cluster()?;
                HostProcess::new(cluster, cluster_dir::host(cluster, host)?, &Namespaces::default())?.kill_process()?;
            }
            FaultTarget::Host(host) => {
                let cluster = self.cluster()?;
                let host = cluster_dir::host(cluster, host)?;
                heal::power_off(cluster, host, &Namespaces::default(), &Links::new()?).await?;
            }
            FaultTarget::Link(host) => self.set_link(host, false).await?,
            FaultTarget::Leadership => {
                drop(request_change(self.api, &json!({ "change": "transfer", "to": null })).await?)
            }
            FaultTarget::Pod(PodTarget { namespace, name, uid, grace_seconds }) => {
                let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
                let options = json!({
                    "kind": "DeleteOptions", "apiVersion": "v1",
                    "gracePeriodSeconds": grace_seconds, "preconditions": { "uid": uid },
                });
                self.api.write(Method::DELETE, &path, "application/json", &options).await?;
            }
        }
        Ok(())
    }

    async fn set_link(&self, host: &str, connected: bool) -> anyhow::Result<()> {
        let cluster = self.cluster()?;
        Ok(Links::new()?.set_connected(&cluster.link_name(cluster_dir::host(cluster, host)?), connected).await?)
    }

    /// Reverts the fault, or waits for a remote one to end.
    ///
    /// # Errors
    /// The fault could not be reverted.
    pub async fn revert(&self, target: &FaultTarget, remote: Option<RemoteFault>) -> anyhow::Result<()> {
        if let (HostAccess::Via(via), Some(fault)) = (self.access, remote) {
            return via.wait_for_revert(fault, RECOVERY_TIMEOUT).await;
        }
        match target {
            FaultTarget::Process(host) | FaultTarget::Host(host) => {
                let (cluster, namespaces) = (self.cluster()?, Namespaces::default());
                let host = cluster_dir::host(cluster, host)?;
                heal::ensure_network(cluster, [host], &namespaces, &Links::new()?).await?;
                heal::ensure_process(cluster, host, &namespaces).map(drop)
            }
            FaultTarget::Link(host) => self.set_link(host, true).await,
            FaultTarget::Leadership | FaultTarget::Pod(..) => Ok(()),
        }
    }

    /// Waits until every host is ready.
    ///
    /// # Errors
    /// A host is not ready in time.
    pub async fn wait_until_recovered(&self) -> anyhow::Result<()> {
        let cluster = match self.access {
            HostAccess::Local(cluster) => cluster,
            HostAccess::Via(via) => return via.wait_until_ready(self.api, RECOVERY_TIMEOUT).await,
            HostAccess::ApiOnly => return Ok(()),
        };
        let (namespaces, progress) = (Namespaces::default(), Progress::new());
        wait::masters(cluster, self.api, &namespaces, RECOVERY_TIMEOUT, &progress).await?;
        wait::nodes(cluster, self.api, &namespaces, RECOVERY_TIMEOUT, &progress).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_with_an_identity_is_never_deleted_by_force() -> anyhow::Result<()> {
        for (kind, grace_seconds) in [("StatefulSet", 1), ("ReplicaSet", 0)] {
            let owner = json!({ "apiVersion": "apps/v1", "kind": kind, "name": "x", "uid": "u", "controller": true });
            let pod: Pod = serde_json::from_value(json!({ "metadata": { "ownerReferences": [owner] } }))?;
            assert_eq!(PodTarget::from_pod(&pod).grace_seconds, grace_seconds, "{kind}");
        }
        Ok(())
    }
}
