//! Injects the faults of a schedule into a cluster, and reverts them.

use super::application::Application;
use super::budgets::violation;
use super::hosts::{ActiveFault, HostAccess};
use super::members::MemberCluster;
use super::strike::HostFault;
use super::zones::Zone;
use crate::record::FaultImpact;
use crate::schedule::{FaultSpec, HostSelector, resolve};
use anyhow::{Context, bail};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::fencing::{has_grant, has_identity};
use raftsman_cli::members::request_change;
use raftsman_client::connect::Cluster;
use raftsman_decode::{FromJson, decoded};
use serde_json::{Value, json};
use std::time::Duration;

/// Injects and reverts faults.
pub struct FaultInjector<'a> {
    pub access: &'a HostAccess,
    pub api: &'a Cluster,
    /// Whether to kill nodes and pods despite disruption budgets.
    pub ignore_budgets: bool,
    pub zones: &'a [Zone],
    pub members: &'a [MemberCluster],
    /// Limits pod faults to its pods. `None` without `-f`.
    pub application: Option<Application>,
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
    Zone(Zone),
    /// All hosts of a cluster.
    Cluster(String),
    /// A cluster's connection to everything else.
    ClusterNetwork(String),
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
            Self::Zone(Zone { name, hosts }) => format!("zone {name} lost with hosts {}", hosts.join(", ")),
            Self::Cluster(name) => format!("cluster {name} lost with all its hosts"),
            Self::ClusterNetwork(name) => format!("cluster {name} disconnected"),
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
            Self::Zone(zone) => FaultImpact {
                hosts: zone.hosts.iter().cloned().collect(),
                api: true,
                pods: true,
                ..FaultImpact::default()
            },
            Self::Pod(..) | Self::Cluster(_) | Self::ClusterNetwork(_) => {
                FaultImpact { pods: true, ..FaultImpact::default() }
            }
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
                self.budget_violation(std::slice::from_ref(&host)).await?.map_or(Ok(FaultTarget::Host(host)), Err)
            }
            FaultSpec::Unplug { who } => {
                let host = resolve_host(who)?;
                self.budget_violation(std::slice::from_ref(&host)).await?.map_or(Ok(FaultTarget::Link(host)), Err)
            }
            FaultSpec::ZoneLoss { zone } => {
                let found = self.zones.iter().find(|known| known.name == *zone);
                let zone = found.with_context(|| format!("there is no zone {zone}"))?;
                self.budget_violation(&zone.hosts).await?.map_or(Ok(FaultTarget::Zone(zone.clone())), Err)
            }
            FaultSpec::ClusterLoss { cluster } => Ok(FaultTarget::Cluster(cluster.clone())),
            FaultSpec::ClusterCut { cluster } => Ok(FaultTarget::ClusterNetwork(cluster.clone())),
            FaultSpec::Transfer { .. } => Ok(FaultTarget::Leadership),
            FaultSpec::DeletePod { pick } => {
                let mut pods = self.target_pods().await?;
                let budgets = self.budgets().await?;
                pods.retain(|pod| is_replaceable(pod) && violation(&[pod], &budgets).is_none());
                let index = usize::try_from(*pick).unwrap_or_default().checked_rem(pods.len());
                let pod = index.and_then(|index| pods.get(index)).map(|pod| FaultTarget::Pod(PodTarget::from_pod(pod)));
                pod.ok_or_else(|| {
                    let scope = if self.application.is_some() { " of the objects of -f" } else { "" };
                    format!("no running pod{scope} has a controller and a disruption budget that allows its deletion")
                })
            }
            other => bail!("fault {} is not supported by `chaos run`", other.kind()),
        })
    }

    /// The application's pods, or all pods if the run has no application.
    ///
    /// # Errors
    /// An API request fails.
    pub async fn target_pods(&self) -> anyhow::Result<Vec<Pod>> {
        let pods: Vec<Pod> = items(&self.api.read("/api/v1/pods").await?);

        match &self.application {
            Some(application) => application.select(self.api, pods).await,
            None => Ok(pods),
        }
    }

    /// The disruption budgets to respect.
    async fn budgets(&self) -> anyhow::Result<Vec<PodDisruptionBudget>> {
        if self.ignore_budgets {
            return Ok(Vec::new());
        }
        Ok(items(&self.api.read("/apis/policy/v1/poddisruptionbudgets").await?))
    }

    /// Why disruption budgets forbid losing these hosts, if they do.
    async fn budget_violation(&self, hosts: &[String]) -> anyhow::Result<Option<String>> {
        let mut pods: Vec<Pod> = Vec::new();
        for host in hosts {
            let list = self.api.read(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{host}")).await?;
            pods.extend(items::<Pod>(&list));
        }
        Ok(violation(&pods.iter().collect::<Vec<_>>(), &self.budgets().await?))
    }

    /// Access to the hosts of the cluster that the fault hits.
    fn access_for(&self, target: &FaultTarget) -> anyhow::Result<&HostAccess> {
        let (FaultTarget::Cluster(name) | FaultTarget::ClusterNetwork(name)) = target else { return Ok(self.access) };
        let member = self.members.iter().find(|member| member.name == *name);
        Ok(&member.with_context(|| format!("there is no cluster {name}"))?.access)
    }

    /// Injects the fault, and notes in `active` what must be reverted. A remote fault reverts itself after `length`.
    ///
    /// # Errors
    /// The injection failed.
    pub async fn inject(&self, target: &FaultTarget, length: Duration, active: &mut ActiveFault) -> anyhow::Result<()> {
        let access = self.access_for(target)?;
        let (hosts, fault) = match target {
            FaultTarget::Process(host) => (vec![host.clone()], HostFault::Kill),
            FaultTarget::Host(host) => (vec![host.clone()], HostFault::Loss),
            FaultTarget::Link(host) => (vec![host.clone()], HostFault::Cut),
            FaultTarget::Zone(zone) => (zone.hosts.clone(), HostFault::Loss),
            FaultTarget::Cluster(_) => (access.hosts(), HostFault::Loss),
            FaultTarget::ClusterNetwork(_) => return access.isolate(length, active).await,
            FaultTarget::Leadership => {
                request_change(self.api, &json!({ "change": "transfer", "to": null })).await?;
                return Ok(());
            }
            FaultTarget::Pod(pod) => return self.delete_pod(pod).await,
        };
        access.inject(&hosts, fault, length, active).await
    }

    async fn delete_pod(&self, pod: &PodTarget) -> anyhow::Result<()> {
        let PodTarget { namespace, name, uid, grace_seconds } = pod;
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        let options = json!({
            "kind": "DeleteOptions", "apiVersion": "v1",
            "gracePeriodSeconds": grace_seconds, "preconditions": { "uid": uid },
        });
        self.api.write(Method::DELETE, &path, "application/json", &options).await?;
        Ok(())
    }

    /// Reverts the fault, or waits for a remote one to end.
    ///
    /// # Errors
    /// The fault could not be reverted.
    pub async fn revert(&self, target: &FaultTarget, active: ActiveFault) -> anyhow::Result<()> {
        self.access_for(target)?.revert(active).await
    }

    /// Waits until every host of every cluster is ready.
    ///
    /// # Errors
    /// A host is not ready in time.
    pub async fn wait_until_recovered(&self) -> anyhow::Result<()> {
        for member in self.members {
            member.access.wait_until_ready(&member.api).await.with_context(|| format!("cluster {}", member.name))?;
        }
        self.access.wait_until_ready(self.api).await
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
