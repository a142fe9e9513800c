//! Rotation of the CA. Each step writes the [`CaRecord`] and waits until the hosts report that they have followed it.
//!
//! | Command | `ca.crt` | Signs for clients | Signs for hosts |
//! |---|---|---|---|
//! | `rotate-ca` | old, new | new, once all trust it | old |
//! | `retire-ca` | new, old | new | new |
//! | `retire-ca` | new | new | new |
//!
//! Until `retire-ca`, clients and hosts that know only the old CA keep working. A link certificate could not replace
//! that: Go counts it against the CA's `pathlen:0`, also if it is self-issued.

use super::ca_files::{SyncError, is_newest_trusted, record, record_key, with_bundle};
use super::ca_plan::{self, Host, MasterReport, UnknownTrust};
use super::{Certificates, conflict, internal, records};
use futures::future::join_all;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::{Api, Caller, Target};
use raftsman_master_base::{Peers, parse_body};
use raftsman_pki::{CaBundle, CaKeys, CaRecord, HostTrust, INVENTORY_CONFIG_MAP, Phase, Position, generate_ca};
use raftsman_proto::v1::CaStatusRequest;
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_state::store::MemberInfo;
use raftsman_state::{Resource, View};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long each step waits for the hosts.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);
/// Applies instead if all hosts that lag are off.
const OFF_HOST_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The retirement closes connections that hosts opened with their previous certificates. This lets requests on them end.
const DRAIN_DELAY: Duration = Duration::from_secs(3);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RotateRequest {
    force: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct RetireRequest {
    force: bool,
    ignore_clients: bool,
}

pub struct CaRotation {
    pub(super) certificates: Arc<Certificates>,
    pub(super) peers: Arc<Peers>,
    pub(super) member_id: u64,
    /// Held while `ca.key` is read and rewritten.
    pub(super) files: Mutex<()>,
    api: Arc<Api>,
}

#[derive(Debug, thiserror::Error)]
#[error("its certificates are malformed")]
pub(crate) struct MalformedCertificates;

impl Certificates {
    pub(crate) fn ca_report(&self) -> Result<MasterReport, MalformedCertificates> {
        let trust = HostTrust::of(&self.directory.credentials().current()).ok_or(MalformedCertificates)?;
        let keys = CaKeys::read(&self.config.pki.dir).unwrap_or_default();
        let has_key = self.own_bundle().is_ok_and(|bundle| keys.contains(bundle.newest()));
        let clients = (trust.bundle.phase != Phase::Complete).then(|| self.server_tls.user_connections());
        Ok(MasterReport { trust, has_key, clients: clients.unwrap_or_default() })
    }
}

impl CaRotation {
    pub fn new(certificates: Arc<Certificates>, peers: Arc<Peers>, member_id: u64, api: Arc<Api>) -> Self {
        Self { certificates, peers, member_id, files: Mutex::default(), api }
    }

    /// Handles `POST /raftsman/v1/ca/rotate`. Resumes an unfinished rotation.
    ///
    /// # Errors
    /// 409 if hosts have not stored the new CA, 503 without a quorum.
    pub(crate) async fn rotate(&self, body: &[u8]) -> Result<Value, Status> {
        let RotateRequest { force } = parse_body("rotation", body)?;

        if self.certificates.own_bundle().map_err(internal)?.position().phase == Phase::Complete {
            // A rotation cannot be undone, so it does not begin unless it can finish.
            let (mut hosts, _) = self.hosts().await;
            hosts.retain(|host| !host.is_ready_to_rotate());
            check(hosts, force, "are not ready for a rotation")?;
        }

        let bundle = self.add_ca().await?;
        let skipped = check(self.wait_for_hosts(bundle.position(), &[]).await, force, "have not stored the new CA")?;
        self.wait_for_namespaces(&bundle).await?;

        let (view, record) = self.read_at(bundle.position()).await?;
        if record.trusted_since.is_none() {
            let trusted_since = Some(jiff::Timestamp::now().as_second());
            self.write_record(&view, &CaRecord { trusted_since, ..record }).await?;
            tracing::info!(generation = bundle.position().generation, "a new CA signs client certificates");
        }

        Ok(json!({ "bundle": bundle.to_string(), "skipped": names(&skipped) }))
    }

    /// Publishes a new CA, unless a usable one has been added, and returns the bundle.
    async fn add_ca(&self) -> Result<CaBundle, Status> {
        let _locked = self.files.lock().await;
        self.replace_unreadable_record().await?;

        let synced = self.sync(&self.certificates.read().await?).await;
        let own = self.certificates.own_bundle().map_err(internal)?;
        match (synced, own.position().phase) {
            (Ok(()), Phase::Added) => return Ok(own),
            (Ok(()), Phase::Switched) => {
                return Err(conflict("the previous CA is being retired; finish with `raftsman pki retire-ca`"));
            }
            (Ok(()), Phase::Complete) | (Err(SyncError::OtherCa | SyncError::MissingKey(_)), _) => {}
            (Err(error), _) => return Err(Status::unavailable(error.to_string())),
        }

        let view = self.certificates.read().await?;
        let stored = record(&view)?;
        let published = CaBundle::parse(&stored.bundle).unwrap_or_else(|_| own.clone());
        let generation = own.position().generation.max(published.position().generation) + 1;
        let (new, key) = generate_ca(&own.signer().info.common_name, generation).map_err(internal)?;

        // A CA whose key is lost stays trusted until the retirement, because it may have signed.
        let trusted = if published.shares_a_ca_with(&own) { own.with(&own.merged(&published)) } else { own };
        let bundle = trusted.with(&new);

        let keys = CaKeys::read(&self.certificates.config.pki.dir).map_err(internal)?;
        self.store_keys(keys.with(&key)).await.map_err(internal)?;
        self.write_record(&view, &with_bundle(stored, &bundle)).await?;

        Ok(bundle)
    }

    /// Publishes this master's CAs in place of an unreadable record. A master with later ones then publishes those.
    async fn replace_unreadable_record(&self) -> Result<(), Status> {
        let view = self.certificates.read().await?;
        let Err(unreadable) = record(&view) else { return Ok(()) };
        let own = self.certificates.own_bundle().map_err(internal)?;

        self.write_record(&view, &with_bundle(unreadable.discard(), &own)).await
    }

    /// Handles `POST /raftsman/v1/ca/retire`. Resumes an unfinished retirement.
    ///
    /// # Errors
    /// 409 if hosts, pods or users still depend on a previous CA, 503 without a quorum.
    pub(crate) async fn retire(&self, body: &[u8]) -> Result<Value, Status> {
        let RetireRequest { force, ignore_clients } = parse_body("retirement", body)?;
        let view = self.certificates.read().await?;
        let stored = record(&view)?;

        let unfinished = || conflict("no rotation has finished; run `raftsman pki rotate-ca` first");
        let bundle = CaBundle::parse(&stored.bundle).ok().filter(|bundle| bundle.position().generation > 1);
        let bundle = bundle.ok_or_else(unfinished)?;
        let Position { generation, phase } = bundle.position();

        if phase == Phase::Added {
            let trusted_since = stored.trusted_since.ok_or_else(unfinished)?;
            let (hosts, reports) = self.hosts().await;
            check(lagging(hosts, bundle.position()), force, "have not stored the new CA")?;

            if !ignore_clients {
                let users =
                    ca_plan::users_of_previous_cas(&reports, generation, jiff::Timestamp::now().as_millisecond());
                check_clients(&ca_plan::pods_started_before(&view, trusted_since), &users)?;
            }

            self.write_record(&view, &with_bundle(stored, &bundle.switched())).await?;
        }

        let mut skipped = Vec::new();
        if phase != Phase::Complete {
            let switched = Position { generation, phase: Phase::Switched };
            skipped = check(self.wait_for_hosts(switched, &[]).await, force, "have no certificate from the new CA")?;

            let members = self.certificates.members.borrow().clone();
            if !ca_plan::keeps_quorum(&members, &skipped) {
                let skipped = ca_plan::describe(&skipped);
                return Err(conflict(format!(
                    "the masters would lose their quorum without {skipped}; start them first"
                )));
            }

            self.sign_inventory(&bundle).await?;
            tokio::time::sleep(DRAIN_DELAY).await;

            let (view, stored) = self.read_at(switched).await?;
            let completed = CaBundle::parse(&stored.bundle).map_err(internal)?.completed().to_string();
            self.write_record(&view, &CaRecord { retired: stored.bundle.clone(), bundle: completed, ..stored }).await?;
            tracing::info!(generation, "retired the previous CAs");
        }

        let trusting = self.wait_for_hosts(Position { generation, phase: Phase::Complete }, &skipped).await;
        skipped.extend(check(trusting, force, "still trust the previous CA")?);
        Ok(json!({ "bundle": bundle.completed().to_string(), "skipped": names(&skipped) }))
    }

    /// Advice on an unfinished rotation or a recent extension, for `raftsman status`.
    pub async fn notice(&self) -> Option<String> {
        let view = self.certificates.store.view();
        let bundle = self.certificates.own_bundle().ok()?;
        let position = bundle.position();

        let (state, command) = match position.phase {
            Phase::Added if !is_newest_trusted(&view) => ("is being added", "rotate-ca"),
            // This may last for weeks, so it does not query the hosts.
            Phase::Added => {
                let generation = position.generation;
                return Some(format!(
                    "CA {generation} was added, and the previous CA is still trusted; continue with `raftsman pki retire-ca`."
                ));
            }
            Phase::Switched => ("is replacing the previous CA", "retire-ca"),
            Phase::Complete => return extension_notice(&bundle, jiff::Timestamp::now()),
        };

        let waiting = match lagging(self.hosts().await.0, position) {
            hosts if hosts.is_empty() => String::new(),
            hosts => format!(" Waiting for {}.", ca_plan::describe(&hosts)),
        };
        Some(format!("CA {} {state}; continue with `raftsman pki {command}`.{waiting}", position.generation))
    }

    /// Signs the inventory of `raftsman deploy` with the newest key. Entries with invalid signatures stay invalid.
    async fn sign_inventory(&self, bundle: &CaBundle) -> Result<(), Status> {
        let keys = CaKeys::read(&self.certificates.config.pki.dir).map_err(internal)?.of(&bundle.switched());
        let target = Target::named("", "v1", "configmaps", "kube-system", INVENTORY_CONFIG_MAP)
            .ok_or_else(|| Status::internal("configmaps are not served"))?;

        let sign = |stored: &Value| {
            let mut signed = stored.clone();
            for (name, entry) in signed.get_mut("data")?.as_object_mut()? {
                if let Some(host) = entry.as_str().and_then(|entry| keys.verify_inventory_entry(name, entry)) {
                    *entry = keys.sign_inventory_entry(name, host)?.into();
                }
            }
            Some(signed)
        };

        match self.api.modify(&Caller::system("system:raftsman:ca", "raftsman-ca"), &target, sign).await {
            Err(status) if status.code != 404 => Err(status),
            _ => Ok(()),
        }
    }

    /// Reads the record, which must still be at this step.
    async fn read_at(&self, position: Position) -> Result<(View, CaRecord), Status> {
        let view = self.certificates.read().await?;
        let record = record(&view)?;
        if CaBundle::parse(&record.bundle).map_err(internal)?.position() != position {
            return Err(conflict("another request has changed the CA; see `raftsman status`"));
        }
        Ok((view, record))
    }

    pub(super) async fn write_record(&self, view: &View, record: &CaRecord) -> Result<(), Status> {
        let unchanged = records::unchanged(view, &record_key());
        let put = records::put(record_key(), record);
        records::commit(&*self.certificates.store, vec![unchanged], vec![put]).await
    }

    /// Returns the hosts outside `ignored` that have not reached `goal` in time.
    async fn wait_for_hosts(&self, goal: Position, ignored: &[Host]) -> Vec<Host> {
        let id = |host: &Host| (host.name.clone(), host.is_master);
        // A master that is done may miss a later poll.
        let mut done: BTreeSet<_> = ignored.iter().map(id).collect();
        let start = Instant::now();

        loop {
            let (mut hosts, _) = self.hosts().await;
            done.extend(hosts.iter().filter(|host| host.has_reached(goal)).map(id));
            hosts.retain(|host| !done.contains(&id(host)));

            let timeout = if hosts.iter().any(|host| host.is_up) { STEP_TIMEOUT } else { OFF_HOST_TIMEOUT };
            if hosts.is_empty() || start.elapsed() >= timeout {
                return hosts;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_for_namespaces(&self, bundle: &CaBundle) -> Result<(), Status> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let outdated = ca_plan::namespaces_without(&self.certificates.store.view(), &bundle.newest().pem);
            if outdated.is_empty() {
                return Ok(());
            }

            if Instant::now() >= deadline {
                return Err(conflict(format!(
                    "the ConfigMap kube-root-ca.crt lacks the new CA in the namespaces {}; check that no admission policy \
                     or webhook rejects its update, and run the command again",
                    ca_plan::list(&outdated)
                )));
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// All masters and registered nodes, and the reports of the masters that respond.
    async fn hosts(&self) -> (Vec<Host>, Vec<MasterReport>) {
        let members = self.certificates.members.borrow().clone();
        let responses = join_all(members.all.iter().map(|member| self.report_of(member))).await;

        let mut hosts = Vec::new();
        let mut reports = Vec::new();
        for (member, response) in members.all.iter().zip(responses) {
            let (is_up, trust) = match &response {
                Ok(report) if report.has_key => (true, Ok(report.trust)),
                Ok(_) => (true, Err(UnknownTrust::LacksKey)),
                Err(status) => {
                    let message = status.message().to_owned();
                    (status.code() == tonic::Code::Internal, Err(UnknownTrust::RequestFailed { message }))
                }
            };
            hosts.push(Host { name: member.name.clone(), is_master: true, is_up, trust });
            reports.extend(response.ok());
        }

        let view = self.certificates.store.view();
        let nodes = Resource::from("nodes");
        hosts.extend(view.list(&nodes, None).map(|node| Host::from_node(node)));
        (hosts, reports)
    }

    async fn report_of(&self, member: &MemberInfo) -> Result<MasterReport, tonic::Status> {
        if member.id == self.member_id {
            return self.certificates.ca_report().map_err(|error| tonic::Status::internal(error.to_string()));
        }
        let unreachable = || tonic::Status::unavailable("unreachable");
        let mut client = MembershipClient::new(self.peers.channel(member.id).ok_or_else(unreachable)?);
        let response = tokio::time::timeout(REPORT_TIMEOUT, client.ca_status(CaStatusRequest {})).await;
        let report = response.map_err(|_| unreachable())??.into_inner().report;
        serde_json::from_slice(&report).map_err(|error| tonic::Status::internal(error.to_string()))
    }
}

fn extension_notice(bundle: &CaBundle, now: jiff::Timestamp) -> Option<String> {
    let end = jiff::Timestamp::from_second(bundle.signer().end_before_extension()?).ok().filter(|end| *end > now)?;
    let date = end.strftime("%F");
    Some(format!("The CA was extended. Update all kubeconfigs and restart pods that use the API before {date}."))
}

fn lagging(mut hosts: Vec<Host>, goal: Position) -> Vec<Host> {
    hosts.retain(|host| !host.has_reached(goal));
    hosts
}

/// Returns the lagging hosts if they may be skipped: `force` is set, and all are off.
fn check(lagging: Vec<Host>, force: bool, problem: &str) -> Result<Vec<Host>, Status> {
    let can_force = lagging.iter().all(|host| !host.is_up);
    if lagging.is_empty() || (force && can_force) {
        return Ok(lagging);
    }
    let alternative = if can_force { ", or add --force to continue without them" } else { "" };
    Err(conflict(format!(
        "these hosts {problem}: {}. Run the command again once they are healthy and up to date{alternative}",
        ca_plan::describe(&lagging)
    )))
}

fn check_clients(pods: &[String], users: &[String]) -> Result<(), Status> {
    let problems = [
        (pods, "Pods were started before the rotation; restart those that use the API"),
        (
            users,
            "Users connect with certificates of the previous CA; renew them, and wait an hour after their last use",
        ),
    ];

    let problems = problems.iter().filter(|(names, _)| !names.is_empty());
    let problems: String = problems.map(|(names, problem)| format!("{problem}: {}. ", ca_plan::list(names))).collect();
    if problems.is_empty() {
        return Ok(());
    }

    Err(conflict(format!("clients may depend on the previous CA. {problems}Add --ignore-clients to retire it anyway")))
}

fn names(hosts: &[Host]) -> BTreeSet<&str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}
