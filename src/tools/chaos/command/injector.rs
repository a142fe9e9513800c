//! Injects the faults of a schedule into a cluster, and reverts them.

use super::agent::AgentFault;
use super::aim::{Candidate, FaultTarget, Snapshot, choose};
use super::application::Application;
use super::coverage::Coverage;
use super::explain::InjectedFault;
use super::hosts::{ActiveFault, HostAccess};
use super::interrupt::Interrupt;
use super::inventory::{Inventory, OwnedPod, elements};
use super::kinds::FaultKind;
use super::reference::Reference;
use super::step::Step;
use super::strike::HostFault;
use super::testbed::Testbed;
use super::{maintenance, progress};
use crate::record::FaultSpan;
use anyhow::Context;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_apimachinery::selector::Selector;
use raftsman_cli::members::request_change;
use raftsman_decode::decoded;
use raftsman_util::error::error_chain;
use serde_json::json;
use std::sync::Arc;
use std::time::Instant;

pub const NO_CANDIDATE: &str = "no running target matches";

pub struct FaultInjector {
    pub testbed: Testbed,
    pub inventory: Arc<Inventory>,
    pub application: Application,
    /// Whether node faults aim at the application's pods, and the run must hit one.
    pub has_targets: bool,
    /// Whether to kill nodes and pods despite disruption budgets.
    pub ignore_budgets: bool,
}

/// The changes to undo after an injection, also one that failed halfway.
#[derive(Default)]
struct Changes {
    hosts: ActiveFault,
    agent: Option<AgentFault>,
    cordoned: Option<String>,
}

impl FaultInjector {
    pub async fn target_pods(&self) -> anyhow::Result<Vec<OwnedPod>> {
        let mut pods = self.inventory.pods(self.application.namespace()).await?;
        pods.retain(|pod| self.application.includes(pod));
        Ok(pods)
    }

    pub async fn budgets(&self, namespace: Option<&str>) -> anyhow::Result<Vec<PodDisruptionBudget>> {
        let scope = namespace.map(|namespace| format!("namespaces/{namespace}/")).unwrap_or_default();
        let list = self.testbed.api.read(&format!("/apis/policy/v1/{scope}poddisruptionbudgets")).await?;
        elements(&list["items"]).iter().map(|item| Ok(decoded(item.to_string().as_bytes())?)).collect()
    }

    /// What the step could hit now.
    pub async fn candidates(&self, step: &Step, leader: Option<String>) -> anyhow::Result<Vec<Candidate>> {
        let mut snapshot = Snapshot { leader, ..Snapshot::default() };

        if step.fault.is_aimed() || matches!(step.fault, FaultKind::MasterLoss | FaultKind::ZoneLoss) {
            // A host fault must respect the budgets of every namespace.
            let namespace = self.application.namespace().filter(|_| step.fault.needs_only_api());
            snapshot.pods = self.inventory.pods(namespace).await?;
            if !self.ignore_budgets {
                snapshot.budgets = self.budgets(namespace).await?;
            }

            let is_target = |pod: &OwnedPod| pod.is_running() && self.application.includes(pod);
            snapshot.targets = snapshot.pods.iter().filter(|&pod| is_target(pod)).cloned().collect();
            snapshot.aimed = match &step.target {
                Some(target) => Some(self.inventory.pods_of(target).await?.into_iter().filter(is_target).collect()),
                None => (self.has_targets || step.selector.is_some()).then(|| snapshot.targets.clone()),
            };
            if let (Some(selector), Some(aimed)) = (&step.selector, &mut snapshot.aimed) {
                let selector = Selector::parse(selector)?;
                aimed.retain(|pod| selector.matches_object(&pod.object));
            }
            if step.fault == FaultKind::Drain && !self.has_targets {
                snapshot.targets = snapshot.aimed.clone().unwrap_or_default();
            }
        }

        Ok(snapshot.candidates(step, &self.testbed.topology))
    }

    /// Replaces a step's `selector` by the pod that it means now, because the next fault may move a role to another pod.
    pub async fn pin(&self, step: &Step) -> Step {
        let pod_kill = Step { fault: FaultKind::PodKill, ..step.clone() };
        let candidates = match step.selector {
            Some(_) => self.candidates(&pod_kill, None).await.unwrap_or_default(),
            None => Vec::new(),
        };

        // Without a match, the step is left to report that itself.
        let index = step.pick.unwrap_or_default().checked_rem(candidates.len());
        let Some(FaultTarget::Pod(pod)) = index.map(|index| &candidates[index].target) else { return step.clone() };

        let namespace = Some(pod.namespace().to_owned());
        let target = Reference { namespace, kind: "pod".to_owned(), name: pod.name().to_owned() };
        Step { target: Some(target), selector: None, pick: None, ..step.clone() }
    }

