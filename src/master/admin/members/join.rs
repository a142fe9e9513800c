//! Handles join requests: validates the token first and binds it to the host, adds a master as a member, and issues the
//! host's certificate.

use crate::members::address;
use crate::members::address::conflict;
use crate::members::token::{self, Grant, JoiningHost, TokenError};
use crate::members::{ChangeForwarder, MemberStatus};
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::write::{Api, Caller, Target};
use raftsman_config::{HostConfig, JoinRequest, JoinResponse, MasterAddress, Role};
use raftsman_master_base::{host_of, parse_body, revocations};
use raftsman_pki::{CertificateAuthority, HostProfile, csr_key_hash};
use raftsman_state::store::{MemberChange, Members};
use raftsman_state::{Key, Resource, View};
use raftsman_store::{last_member_id, was_removed};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;

/// Hosts with a larger skew are rejected, because certificates would appear not yet valid or expired.
const MAX_CLOCK_SKEW_SECONDS: i64 = 300;

/// Names that every host's certificate contains.
const RESERVED_NAMES: [&str; 2] = ["localhost", "kubernetes"];

/// A client's token: the name of its Secret, and its secret part.
struct PresentedToken<'a> {
    secret: String,
    proof: &'a str,
}

pub struct JoinHandler {
    /// The write path, for tokens.
    pub api: Arc<Api>,
    pub forwarder: ChangeForwarder,
    pub member_status: Arc<MemberStatus>,
    /// The source of the settings that all hosts share.
    pub config: HostConfig,
}

impl JoinHandler {
    /// Admits a host.
    ///
    /// # Errors
    /// 400 for an invalid request, 401 for an unusable token, 409 for a name or address in use, 503 if temporarily
    /// unavailable.
    pub(crate) async fn join(&self, bearer: &str, body: &[u8]) -> Result<JoinResponse, Status> {
        let (view, presented) = self.authenticate(bearer).await?;
        let request: &JoinRequest = &parse_body("join request", body)?;
        let key = self.check(request)?;
        address::check_encryption(&view, &self.config.network, request)?;

        let ca = CertificateAuthority::load(&self.config.pki.dir).map_err(|error| {
            Status::unavailable(format!(
                "this master does not have the cluster's keys yet: {error}; try another master"
            ))
        })?;

        let grant = self.bind_token(&view, &presented, request, &key).await?;
        let member = match request.role {
            Role::Master => Some(self.add_member(request, &grant, &key).await?),
            Role::Node => None,
        };

        let members = self.member_status.store.members().borrow().clone();
        let extra_sans = match request.role {
            Role::Master => {
                super::names::shared(&self.member_status.credentials.current().certificate, &self.config, &members)
            }
            Role::Node => Vec::new(),
        };
        let profile = HostProfile {
            name: request.name.clone(),
            roles: vec![request.role],
            addresses: address::certificate_addresses(&self.config, request),
            kubernetes_service_ip: self.config.network.kubernetes_ip(),
            domain: self.config.network.domain.clone(),
            extra_sans,
        };

        // The name now belongs to this host, so revoke the certificates of any earlier host with that name.
        let cutoff = revocations::revoke(&*self.member_status.store, request.role, &request.name, &key).await?;
        let trusted_cas = ca.certificate().to_owned();
        let certificate = ca
            .issuing_after(cutoff)
            .sign_host(&request.request, &profile)
            .map_err(|error| Status::bad_request(format!("invalid certificate request: {error}")))?;

        let mut masters = masters(&members, &request.name);
        if let Some(id) = member {
            masters.push(MasterAddress { name: request.name.clone(), id, address: request.address });
        }

        tracing::info!(name = request.name, address = %request.address, role = ?request.role, member, "host is joining");
        let joined = JoinResponse::from_config(&self.config, certificate, trusted_cas, masters);
        Ok(JoinResponse { network: joined.network.for_roles(&[request.role]), ..joined })
    }

    /// Validates the request without reading cluster state, and returns the hash of the host's key.
    fn check(&self, request: &JoinRequest) -> Result<String, Status> {
        let key = csr_key_hash(&request.request)
            .map_err(|error| Status::bad_request(format!("invalid certificate request: {error}")))?;

        if let Err(rule) = raftsman_config::validate_host_name(&request.name) {
            return Err(Status::bad_request(format!("name {:?}: {rule}", request.name)));
        }
        if RESERVED_NAMES.contains(&request.name.as_str()) {
            return Err(Status::bad_request(format!("name {:?} is reserved; choose another", request.name)));
        }

        request.addresses().try_for_each(|address| address::check(&self.config, address))?;
        if let Some(second) = request.second_address.filter(|second| second.is_ipv4() == request.address.is_ipv4()) {
            return Err(Status::bad_request(format!(
                "second address {second} is of the same family as {}",
                request.address
            )));
        }

        let skew = request.time.saturating_sub(jiff::Timestamp::now().as_second());
        if skew.abs() > MAX_CLOCK_SKEW_SECONDS {
            return Err(Status::bad_request(format!(
                "the clock of {} is {} s {} that of master {}: set it, then join again",
                request.name,
                skew.abs(),
                if skew > 0 { "ahead of" } else { "behind" },
                self.config.name
            )));
        }

        Ok(key)
    }

