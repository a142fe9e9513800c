//! A hub's operations for its administrator and its members: tokens, registration, heartbeats and removal.

use crate::Federation;
use crate::client::server_url;
use crate::objects::{conflict, key_of, secret, secret_value};
use jiff::{SignedDuration, Timestamp};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At as _;
use raftsman_apiserver::write::{PatchKind, WriteOptions};
use raftsman_federation::membership::api::{
    Connection, Heartbeat, HeartbeatResponse, NewCluster, RegisterRequest, TokenRequest, TokenResponse,
};
use raftsman_federation::membership::profile::ClusterFacts;
use raftsman_federation::membership::registration::{
    self, MEMBER_ACCOUNT, RegistrationError, account_key, binding_key, check_cluster, check_registration,
};
use raftsman_federation::membership::token::{JoinToken, StoredToken, TokenError};
use raftsman_federation::membership::{
    LocalCluster, Registration, json_of, local_cluster, member, members, profile_key,
};
use raftsman_federation::model::{NAMESPACE, member_namespace};
use raftsman_federation::placement::pinned_templates;
use raftsman_master_base::host_of;
use raftsman_reconciler::objects::{NAMESPACES, SECRETS};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, View};
use serde_json::json;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use tokio::time::Instant;

const TOKEN_TTL_SECONDS: RangeInclusive<i64> = 60..=30 * 86_400;
/// Members renew their credentials every hour, so this is how long one may be without its hub.
const CREDENTIAL_TTL_SECONDS: i64 = 365 * 86_400;

/// What a member's removal does about replicas that must not run twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PinnedReplicas {
    /// They fail the removal.
    Refuse,
    /// The administrator has stopped them.
    Ignore,
}

impl Federation {
    pub(crate) async fn create_token(&self, request: TokenRequest) -> Result<TokenResponse, Status> {
        let view = self.objects.read().await?;
        let hub = require_hub(&view)?;

        let name = &request.cluster.name;
        check_cluster(&request.cluster).map_err(|error| Status::bad_request(error.to_string()))?;
        if !TOKEN_TTL_SECONDS.contains(&request.ttl_seconds) {
            return Err(Status::bad_request("a token must be valid for at least 1m and at most 30d"));
        }

        let existing = member(&view, name);
        if *name == hub.name || (existing.is_some() && !request.rejoin) {
            return Err(conflict(RegistrationError::NameTaken(name.clone())));
        }

        let fixed: Result<Vec<String>, _> = request.servers.iter().map(|url| server_url(url)).collect();
        let fixed = fixed.map_err(|error| Status::bad_request(error.to_string()))?;

        let mut labels = existing.map(|member| member.labels).unwrap_or_default();
        labels.extend(request.cluster.labels.clone());
        let expires = Timestamp::now() + SignedDuration::from_secs(request.ttl_seconds);
        let (stored, bearer) = StoredToken::generate(labels, expires);
        self.objects.apply(&secret(token_key(name).name(), &stored)).await?;

        let mut connection = self.connection(bearer);
        if !fixed.is_empty() {
            connection.servers = fixed;
            connection.fixed_servers = true;
        }

        let token = JoinToken { cluster: name.clone(), cluster_set: hub.name, hub: connection }.encode();
        Ok(TokenResponse { token, expiration: time::format_seconds(expires) })
    }

    /// Admits the holder of a join token. A cluster that fails the checks does not use up its token.
    pub(crate) async fn register(&self, bearer: &str, request: RegisterRequest) -> Result<Connection, Status> {
        let unauthorized = |error: TokenError| Status::new(401, "Unauthorized", error.to_string());
        let view = self.objects.read().await?;

        let key = token_key(&request.name);
        let stored = view.get(&key).filter(|_| require_hub(&view).is_ok());
        let stored = stored.and_then(|secret| Some((secret.revision, secret_value::<StoredToken>(secret)?)));
        let (revision, token) = stored.ok_or_else(|| unauthorized(TokenError::Invalid))?;
        token.verify(bearer, Timestamp::now()).map_err(unauthorized)?;

        self.check_admissible(&request.name, &request.registration).await?;
        match self.objects.delete(&key, Some(revision.to_string())).await {
            Err(status) if matches!(status.code, 404 | 409) => return Err(unauthorized(TokenError::Invalid)),
            result => result?,
        }

        self.admit(&NewCluster { name: request.name.clone(), labels: token.labels }, &request.registration).await?;
        self.issue_connection(&request.name).await
    }

