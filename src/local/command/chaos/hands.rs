//! Does to a cluster what a schedule names, and undoes it.

use super::budgets::forbid;
use super::strike::Blow;
use super::via::{Struck, Via};
use crate::command::progress::Progress;
use crate::command::{heal, members, wait};
use crate::host::HostProcess;
use crate::net::{Links, Namespaces};
use crate::plan::LocalCluster;
use anyhow::{Context, bail};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::config::Role;
use raftsman_cli::connect::Cluster;
use raftsman_cli::members::ask;
use raftsman_trial::record::Touch;
use raftsman_trial::schedule::{Spec, Who, resolve};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::Duration;

/// Hosts that were started again are at work by then, also on a machine that has too much to do.
const PATIENCE: Duration = Duration::from_secs(180);

/// How a cluster's hosts are got at.
pub enum Reach {
    /// They are on this machine.
    Here(Box<LocalCluster>),
    /// By a command of the user's.
    Via(Via),
    /// Not at all: there is only the API.
    Api,
}

impl Reach {
    /// The nodes that can be hit.
    pub fn nodes(&self) -> Vec<String> {
        match self {
            Self::Here(cluster) => cluster.of(Role::Node).map(|host| host.name.clone()).collect(),
            Self::Via(via) => via.nodes.clone(),
            Self::Api => Vec::new(),
        }
    }
}

/// What faults are done with.
pub struct Hands<'a> {
    /// The cluster's hosts.
    pub reach: &'a Reach,
    /// Its API.
    pub api: &'a Cluster,
    /// Nodes go whatever disruption budgets say.
    pub regardless: bool,
}

/// What a fault is about to hit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hit {
    /// A host's own process.
    Process(String),
    /// A host with everything on it.
    Host(String),
    /// A host's link.
    Link(String),
    /// Whoever leads.
    Leadership,
    /// One pod.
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
    fn of(pod: &Pod) -> Self {
        let [namespace, name, uid] =
            [&pod.metadata.namespace, &pod.metadata.name, &pod.metadata.uid].map(|it| it.clone().unwrap_or_default());
        // A forced deletion would let the replacement of a pod with an identity start while the old one still writes.
        Self { namespace, name, uid, grace_seconds: raftsman_api::fencing::has_identity(pod).into() }
    }
}

impl Hit {
    /// In words.
    pub fn describe(&self) -> String {
        match self {
            Self::Process(host) => format!("the process of {host} killed"),
            Self::Host(host) => format!("host {host} lost with everything on it"),
            Self::Link(host) => format!("host {host} off the network"),
            Self::Leadership => "the leadership handed over".to_owned(),
            Self::Pod(PodTarget { namespace, name, .. }) => format!("pod {namespace}/{name} killed"),
        }
    }

    /// What it may disturb.
    pub fn touch(&self) -> Touch {
        match self {
            Self::Process(host) => Touch::of_process(host),
            Self::Host(host) | Self::Link(host) => Touch::of(&[host]),
            Self::Leadership => Touch { api: true, ..Touch::default() },
            Self::Pod(..) => Touch { pods: true, ..Touch::default() },
        }
    }

    /// It goes on until it is undone.
    pub fn lasts(&self) -> bool {
        !matches!(self, Self::Leadership | Self::Pod(..))
    }
}

fn items<T: DeserializeOwned>(list: &Value) -> Vec<T> {
    let read = |item: &Value| serde_json::from_value(item.clone()).ok();
    list["items"].as_array().into_iter().flatten().filter_map(read).collect()
}

/// A pod that runs, and that its controller will replace.
fn is_replaceable(pod: &Pod) -> bool {
    let owners = pod.metadata.owner_references.iter().flatten();
    let runs = pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running");
    let system = pod.metadata.namespace.as_deref() == Some("kube-system");
    runs && !system
        && pod.metadata.deletion_timestamp.is_none()
        && owners.into_iter().any(|o| o.controller == Some(true))
}