    /// Verifies the token, and returns it with an up-to-date view. Must come first, so that unauthenticated clients
    /// learn nothing.
    async fn authenticate<'a>(&self, bearer: &'a str) -> Result<(View, PresentedToken<'a>), Status> {
        let (id, proof) = bearer.split_once('.').ok_or_else(|| unauthorized(TokenError::Invalid))?;
        let secret = token::secret_name(id).ok_or_else(|| unauthorized(TokenError::Invalid))?;
        let view = self.api.store().read().await.map_err(|error| Status::unavailable(error.to_string()))?;
        token::authenticate(token_secret(&view, &secret).as_ref(), proof, jiff::Timestamp::now())
            .map_err(unauthorized)?;
        Ok((view, PresentedToken { secret, proof }))
    }

    /// Binds the token to the host unless it is already bound to it. The check and the binding are one write.
    async fn bind_token(
        &self,
        view: &View,
        presented: &PresentedToken<'_>,
        request: &JoinRequest,
        key: &str,
    ) -> Result<Grant, Status> {
        let host = JoiningHost { role: request.role, name: &request.name, key };
        let validate = |stored: Option<&Value>| token::validate(stored, presented.proof, host, jiff::Timestamp::now());
        let grant = validate(token_secret(view, &presented.secret).as_ref()).map_err(unauthorized)?;

        let members = self.member_status.store.members().borrow().clone();
        address::check_unused(view, &members, request, grant.replaces.as_deref())?;

        if grant.is_repeat {
            if request.role == Role::Master && was_removed(view, key, grant.last_member_id) {
                return Err(unauthorized(TokenError::Removed));
            }
            if revocations::was_revoked(view, request.role, &request.name, key) {
                let message = "the token belongs to a host that has been revoked; create a new one with `raftsman members token create`";
                return Err(Status::new(401, "Unauthorized", message));
            }
            return Ok(grant);
        }

        let highest_id = last_member_id(view).max(members.all.iter().map(|member| member.id).max().unwrap_or(0));
        let target = Target::named("", "v1", "secrets", token::NAMESPACE, &presented.secret)
            .ok_or_else(|| Status::internal("secrets are not served"))?;
        let caller = Caller::system("system:raftsman:join", "raftsman-join");

        let mut validated = Err(TokenError::Invalid);
        let bind = |stored: &Value| {
            validated = validate(Some(stored));
            validated.as_ref().ok().filter(|grant| !grant.is_repeat)?;
            let mut bound = stored.clone();
            for (field, value) in token::usage_patch(&request.name, key, highest_id)["data"].as_object()? {
                bound["data"][field] = value.clone();
            }
            Some(bound)
        };

        let written = self.api.modify(&caller, &target, bind).await;
        match written {
            Ok(_) => validated.map_err(unauthorized),
            Err(status) if status.code == 404 => Err(unauthorized(TokenError::Invalid)),
            Err(status) => Err(status),
        }
    }

    async fn add_member(&self, request: &JoinRequest, grant: &Grant, key: &str) -> Result<u64, Status> {
        let replaces = match &grant.replaces {
            Some(name) => {
                let members = self.member_status.store.members().borrow().clone();
                let old = members.all.iter().filter(|member| member.name == *name).map(|member| member.id).min();
                if old.is_none() && !grant.is_repeat {
                    return Err(conflict(format!("the token is for replacing master {name:?}, which does not exist")));
                }
                old
            }
            None => None,
        };

        let change = MemberChange::Add {
            name: request.name.clone(),
            address: SocketAddr::new(request.address, self.config.ports.peer).to_string(),
            voter: !request.learner,
            replaces,
            key: key.to_owned(),
        };

        self.forwarder
            .change(&change)
            .await
            .map(|changed| changed.member)
            .map_err(|error| super::operations::to_status(&error))
    }
}

fn unauthorized(reason: TokenError) -> Status {
    Status::new(401, "Unauthorized", reason.to_string())
}

fn token_secret(view: &View, secret: &str) -> Option<Value> {
    let object = view.get(&Key::new(&Resource::from("secrets"), token::NAMESPACE, secret))?;
    serde_json::from_slice(&object.json()).ok()
}

/// The masters in the form of configuration files, without those named `except`.
fn masters(members: &Members, except: &str) -> Vec<MasterAddress> {
    let others = members.all.iter().filter(|member| member.name != except);
    others
        .filter_map(|member| {
            let address = host_of(&member.address)?;
            Some(MasterAddress { name: member.name.clone(), id: member.id, address })
        })
        .collect()
}