    pub(crate) async fn check_admissible(&self, name: &str, registration: &Registration) -> Result<(), Status> {
        let namespace = member_namespace(name);
        self.objects.wait_for_deletion(&namespace).await?;
        let view = self.objects.read().await?;
        check_registration(name, registration, &members(&view), &self.master_addresses()).map_err(conflict)?;
        // Whoever created it could read the member's Works.
        let was_admitted = view.get(&profile_key(name)).or(view.get(&binding_key(name))).is_some();
        if !was_admitted && view.get(&Key::new(&NAMESPACES, "", &namespace)).is_some() {
            return Err(conflict(format!("the hub already has a namespace {namespace}; delete it there first")));
        }
        Ok(())
    }

    /// Creates a member's objects. Credentials that were issued before stop working.
    pub(crate) async fn admit(&self, cluster: &NewCluster, registration: &Registration) -> Result<(), Status> {
        let name = &cluster.name;
        let is_new = self.objects.read().await?.get(&profile_key(name)).is_none();
        let profile = registration::profile(cluster, registration);
        if is_new {
            self.objects.put(profile).await?;
        } else {
            self.objects.apply(&profile).await?;
        }

        // Another master may have admitted an overlapping cluster meanwhile. At least one of the two sees the other.
        let view = self.objects.read().await?;
        if let Err(error) = check_registration(name, registration, &members(&view), &[]) {
            if is_new {
                self.objects.remove(&profile_key(name)).await?;
            }
            return Err(conflict(error));
        }

        self.objects.remove(&account_key(name)).await?;
        for object in registration::member_objects(name) {
            self.objects.apply(&object).await?;
        }

        tracing::info!(cluster = name.as_str(), "cluster joined the federation");
        Ok(())
    }

    pub(crate) async fn issue_connection(&self, cluster: &str) -> Result<Connection, Status> {
        let api = &self.objects.api;
        let request = json!({ "spec": { "expirationSeconds": CREDENTIAL_TTL_SECONDS } });
        let target = api.stored_target(&account_key(cluster))?;
        let response = api.create_token(&self.objects.caller, &target, request, &WriteOptions::default()).await?;
        Ok(self.connection(response.text("status.token").to_owned()))
    }

    /// The leader records a heartbeat in memory. A follower passes it on by renewing a Lease.
    pub(crate) async fn heartbeat(&self, cluster: &str, request: Heartbeat) -> Result<HeartbeatResponse, Status> {
        let store = self.objects.api.store();
        if member(&store.view(), cluster).is_none() {
            return Err(Status::new(403, "Forbidden", format!("cluster {cluster:?} has no ClusterProfile")));
        }
        let leadership = store.leadership();
        let (is_leader, leader) = {
            let current = leadership.borrow();
            (current.leading.is_some(), current.leader)
        };
        if is_leader {
            self.heartbeats.lock().insert(cluster.to_owned(), Instant::now());
        } else {
            let lease = json!({
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "metadata": { "name": MEMBER_ACCOUNT, "namespace": member_namespace(cluster) },
                "spec": { "holderIdentity": cluster, "renewTime": time::format_micros(Timestamp::now()) },
            });
            self.objects.apply(&lease).await?;
        }

        // The next heartbeat repeats the facts.
        if let Err(status) = self.record_facts(cluster, &request.facts).await {
            tracing::debug!(cluster, error = status.message.as_str(), "updating a ClusterProfile failed");
        }

        let mut bearer = None;
        if request.renew {
            // The present token stays valid, and the member asks again.
            match self.issue_connection(cluster).await {
                Ok(issued) => bearer = Some(issued.bearer),
                Err(status) => {
                    tracing::warn!(cluster, error = status.message.as_str(), "renewing a member's token failed")
                }
            }
        }
        let leader = leader.and_then(|id| host_of(&self.members.borrow().get(id)?.address));
        let Connection { servers, ca, .. } = self.connection(String::new());
        Ok(HeartbeatResponse { servers, leader: leader.map(|address| self.url(address)), ca, bearer })
    }

