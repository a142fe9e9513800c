//! The connections of one run, and the observation of everything that the planner needs.

use crate::authority::Authority;
use crate::input::{Input, LocalState};
use crate::inventory::HostAccess;
use crate::observe::{
    HostFacts, Service, check_config, check_contents, check_unused, observe_cluster, observe_host, stage_binary,
};
use crate::plan::{self, Facts, LeavingHost, Observed, Plan};
use crate::problem::{self, Problem, ensure_none};
use crate::progress::{Progress, warn};
use crate::remote::{Remote, RemoteError, Ssh};
use anyhow::Context;
use futures::StreamExt as _;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{Access, Target};
use raftsman_client::output::format_error;
use raftsman_config::Role;
use raftsman_pki::{CaBundle, CaKeys};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Below sshd's default `MaxStartups`, which matters when all connections pass one jump host.
const MAX_PARALLEL_HOSTS: usize = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Awaits work on several hosts, and returns the results in order.
pub async fn in_parallel<T>(work: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    futures::stream::iter(work).buffered(MAX_PARALLEL_HOSTS).collect().await
}

/// An administrator's client for these servers, given as names and URLs.
pub async fn connect_api(
    authority: &Authority,
    cluster: &str,
    servers: &[(String, String)],
) -> anyhow::Result<Cluster> {
    let kubeconfig = authority.kubeconfig(cluster, None, servers)?;
    let target = Target { request_timeout: Some(REQUEST_TIMEOUT), bypass_proxy: true, ..Target::default() };
    let mut access = Access::from_kubeconfig(serde_yaml::from_str(&kubeconfig)?, &target, "of the CA").await?;
    // Discovery would find the masters' own addresses, which may be unreachable from here.
    access.discovery_enabled = false;

    Cluster::from_access(&access)
}

/// The CA of a cluster, and a client of its API.
pub struct AdminAccess {
    pub authority: Authority,
    pub inventory_key: CaKeys,
    pub api: Cluster,
}

pub struct Session<'a> {
    pub input: &'a Input,
    pub progress: Progress,
    /// The hosts of the file that the last plan left out, because they did not answer.
    pub skipped: Vec<Problem>,
    /// Each holds its host's lock.
    remotes: BTreeMap<String, Box<dyn Remote>>,
    /// Absent until a CA exists.
    admin: Option<AdminAccess>,
}

impl<'a> Session<'a> {
    pub fn new(input: &'a Input, progress: Progress) -> Self {
        Self { input, progress, skipped: Vec::new(), remotes: BTreeMap::new(), admin: None }
    }

    pub fn remote(&self, host: &str) -> anyhow::Result<&dyn Remote> {
        self.remotes.get(host).map(AsRef::as_ref).with_context(|| format!("{host}: not connected"))
    }

    pub fn admin(&self) -> anyhow::Result<&AdminAccess> {
        self.admin.as_ref().context("the cluster's CA is not available")
    }

    pub async fn close(self) {
        in_parallel(self.remotes.values().map(|remote| remote.close())).await;
    }

    /// Observes and plans. Fails with every problem of the first stage that has any.
    pub async fn plan(&mut self, local: &LocalState) -> anyhow::Result<Plan> {
        let input = self.input;
        let facts = self.check_hosts(local).await?;
        self.check_addresses(&facts).await?;

        let id = plan::cluster_id(input, local, &facts).or_else(|| local.cluster_id.clone());
        let cluster_id = id.unwrap_or_else(raftsman_config::new_cluster_id);
        let mut observed = Observed { cluster_id, facts, ..Observed::default() };
        self.stage_binaries(&mut observed).await?;
        self.observe_cluster(&mut observed).await?;
        observed.network = crate::network::detect(self, &observed).await?;
        observed.has_distant_masters = crate::network::has_distant_masters(self, &observed).await?;

        let plan = plan::plan(input, &observed).map_err(problem::report)?;
        let changes = plan.steps.iter().chain(&plan.upcoming).flat_map(|step| step.changes());
        let checks = changes.filter_map(|change| {
            let remote = self.remotes.get(change.name())?;
            let binary = observed.binaries.get(change.name())?;
            Some(async move {
                check_config(remote.as_ref(), binary, &change.config).await?;
                check_contents(remote.as_ref(), change).await
            })
        });
        ensure_none(in_parallel(checks).await.into_iter().filter_map(Result::err).collect())?;
        Ok(plan)
    }