impl Hands<'_> {
    /// Whom a fault would hit now. The inner error is why that is not to be done.
    ///
    /// # Errors
    /// The cluster does not tell.
    pub async fn aim(
        &self,
        fault: &Spec,
        leader: Option<&str>,
        masters: &[String],
    ) -> anyhow::Result<Result<Hit, String>> {
        let named = |who: &Who| resolve(who, leader, masters).with_context(|| format!("nobody is {who}"));
        Ok(match fault {
            Spec::Kill { who } => Ok(Hit::Process(named(who)?)),
            Spec::HostLoss { who } => {
                let host = named(who)?;
                self.spared(&host).await?.map_or(Ok(Hit::Host(host)), Err)
            }
            Spec::Unplug { who } => {
                let host = named(who)?;
                self.spared(&host).await?.map_or(Ok(Hit::Link(host)), Err)
            }
            Spec::Transfer { .. } => Ok(Hit::Leadership),
            Spec::DeletePod { pick } => {
                let mut pods: Vec<Pod> = items(&self.api.read("/api/v1/pods").await?);
                let budgets = self.budgets().await?;
                pods.retain(|pod| is_replaceable(pod) && forbid(&[pod], &budgets).is_none());
                let at = usize::try_from(*pick).unwrap_or_default().checked_rem(pods.len());
                let pod = at.and_then(|at| pods.get(at)).map(|pod| Hit::Pod(PodTarget::of(pod)));
                pod.ok_or_else(|| "no pod of a controller runs whose disruption budget lets it go".to_owned())
            }
            other => bail!("{} is not for people's applications", other.kind()),
        })
    }

    /// The disruption budgets to respect.
    async fn budgets(&self) -> anyhow::Result<Vec<PodDisruptionBudget>> {
        if self.regardless {
            return Ok(Vec::new());
        }
        Ok(items(&self.api.read("/apis/policy/v1/poddisruptionbudgets").await?))
    }

    /// Why a node is to stay: its pods are needed.
    async fn spared(&self, host: &str) -> anyhow::Result<Option<String>> {
        let pods: Vec<Pod> =
            items(&self.api.read(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{host}")).await?);
        Ok(forbid(&pods.iter().collect::<Vec<_>>(), &self.budgets().await?))
    }

    fn cluster(&self) -> anyhow::Result<&LocalCluster> {
        match self.reach {
            Reach::Here(cluster) => Ok(cluster),
            Reach::Via(_) | Reach::Api => bail!("the hosts of a cluster that is not on this machine are out of reach"),
        }
    }

    /// Does it; another machine is told how long it is to last, and what goes on there is given.
    ///
    /// # Errors
    /// It could not be done.
    pub async fn strike(&self, hit: &Hit, length: Duration) -> anyhow::Result<Option<Struck>> {
        match (self.reach, hit) {
            (Reach::Via(via), Hit::Process(host)) => via.strike(host, Blow::Kill, length).await.map(Some),
            (Reach::Via(via), Hit::Host(host)) => via.strike(host, Blow::Loss, length).await.map(Some),
            (Reach::Via(via), Hit::Link(host)) => via.strike(host, Blow::Cut, length).await.map(Some),
            _ => self.strike_from_here(hit).await.map(|()| None),
        }
    }

    async fn strike_from_here(&self, hit: &Hit) -> anyhow::Result<()> {
        match hit {
            Hit::Process(host) => {
                let cluster = self.cluster()?;
                HostProcess::of(cluster, members::host(cluster, host)?, &Namespaces::default())?.kill_process()?;
            }
            Hit::Host(host) => {
                let cluster = self.cluster()?;
                let host = members::host(cluster, host)?;
                heal::power_off(cluster, host, &Namespaces::default(), &Links::here()?).await?;
            }
            Hit::Link(host) => self.link(host, false).await?,
            Hit::Leadership => drop(ask(self.api, &json!({ "change": "transfer", "to": null })).await?),
            Hit::Pod(PodTarget { namespace, name, uid, grace_seconds }) => {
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

    async fn link(&self, host: &str, connected: bool) -> anyhow::Result<()> {
        let cluster = self.cluster()?;
        Ok(Links::here()?.connect(&cluster.link(members::host(cluster, host)?), connected).await?)
    }

    /// Undoes it.
    ///
    /// # Errors
    /// It could not be undone.
    pub async fn mend(&self, hit: &Hit, elsewhere: Option<Struck>) -> anyhow::Result<()> {
        if let (Reach::Via(via), Some(struck)) = (self.reach, elsewhere) {
            return via.over(struck, PATIENCE).await;
        }
        match hit {
            Hit::Process(host) | Hit::Host(host) => {
                let (cluster, namespaces) = (self.cluster()?, Namespaces::default());
                let host = members::host(cluster, host)?;
                heal::network(cluster, [host], &namespaces, &Links::here()?).await?;
                heal::process(cluster, host, &namespaces).map(drop)
            }
            Hit::Link(host) => self.link(host, true).await,
            Hit::Leadership | Hit::Pod(..) => Ok(()),
        }
    }

    /// Until every host is at work.
    ///
    /// # Errors
    /// Who is not.
    pub async fn whole(&self) -> anyhow::Result<()> {
        let cluster = match self.reach {
            Reach::Here(cluster) => cluster,
            Reach::Via(via) => return via.whole(self.api, PATIENCE).await,
            Reach::Api => return Ok(()),
        };
        let (namespaces, progress) = (Namespaces::default(), Progress::new());
        wait::masters(cluster, self.api, &namespaces, PATIENCE, &progress).await?;
        wait::nodes(cluster, self.api, &namespaces, PATIENCE, &progress).await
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
            assert_eq!(PodTarget::of(&pod).grace_seconds, grace_seconds, "{kind}");
        }
        Ok(())
    }
}