    /// Injects one fault, and reverts it after its duration or an interrupt. See [`choose`] for `coverage`.
    pub async fn run(
        &self,
        step: &Step,
        leader: Option<String>,
        coverage: Option<&Coverage>,
        start: Instant,
        interrupt: &Interrupt,
    ) -> InjectedFault {
        let chosen = self.candidates(step, leader.clone()).await.map(|candidates| choose(candidates, step, coverage));

        let name = step.fault.flag_name();
        let now = start.elapsed();
        let announce = |text: &str| progress::say(&format!("{:6.1} s  {name}: {text}", now.as_secs_f64()));
        let mut pods = Vec::new();
        let mut span = FaultSpan {
            kind: step.fault.recorded_name(),
            alias: Some(name.clone()),
            description: name.clone(),
            started: now,
            injected: now,
            ..FaultSpan::default()
        };

        match chosen {
            Err(error) => span.error = Some(error_chain(error.as_ref())),
            Ok(None) => span.skipped = Some(NO_CANDIDATE.to_owned()),
            Ok(Some(Candidate { objection: Some(objection), .. })) => span.skipped = Some(objection),
            Ok(Some(candidate)) => {
                span.description = candidate.describe(step);
                span.impact = candidate.target.impact();
                span.targets = span.impact.hosts.clone();
                span.silences = !span.targets.is_empty() && step.fault != FaultKind::Drain;
                span.hit_leader = span.silences && leader.is_some_and(|leader| span.targets.contains(&leader));
                announce(&format!("{}{}", span.description, if span.hit_leader { " (the leader)" } else { "" }));

                let mut changes = Changes::default();
                let mut outcome = self.inject(&candidate.target, step, &mut changes).await;
                span.injected = start.elapsed();
                if outcome.is_ok() {
                    let holding = self.hold(&candidate, step, changes.agent.as_mut());
                    outcome = interrupt.or_cancel(holding).await.unwrap_or(Ok(()));
                    if outcome.is_ok() || step.fault != FaultKind::Drain {
                        pods = candidate.pods;
                    }
                }
                if changes.agent.as_ref().is_some_and(AgentFault::ended_early) {
                    span.description.push_str("; ended early with its pod, its agent or the masters");
                    announce(&span.description);
                }

                let reverted = self.revert(&candidate.target, changes).await;
                span.error = outcome.and(reverted).err().map(|error| error_chain(error.as_ref()));
            }
        }
        span.healed = Some(start.elapsed());

        if let Some(reason) = &span.skipped {
            announce(&format!("skipped, {reason}"));
        }
        if let Some(error) = &span.error {
            announce(&format!("failed, {error}"));
        }
        InjectedFault { kind: step.fault, span, pods, peer: step.peer.clone() }
    }

    /// Access to the hosts of the cluster that the fault hits.
    fn access_for(&self, target: &FaultTarget) -> anyhow::Result<&HostAccess> {
        let (FaultTarget::Cluster(name) | FaultTarget::ClusterNetwork(name)) = target else {
            return Ok(&self.testbed.access);
        };
        let member = self.testbed.members.iter().find(|member| member.name == *name);
        Ok(&member.with_context(|| format!("there is no cluster {name}"))?.access)
    }

    async fn inject(&self, target: &FaultTarget, step: &Step, changes: &mut Changes) -> anyhow::Result<()> {
        let api = &self.testbed.api;
        let access = self.access_for(target)?;
        let length = step.length();
        let active = &mut changes.hosts;

        match target {
            // A service manager would restart killed masters at once.
            FaultTarget::Quorum(hosts) if matches!(access, HostAccess::Via(_)) => {
                access.inject(hosts, HostFault::Cut, length, active).await?;
            }
            FaultTarget::Process(_) | FaultTarget::Quorum(_) => {
                access.inject(target.hosts(), HostFault::Kill, length, active).await?;
            }
            FaultTarget::Host(_) | FaultTarget::Zone(_) => {
                access.inject(target.hosts(), HostFault::Loss, length, active).await?;
            }
            FaultTarget::Link(_) => access.inject(target.hosts(), HostFault::Cut, length, active).await?,
            FaultTarget::Cluster(_) => access.inject(&access.hosts(), HostFault::Loss, length, active).await?,
            FaultTarget::ClusterNetwork(_) => access.isolate(length, active).await?,
            FaultTarget::Leadership => {
                request_change(api, &json!({ "change": "transfer", "to": null })).await?;
            }
            FaultTarget::Drain(node) if maintenance::is_cordoned(api, node).await? => {}
            FaultTarget::Drain(node) => {
                changes.cordoned = Some(node.clone());
                maintenance::set_cordoned(api, node, true).await?;
            }
            FaultTarget::Rollout(workload) => maintenance::restart(&self.inventory, workload).await?,
            FaultTarget::Pod(pod) if step.fault == FaultKind::PodKill => maintenance::kill(api, pod).await?,
            FaultTarget::Pod(pod) => {
                let fault = AgentFault::start(&self.inventory, pod, step).await?;
                changes.agent = (!step.fault.is_instant()).then_some(fault);
            }
        }
        Ok(())
    }

    /// Returns when the fault is due to end. Safe to cancel.
    async fn hold(&self, candidate: &Candidate, step: &Step, agent: Option<&mut AgentFault>) -> anyhow::Result<()> {
        if let Some(fault) = agent {
            let _ = tokio::time::timeout(step.length(), fault.keep_alive(&self.testbed.api)).await;
            return Ok(());
        }

        let api = &self.testbed.api;
        let end = tokio::time::sleep(step.length());
        match &candidate.target {
            FaultTarget::Rollout(workload) => maintenance::wait_for_rollout(&self.inventory, workload).await?,
            FaultTarget::Drain(_) => {
                maintenance::evict(api, &candidate.pods, step.length()).await?;
                end.await;
            }
            _ if step.fault.is_instant() => {}
            _ => end.await,
        }

        if step.fault.is_graceful() {
            maintenance::wait_for_termination(api, &candidate.pods).await?;
        }
        Ok(())
    }

    async fn revert(&self, target: &FaultTarget, changes: Changes) -> anyhow::Result<()> {
        let api = &self.testbed.api;
        if let Some(fault) = changes.agent {
            fault.stop(api).await?;
        }
        if let Some(node) = changes.cordoned {
            let uncordoned = maintenance::set_cordoned(api, &node, false).await;
            uncordoned.with_context(|| format!("run `kubectl uncordon {node}`"))?;
        }
        self.access_for(target)?.revert(changes.hosts).await
    }
}
