//! Carries out the steps of a plan, and stops at the first failure.

mod pods;
mod rollback;
mod scripts;
mod verify;
mod wait;

pub use scripts::reset as reset_script;

use crate::inventory;
use crate::observe::{node_state, observe_cluster, read_members};
use crate::plan::{Cleanup, HostChange, ManifestChange, Removal, Step, master_addresses};
use crate::progress::warn;
use crate::session::{AdminAccess, Session, in_parallel};
use anyhow::{Context, Result, anyhow, bail, ensure};
use http::Method;
use raftsman_cli::masters::{MasterEndpoint, Restart, RollingRestart, Roster, probe_masters};
use raftsman_cli::members::{MEMBERS_PATH, request_change};
use raftsman_cli::volume::Disruption;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::format_error;
use raftsman_config::{HostEntry, Role};
use raftsman_pki::HostProfile;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use wait::Wait;

/// A restart that this run has made.
#[derive(Clone, Default)]
struct Restarted {
    /// Unix seconds on the host. A Node status from before then is the old process's.
    at: i64,
    removed_labels: Vec<String>,
}

pub struct Executor<'a> {
    session: &'a Session<'a>,
    admin: &'a AdminAccess,
    api: &'a Cluster,
    timeout: Duration,
    restarted: Mutex<BTreeMap<String, Restarted>>,
}

impl<'a> Executor<'a> {
    pub fn new(session: &'a Session<'a>, admin: &'a AdminAccess, timeout: Duration) -> Self {
        Self { session, admin, api: &admin.api, timeout, restarted: Mutex::default() }
    }

    pub async fn execute(&self, steps: &[Step]) -> Result<()> {
        for step in steps {
            match step {
                Step::CopyManifests(changes) => on_all(changes.iter().map(|it| self.copy_manifests(it))).await?,
                Step::Apply(changes) => on_all(changes.iter().map(|change| self.apply(change, 0))).await?,
                Step::AwaitQuorum => self.await_quorum().await?,
                Step::AwaitReady(hosts) => on_all(hosts.iter().map(|name| self.await_ready(name))).await?,
                Step::Record(hosts) => {
                    self.retry("cluster", || inventory::record(self.api, &self.admin.inventory_key, hosts)).await?
                }
                Step::Taint(change) => self.retry(&change.node, || change.apply(self.api)).await?,
                Step::RollMasters(changes) => self.roll_masters(changes).await?,
                Step::AddMaster(change) => self.add_master(change).await?,
                Step::RollNode(change) => self.roll_node(change).await?,
                Step::AddNodes(changes) => on_all(changes.iter().map(|change| self.add(change))).await?,
                Step::Remove(removal) => self.remove(removal).await.with_context(|| removal.name.clone())?,
            }
        }
        Ok(())
    }

    fn report(&self, subject: &str, message: &str) {
        self.session.progress.report(subject, message);
    }

