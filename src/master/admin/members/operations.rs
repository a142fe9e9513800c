//! `/raftsman/v1/members`, `/raftsman/v1/ca`, `/raftsman/v1/join`, `/raftsman/v1/encryption`, and the routes for
//! certificates and keys.

use crate::certificates::{CaRotation, Certificates, TokenKeyRotation};
use crate::members::join::JoinHandler;
use crate::members::revocation;
use http::Method;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::{Operation, Operations};
use raftsman_config::CaResponse;
use raftsman_master_base::parse_body;
use raftsman_pki::CaBundle;
use raftsman_state::store::{ChangeError, MemberChange};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The HTTP operations on cluster membership.
pub struct MemberOperations {
    pub joins: JoinHandler,
    pub certificates: Arc<Certificates>,
    pub token_keys: Arc<TokenKeyRotation>,
    pub ca_rotation: Arc<CaRotation>,
}

#[async_trait::async_trait]
impl Operations for MemberOperations {
    fn is_open(&self, path: &[&str]) -> bool {
        // The CA certificate is public, and a join request authenticates with its token.
        path == ["ca"] || path == ["join"] || Certificates::is_open(path)
    }

    fn moves_service(&self, method: &Method, path: &[&str]) -> bool {
        // A leader transfers leadership on request, and before it is removed.
        method == Method::POST && path == ["members"]
    }

    fn metrics(&self) -> String {
        let status = &self.joins.member_status;
        [status.leader_status.metrics(), status.backups.metrics(), status.logs.metrics(), self.certificates.metrics()]
            .concat()
    }

    async fn execute(&self, operation: Operation) -> Result<Option<(u16, Value)>, Status> {
        let response = match (&operation.method, operation.segments().as_slice()) {
            (&Method::GET, ["members"]) => {
                let (mut all, ca_notice) =
                    tokio::join!(self.joins.member_status.describe_all(), self.ca_rotation.notice());
                all["caNotice"] = ca_notice.into();

                let vip =
                    self.joins.config.vip.map(|vip| SocketAddr::new(vip, self.joins.config.ports.api).to_string());
                all["virtualAddress"] = vip.into();
                all
            }
            (&Method::POST, ["members"]) => {
                let change = self.with_default_port(parse_body("membership change", &operation.body)?);
                let changed = self.joins.forwarder.change(&change).await.map_err(|error| to_status(&error))?;
                json!(changed)
            }
            (&Method::POST, ["revocations"]) => {
                revocation::handle(&*self.joins.member_status.store, &operation.body).await?
            }
            (&Method::GET, ["ca"]) => {
                // A join token pins one CA. The host gets the others in the response to its join.
                let bundle = CaBundle::parse(&self.joins.member_status.credentials.current().ca);
                let bundle = bundle.map_err(|error| Status::internal(error.to_string()))?;
                json!(CaResponse { certificate: bundle.signer().pem.clone() })
            }
            (&Method::POST, ["ca", "rotate"]) => self.ca_rotation.rotate(&operation.body).await?,
            (&Method::POST, ["ca", "retire"]) => self.ca_rotation.retire(&operation.body).await?,
            (&Method::POST, ["join"]) => {
                let token =
                    operation.bearer.ok_or_else(|| Status::new(401, "Unauthorized", "a join token is required"))?;
                json!(self.joins.join(&token, &operation.body).await?)
            }
            (&Method::GET | &Method::POST, ["encryption"]) => {
                let kinds = self.joins.api.kinds(&self.joins.api.store().view());
                self.joins.member_status.encryption(&kinds, operation.method == Method::POST).await
            }
            (&Method::POST, ["token-keys", "rotate"]) => self.token_keys.rotate().await?,
            (&Method::POST, ["token-keys", "retire"]) => self.token_keys.retire(&operation.body).await?,
            (_, ["certificates", ..]) => {
                return Ok(self.certificates.execute(&operation).await?.map(|response| (200, response)));
            }
            (_, ["members" | "ca" | "join" | "encryption"]) => {
                return Err(Status::new(
                    405,
                    "MethodNotAllowed",
                    "the server does not allow this method on the requested resource",
                ));
            }
            _ => return Ok(None),
        };

        Ok(Some((200, response)))
    }
}

impl MemberOperations {
    /// Adds the peer port to addresses that have none.
    fn with_default_port(&self, change: MemberChange) -> MemberChange {
        let port = self.joins.config.ports.peer;
        let with_port = |address: String| match address.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => address,
        };

        match change {
            MemberChange::Add { name, address, voter, replaces, key } => {
                MemberChange::Add { name, address: with_port(address), voter, replaces, key }
            }
            MemberChange::Update { member, name, address, force } => {
                MemberChange::Update { member, name, address: address.map(with_port), force }
            }
            other => other,
        }
    }
}

pub(super) fn to_status(error: &ChangeError) -> Status {
    match error {
        ChangeError::NoSuchMember(_) => Status::new(404, "NotFound", error.to_string()),
        ChangeError::Refused(_) => Status::new(409, "Conflict", error.to_string()),
        ChangeError::NotYet(_) => Status::unavailable(error.to_string()),
        ChangeError::OutcomeUnknown(_) => Status::new(500, "InternalError", error.to_string()),
        ChangeError::NotLeader { .. } => {
            Status::unavailable("there is no leader; check with `raftsman status` that the masters have a quorum")
        }
    }
}