    async fn record_facts(&self, cluster: &str, facts: &ClusterFacts) -> Result<(), Status> {
        let api = &self.objects.api;
        let view = api.store().view();
        let hub = require_hub(&view)?;
        let key = profile_key(cluster);

        let patch =
            view.get(&key).and_then(|profile| facts.status_patch(&json_of(profile), &hub.name, Timestamp::now()));
        let Some(patch) = patch else { return Ok(()) };

        let target = api.stored_target(&key)?.with_subresource(Subresource::Status);
        api.patch(&self.objects.caller, &target, PatchKind::Merge, &patch, &WriteOptions::default()).await.map(drop)
    }

    /// Removes a member, or revokes the token of a cluster that has not joined yet.
    pub(crate) async fn remove_member(&self, name: &str, pinned: PinnedReplicas) -> Result<(), Status> {
        let view = self.objects.read().await?;
        if require_hub(&view)?.name == name {
            return Err(conflict(format!("{name:?} is the hub; `raftsman federation leave` ends the federation")));
        }

        if [profile_key(name), token_key(name), binding_key(name)].iter().all(|key| view.get(key).is_none()) {
            let message = format!("there is no member or token {name:?}; see `raftsman federation status`");
            return Err(Status::new(404, "NotFound", message));
        }

        if pinned == PinnedReplicas::Refuse
            && let Some(template) = pinned_templates(&view, name).first()
        {
            return Err(conflict(format!(
                "{name} has replicas of {template}, which would then run twice; on the hub, move them with \
                 `raftsman federation move`, or stop them and run `raftsman federation remove {name} --force`"
            )));
        }

        self.remove_member_objects(name).await?;
        tracing::info!(cluster = name, "cluster was removed from the federation");
        Ok(())
    }

    /// Deletes the profile last, so that an interrupted removal stays visible and can be repeated.
    pub(crate) async fn remove_member_objects(&self, name: &str) -> Result<(), Status> {
        let mut keys = vec![token_key(name), account_key(name)];
        keys.extend(registration::member_objects(name).iter().rev().map(key_of));
        keys.push(profile_key(name));
        for key in &keys {
            self.objects.remove(key).await?;
        }
        Ok(())
    }

    fn connection(&self, bearer: String) -> Connection {
        let servers = self.master_addresses().into_iter().map(|address| self.url(address)).collect();
        Connection { servers, fixed_servers: false, ca: self.credentials.current().ca.clone(), bearer }
    }

    fn master_addresses(&self) -> Vec<IpAddr> {
        self.members.borrow().all.iter().filter_map(|master| host_of(&master.address)).collect()
    }

    fn url(&self, master: IpAddr) -> String {
        format!("https://{}", SocketAddr::new(master, self.api_port))
    }
}

fn require_hub(view: &View) -> Result<LocalCluster, Status> {
    match local_cluster(view) {
        Some(cluster) if cluster.is_hub => Ok(cluster),
        Some(cluster) => Err(conflict(format!("cluster {:?} is not the hub; run this against the hub", cluster.name))),
        None => Err(conflict("this cluster is not a hub; make it one with `raftsman federation init NAME`")),
    }
}

/// A cluster has at most one token, so a new one revokes the previous.
fn token_key(cluster: &str) -> Key {
    Key::new(&SECRETS, NAMESPACE, &format!("join-token-{cluster}"))
}