    async fn check_addresses(&self, facts: &Facts) -> anyhow::Result<()> {
        let probes = plan::address_probes(&self.input.file, facts).map_err(|failed| problem::report(vec![failed]))?;
        let checks =
            probes.iter().filter_map(|(name, claims)| Some(check_unused(name, self.remote(name).ok()?, claims)));

        ensure_none(in_parallel(checks).await.concat())
    }

    async fn check_hosts(&mut self, local: &LocalState) -> anyhow::Result<Facts> {
        let hosts = self.input.file.hosts.iter().map(|host| (host.name.clone(), HostAccess::from(host)));
        let mut facts = Facts::new();
        let mut problems: Vec<(String, RemoteError)> = Vec::new();
        for (name, (host_facts, error)) in self.observe_hosts(hosts.collect()).await {
            facts.extend(host_facts.map(|host_facts| (name.clone(), host_facts)));
            problems.extend(error.map(|error| (name, error)));
        }

        // Without a master that has run, the missing host might be the one that holds the cluster.
        let has_cluster = facts
            .values()
            .any(|host| host.has_formed && host.config.as_ref().is_some_and(|config| config.has_role(Role::Master)));
        let down = problems
            .extract_if(.., |(name, error)| has_cluster && error.is_host_down() && !facts.contains_key(name.as_str()));
        self.skipped = down.map(|(name, error)| error.into_problem(&name)).collect();

        // Two entries for one machine lock each other out; the checks name the real cause.
        let is_duplicate = |name: &String| {
            let machine = facts.get(name).map(|own| &own.machine);
            facts.values().filter(|other| Some(&other.machine) == machine).count() > 1
        };
        let problems = problems.into_iter().filter(|(name, _)| !is_duplicate(name));
        let mut problems: Vec<Problem> = problems.map(|(name, error)| error.into_problem(&name)).collect();
        problems.extend(plan::check_hosts(self.input, local, &facts));

        ensure_none(problems)?;
        Ok(facts)
    }

    /// Connects to and locks the hosts where necessary, and probes them.
    pub async fn observe_hosts(
        &mut self,
        hosts: Vec<(String, HostAccess)>,
    ) -> BTreeMap<String, (Option<HostFacts>, Option<RemoteError>)> {
        let input = self.input;
        let new = hosts.iter().filter(|(name, _)| !self.remotes.contains_key(name));
        let connect = new.map(|(name, access)| async move {
            match Ssh::connect(&input.file.ssh, access, &input.base).await {
                Ok(ssh) => (name, ssh.lock().await.err(), Some(ssh)),
                Err(error) => (name, Some(error), None),
            }
        });

        let mut results = BTreeMap::new();
        for (name, error, ssh) in in_parallel(connect).await {
            self.remotes.extend(ssh.map(|ssh| (name.clone(), Box::new(ssh) as Box<dyn Remote>)));
            results.insert(name.clone(), (None, error));
        }

        let connected = hosts.iter().filter_map(|(name, _)| Some((name, self.remotes.get(name)?)));
        let probes =
            connected.map(|(name, remote)| async move { (name, observe_host(remote.as_ref(), &input.file).await) });
        for (name, probed) in in_parallel(probes).await {
            let (facts, error) = results.entry(name.clone()).or_default();
            match probed {
                Ok(probed_facts) => *facts = Some(probed_facts),
                Err(failure) => *error = Some(failure),
            }
        }

        results
    }

    async fn stage_binaries(&self, observed: &mut Observed) -> anyhow::Result<()> {
        let uploads = observed.facts.iter().filter_map(|(name, facts)| {
            let remote = self.remotes.get(name)?;
            let binary = self.input.binary_for(&facts.architecture)?;
            Some(async move {
                let staged = stage_binary(name, remote.as_ref(), facts, binary).await?;
                self.progress.report(name, if staged.is_staged() { "checked; binary uploaded" } else { "checked" });
                Ok((name.clone(), staged))
            })
        });

        let mut problems = Vec::new();
        for result in in_parallel(uploads).await {
            observed.binaries.extend(result.map_err(|problem| problems.push(problem)));
        }
        ensure_none(problems)
    }

