//! The gRPC service for membership requests between masters.

use crate::certificates::Certificates;
use crate::members::MemberStatus;
use raftsman_config::Role;
use raftsman_master_base::Identity;
use raftsman_pki::MASTERS_GROUP;
use raftsman_proto::v1::membership_server::Membership;
use raftsman_proto::v1::{
    CaStatusRequest, CaStatusResponse, ChangeRequest, ChangeResponse, DescribeRequest, DescribeResponse,
    EncryptionRequest, EncryptionResponse, KeysRequest, KeysResponse,
};
use raftsman_state::store::{MemberChange, Store};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

pub(super) fn request_with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

/// The gRPC service `Membership`.
pub struct MembershipService {
    pub status: Arc<MemberStatus>,
    pub certificates: Arc<Certificates>,
}

#[tonic::async_trait]
impl Membership for MembershipService {
    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        self.authorize(&request)?;
        let change: MemberChange = serde_json::from_slice(&request.into_inner().change).map_err(|error| {
            Status::invalid_argument(format!("this version does not support the membership change: {error}"))
        })?;

        let json =
            |value: Result<Vec<u8>, serde_json::Error>| value.map_err(|error| Status::internal(error.to_string()));
        let response = match self.status.store.change_members(change).await {
            Ok(changed) => {
                ChangeResponse { changed: json(serde_json::to_vec(&changed))?.into(), ..ChangeResponse::default() }
            }
            Err(error) => {
                ChangeResponse { error: json(serde_json::to_vec(&error))?.into(), ..ChangeResponse::default() }
            }
        };

        Ok(Response::new(response))
    }

    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
        self.authorize(&request)?;
        Ok(Response::new(self.status.describe_local()))
    }

    async fn encryption(&self, request: Request<EncryptionRequest>) -> Result<Response<EncryptionResponse>, Status> {
        self.authorize(&request)?;
        let status = self.status.local_encryption(request.get_ref().rotate).await;
        let status = status.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let status = serde_json::to_vec(&status).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(EncryptionResponse { status: status.into() }))
    }

    async fn ca_status(&self, request: Request<CaStatusRequest>) -> Result<Response<CaStatusResponse>, Status> {
        self.authorize(&request)?;
        let report = self.certificates.ca_report().map_err(|error| Status::internal(error.to_string()))?;
        let report = serde_json::to_vec(&report).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(CaStatusResponse { report: report.into() }))
    }

    async fn keys(&self, request: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
        let name = self.authorize(&request)?;
        let id = request.get_ref().member;
        let known = self.status.store.members().borrow().get(id).is_some_and(|member| member.name == name);
        if !known {
            return Err(Status::permission_denied(format!("{name} is not member {id} of this cluster")));
        }
        let read = |file: &str| std::fs::read_to_string(self.status.pki.join(file)).unwrap_or_default();
        tracing::info!(name, id, "sending the cluster's keys to a master");
        Ok(Response::new(KeysResponse { ca_key: read("ca.key"), sa_key: read("sa.key") }))
    }
}

impl MembershipService {
    /// Admits only current members, and returns the caller's name. A valid certificate alone is not enough.
    #[allow(clippy::result_large_err)]
    fn authorize<T>(&self, request: &Request<T>) -> Result<String, Status> {
        let identity = Identity::from_request(request)?;
        identity.require_group(MASTERS_GROUP)?;
        // The name may belong to a successor by now.
        identity.require_current(&Store::view(&*self.status.store), Role::Master)?;
        let name = identity.host().to_owned();
        if self.status.store.members().borrow().all.iter().any(|member| member.name == name) {
            return Ok(name);
        }
        Err(Status::permission_denied(format!("{name} is not a current master of this cluster")))
    }
}