    /// Repeats `attempt` until it succeeds or the timeout expires.
    async fn retry<T, F: Future<Output = Result<T>>>(&self, subject: &str, attempt: impl Fn() -> F) -> Result<T> {
        let mut wait = Wait::new(subject, self.session.progress, self.timeout);
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(reason) => wait.retry(reason).await?,
            }
        }
    }

    fn entry(&self, name: &str) -> Result<&'a HostEntry> {
        let hosts = &self.session.input.file.hosts;
        hosts.iter().find(|host| host.name == name).with_context(|| format!("{name} is not in the cluster file"))
    }

    async fn copy_manifests(&self, change: &ManifestChange) -> Result<()> {
        let master = &change.master;
        let script = scripts::copy_manifests(self.session.input, change);
        self.session.remote(master)?.run(&script).await.with_context(|| format!("{master}: manifests"))?;
        self.report(master, "manifests updated");
        Ok(())
    }

    /// A new host's certificate is dated after `revoked_until` (Unix milliseconds).
    async fn apply(&self, change: &HostChange, revoked_until: i64) -> Result<()> {
        let name = change.name();
        let file = &self.session.input.file;

        let mut keys = if change.is_new || change.gains_node_role {
            self.admin.authority.host_files(&HostProfile::for_host(file, self.entry(name)?), revoked_until)?
        } else {
            BTreeMap::new()
        };
        if change.gains_node_role {
            keys.retain(|file, _| file.starts_with("host."));
        }
        if change.config.joined {
            // As after a join, a master fetches these from the others. This run's sa.key may predate a rotation.
            keys.retain(|file, _| file != "ca.key" && file != "sa.key");
        }

        let script = scripts::apply(change, &file.config_dir, &keys)?;
        let output = match self.session.remote(name)?.run(&script).await {
            Ok(output) => output,
            Err(error) => return Err(self.with_log(name, error.into()).await),
        };

        if !change.restart {
            self.report(name, "updated");
            return Ok(());
        }

        let at = output.trim().parse().with_context(|| format!("{name}: unexpected output {output:?}"))?;
        let restarted = Restarted { at, removed_labels: change.removed_labels.clone() };
        self.restarted.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), restarted);
        self.report(name, if change.is_new { "installed and started" } else { "restarted" });
        Ok(())
    }

    /// Adds the host's name and the end of its log to an error.
    async fn with_log(&self, name: &str, error: anyhow::Error) -> anyhow::Error {
        let log = match self.session.remote(name) {
            Ok(remote) => remote.run(&scripts::recent_log()).await.unwrap_or_default(),
            Err(_) => String::new(),
        };
        let log: String = log.lines().map(|line| format!("\n  | {line}")).collect();
        anyhow!("{name}: {}{log}", format_error(&error))
    }

    async fn await_quorum(&self) -> Result<()> {
        self.retry("cluster", || observe_cluster(self.api, &self.admin.inventory_key)).await.map(drop).context(
            "the API is unavailable; check the masters' logs and firewalls, and use `raftsman recover` if most are lost",
        )
    }

    async fn await_ready(&self, name: &str) -> Result<()> {
        let host = self.entry(name)?;
        let restarted = self.restarted.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        let Restarted { at, removed_labels } = restarted.unwrap_or_default();

        if let Err(error) = self.retry(name, || self.check_ready(host, at)).await {
            return Err(self.with_log(name, error.context("not ready")).await);
        }

        if !removed_labels.is_empty() {
            let labels: Map<String, Value> = removed_labels.into_iter().map(|key| (key, Value::Null)).collect();
            pods::patch_node(self.api, name, &json!({ "metadata": { "labels": labels } })).await?;
        }

        self.report(name, "ready");
        Ok(())
    }

    async fn check_ready(&self, host: &HostEntry, restarted_at: i64) -> Result<()> {
        if host.roles.contains(&Role::Master) {
            let members = read_members(self.api).await?;
            let member = members.into_iter().find(|member| member.name == host.name).context("it is not a member")?;
            if member.ready != Some(true) {
                bail!("master: {}", member.error.or(member.reason).unwrap_or_default());
            }
        }

        if host.roles.contains(&Role::Node) {
            let node = node_state(&self.api.read(&format!("/api/v1/nodes/{}", host.name)).await?);
            ensure!(node.reported_at >= restarted_at, "the new agent has not reported to the masters");
            ensure!(node.is_ready, "node: {}", node.message);
        }

        Ok(())
    }

    async fn await_budgets(&self, changes: &[HostChange]) -> Result<()> {
        let nodes = changes.iter().filter(|change| change.config.has_role(Role::Node));
        let nodes: Vec<&str> = nodes.map(HostChange::name).collect();
        if nodes.is_empty() {
            return Ok(());
        }
        self.retry("rollout", || pods::check_budgets(self.api, &nodes)).await
    }

    /// Waits until the replicated volumes can spare the node's copies.
    async fn await_redundancy(&self, node: &str, disruption: Disruption) -> Result<()> {
        self.retry(node, || async { Ok(disruption.check(self.api, node).await?) }).await
    }

    async fn roll_node(&self, change: &HostChange) -> Result<()> {
        let changes = std::slice::from_ref(change);
        self.await_budgets(changes).await?;
        self.await_redundancy(change.name(), Disruption::Restart).await?;
        self.restart_or_roll_back(change).await?;
        self.await_budgets(changes).await
    }

    async fn roll_masters(&self, changes: &[HostChange]) -> Result<()> {
        self.await_budgets(changes).await?;

        let servers: Vec<usize> = (0..self.api.masters().count()).collect();
        let find_masters = || async {
            let members = read_members(self.api).await?;
            Roster::build(&members, &probe_masters(self.api, servers.iter().copied()).await, &servers)
        };
        let roster = self.retry("rollout", find_masters).await?;

        let is_listed = |change: &&HostChange| roster.masters.iter().any(|master| master.name == change.name());
        if let Some(learner) = changes.iter().find(|change| !is_listed(change)) {
            bail!("{} is a learner and not ready", learner.name());
        }

        let mut rolling = RollingRestart::new(&roster.masters);
        for (index, master) in roster.masters.iter().enumerate() {
            if changes.iter().all(|change| change.name() != master.name) {
                rolling.mark_restarted(index);
            }
        }

        rolling.run(self.api, &MasterRestart { executor: self, changes }, |_| {}).await
    }

    async fn add_master(&self, change: &HostChange) -> Result<()> {
        let name = change.name();

        let mut members = read_members(self.api).await?;
        let is_new_member = members.iter().all(|member| member.name != name);
        if is_new_member {
            // The key lets the leader recognize a retry.
            let key = format!("deploy-{}", jiff::Timestamp::now().as_nanosecond());
            let add =
                json!({ "change": "add", "name": name, "address": change.config.address, "voter": true, "key": key });
            let added = request_change(self.api, &add).await.with_context(|| format!("{name}: adding the member"))?;
            self.report(name, &format!("added as member {}", added["member"]));
            members = read_members(self.api).await?;
        }

        let mut change = change.clone();
        change.config.masters = master_addresses(&members);
        ensure!(change.config.own_master().is_some(), "{name}: the new member is not listed yet");
        self.add(&change).await?;
        self.await_ready(name).await?;

        let check_joined = || async {
            let response = self.api.read(MEMBERS_PATH).await?;
            let mut members = response["members"].as_array().into_iter().flatten();
            let member = members.find(|member| member["name"] == name).context("it is not a member")?;
            ensure!(member["signs"] == true, "{name} has not fetched the cluster's keys");
            ensure!(member["voter"] == true || !is_new_member, "{name} is catching up");
            Ok(())
        };
        self.retry(name, check_joined).await
    }

    /// Installs a host in a running cluster. As with a join, an earlier node of that name loses its certificates.
    async fn add(&self, change: &HostChange) -> Result<()> {
        let revoked_until = if change.config.has_role(Role::Node) { self.revoke(change.name()).await? } else { 0 };
        self.apply(change, revoked_until).await
    }

    /// Returns the cutoff in Unix milliseconds.
    async fn revoke(&self, node: &str) -> Result<i64> {
        // Masters that are leaving follow those of the file, and may stop during the request.
        let masters = self.api.masters();
        (self.session.input.file.masters().len()..masters.count()).for_each(|index| masters.avoid(index));

        let failed = || format!("{node}: revoking its certificates");
        let revoke = || async { Ok(raftsman_cli::pki::revoke_node(self.api, node).await?) };
        let response = self.retry(node, revoke).await.with_context(failed)?;

        response["issuedUntil"].as_i64().context("the response has no cutoff").with_context(failed)
    }

    async fn remove(&self, removal: &Removal) -> Result<()> {
        let name = removal.name.as_str();
        if removal.is_node {
            self.await_redundancy(name, Disruption::Removal).await?;
        }
        if removal.drain {
            self.report(name, "draining");
            let drained = self.retry(name, || pods::try_drain(self.api, name)).await;
            drained.with_context(|| format!("not drained (to keep the node, run `kubectl uncordon {name}`)"))?;

            // A drain can take minutes.
            self.await_redundancy(name, Disruption::Removal).await?;
        }
        if let Some(member) = removal.member {
            // The leader refuses a change that would cost the quorum.
            unless_missing(request_change(self.api, &json!({ "change": "remove", "member": member })).await)?;
            self.report(name, "no longer a member");
        }
        // Also without a Node: deleting one does not end its certificate.
        self.revoke(name).await?;

        match &removal.cleanup {
            Cleanup::Reset(binary) => {
                let mut script = scripts::reset(&self.session.input.file, binary);
                scripts::delete_copies(&mut script, &removal.master_files);
                let output = self.session.remote(name)?.run(&script).await?;

                for path in output.lines().filter_map(|line| line.strip_prefix(scripts::KEPT_PREFIX)) {
                    warn(&format!("{name} keeps {path:?}, which differs from its source; delete it if it is secret"));
                }
                self.report(name, "reset; any backups and local volumes remain on its disk");
            }
            Cleanup::StopService => {
                self.session.remote(name)?.run(&scripts::stop_service()).await?;
                warn(&format!("{name} keeps its keys, data and remaining pods; erase them with `raftsman reset`"));
            }
            Cleanup::Skip(_) => {}
        }
        // Last, because it releases pods with an identity to other nodes.
        let path = format!("/api/v1/nodes/{name}");
        let forget = || async {
            unless_missing(self.api.write(Method::DELETE, &path, "application/json", &json!({})).await)?;
            inventory::forget(self.api, name).await
        };
        self.retry(name, forget).await?;
        self.report(name, "removed");
        Ok(())
    }
}

struct MasterRestart<'a> {
    executor: &'a Executor<'a>,
    changes: &'a [HostChange],
}

#[async_trait::async_trait]
impl Restart for MasterRestart<'_> {
    /// Waits for the budgets afterwards, so that no wait lies between the health check and the next restart.
    async fn restart(&self, master: &MasterEndpoint) -> Result<()> {
        let change = self.changes.iter().find(|change| change.name() == master.name).context("not in the plan")?;
        self.executor.restart_or_roll_back(change).await?;
        self.executor.await_budgets(self.changes).await
    }
}

/// Lets all work finish, so that no host is left half changed, and reports every failure.
pub async fn on_all(work: impl IntoIterator<Item = impl Future<Output = Result<()>>>) -> Result<()> {
    let errors = in_parallel(work).await.into_iter().filter_map(Result::err);
    let errors: Vec<String> = errors.map(|error| format_error(&error)).collect();
    ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

fn unless_missing(response: Result<Value, ClientError>) -> Result<Option<Value>, ClientError> {
    match response {
        Err(error) if error.code() == Some(404) => Ok(None),
        response => response.map(Some),
    }
}