    async fn observe_cluster(&mut self, observed: &mut Observed) -> anyhow::Result<()> {
        let configured = observed.facts.iter().filter_map(|(name, facts)| Some((name, facts, facts.config.as_ref()?)));
        let masters = configured.filter(|(_, _, config)| config.has_role(Role::Master));
        let is_running = |facts: &HostFacts| matches!(facts.service, Service::Running(_));
        // A master that was off during a rotation has an outdated CA.
        let ca_position = |facts: &HostFacts| Some(CaBundle::parse(facts.ca_certificate.as_deref()?).ok()?.position());
        let Some((name, facts, config)) =
            masters.max_by_key(|(_, facts, _)| (facts.has_ca_key, ca_position(facts), is_running(facts)))
        else {
            return Ok(());
        };

        if self.admin.is_none() {
            let authority = Authority::from_master(self.remote(name)?, &config.pki.dir).await;
            let failed = || format!("{name}: failed to use the CA in {}", config.pki.dir.display());
            self.open_api(authority.with_context(failed)?).await.with_context(failed)?;
        }

        // After an interrupted creation, a request would only wait for a leader that cannot exist yet.
        let is_forming = !config.joined && !observed.facts.values().any(|facts| facts.has_formed);
        let is_empty = |name: &String| observed.facts.get(name).is_some_and(|facts| facts.config.is_none());
        let missing_founders = config.masters.iter().filter(|founder| is_empty(&founder.name)).count();
        if !is_running(facts) || (is_forming && 2 * missing_founders >= config.masters.len()) {
            return Ok(());
        }

        let api = self.admin()?.api.clone();
        let view = match observe_cluster(&api, &self.admin()?.inventory_key).await {
            Ok(view) => view,
            Err(error) => {
                warn(&format!("failed to read the cluster's state: {}", format_error(&error)));
                return Ok(());
            }
        };

        let mut leaving: Vec<(String, HostAccess)> = Vec::new();
        for (name, access) in
            view.inventory.iter().filter(|(name, _)| self.input.file.hosts.iter().all(|host| host.name != **name))
        {
            if self.input.file.hosts.iter().any(|host| host.address == access.address) {
                observed.leaving.insert(name.clone(), LeavingHost::Gone);
            } else {
                leaving.push((name.clone(), access.clone()));
            }
        }

        for (name, observation) in self.observe_hosts(leaving).await {
            let state = self.leaving_state(&name, observation, &observed.cluster_id).await;
            // A rolling restart probes every voter.
            if let (Some(access), true) = (view.inventory.get(&name), view.is_master_ready(&name)) {
                api.masters().add(self.api_url(&name, access.address).await.parse()?);
            }
            observed.leaving.insert(name, state);
        }

        observed.view = Some(view);
        Ok(())
    }

    pub async fn leaving_state(
        &self,
        name: &str,
        (facts, error): (Option<HostFacts>, Option<RemoteError>),
        cluster_id: &str,
    ) -> LeavingHost {
        if let Some(error) = error {
            return LeavingHost::Unreachable(error.into_problem(name));
        }

        // Only the machine's own configuration can justify erasing it.
        let is_this_host =
            |facts: &HostFacts| facts.config.as_ref().is_some_and(|it| it.name == name && it.cluster_id == cluster_id);
        let (Some(facts), Some(remote)) = (facts.filter(is_this_host), self.remotes.get(name)) else {
            return LeavingHost::Gone;
        };

        if let Some(installed) = facts.installed.as_ref().filter(|installed| installed.is_supported()) {
            return LeavingHost::Configured(Some(installed.path.clone()));
        }

        let Some(binary) = self.input.binary_for(&facts.architecture) else { return LeavingHost::Configured(None) };
        let staged = stage_binary(name, remote.as_ref(), &facts, binary).await.ok();
        LeavingHost::Configured(staged.map(|staged| staged.path))
    }

    /// Creates the API client, for all masters in the file.
    pub async fn open_api(&mut self, authority: Authority) -> anyhow::Result<()> {
        let file = &self.input.file;
        let session = &*self;
        let urls = file.masters().into_iter().map(|master| async move {
            let url = session.api_url(&master.name, master.address).await;
            (master.name, url)
        });
        let api = connect_api(&authority, &file.cluster, &in_parallel(urls).await).await?;

        self.admin = Some(AdminAccess { inventory_key: authority.keys()?, authority, api });
        Ok(())
    }

    async fn api_url(&self, master: &str, address: IpAddr) -> String {
        let mut address = SocketAddr::new(address, self.input.file.ports.api);
        if let Some(remote) = self.remotes.get(master) {
            address = remote.forward(address).await;
        }
        format!("https://{address}")
    }
}
