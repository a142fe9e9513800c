//! The gRPC service `NodeFencing`: this node as a witness of others.

use super::VouchLedger;
use parking_lot::Mutex;
use raftsman_proto::v1::fencing_server::Fencing;
use raftsman_proto::v1::{SilenceRequest, SilenceResponse, VouchRequest, VouchResponse};
use raftsman_sys::boottime;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Vouches for other nodes, and tells the leader when it last did.
#[derive(Clone)]
pub struct FencingService {
    name: String,
    ledger: Arc<Mutex<VouchLedger>>,
}

impl FencingService {
    /// Creates the service for the named node. Call this at agent startup.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ledger: Arc::new(Mutex::new(VouchLedger::new(boottime()))) }
    }

    /// The ledger, which must also learn of this node's own renewals.
    pub fn ledger(&self) -> Arc<Mutex<VouchLedger>> {
        Arc::clone(&self.ledger)
    }

    /// An address may have passed to another node, which knows nothing of the vouches given there before.
    fn require_name(&self, expected: &str) -> Result<(), Status> {
        if expected == self.name {
            return Ok(());
        }
        Err(Status::failed_precondition(format!("this is node {}, not {expected}", self.name)))
    }
}

/// The node that the client certificate names.
fn calling_node<T>(request: &Request<T>) -> Option<String> {
    let certificates = request.peer_certs()?;
    let (_, certificate) = X509Certificate::from_der(certificates.first()?).ok()?;
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    name.strip_prefix("system:node:").map(str::to_owned)
}

#[tonic::async_trait]
impl Fencing for FencingService {
    async fn vouch(&self, request: Request<VouchRequest>) -> Result<Response<VouchResponse>, Status> {
        let node = calling_node(&request).ok_or_else(|| Status::permission_denied("only nodes may request a vouch"))?;
        self.require_name(&request.get_ref().witness)?;
        // The clock is read under the lock, so that no vouch is dated before a silence that was already reported.
        let mut ledger = self.ledger.lock();
        Ok(Response::new(VouchResponse { vouched: ledger.vouch(&node, boottime()) }))
    }

    async fn silence(&self, request: Request<SilenceRequest>) -> Result<Response<SilenceResponse>, Status> {
        let SilenceRequest { witness, node } = request.into_inner();
        self.require_name(&witness)?;
        let ledger = self.ledger.lock();
        let silent_ms = u64::try_from(ledger.silent_for(&node, boottime()).as_millis()).unwrap_or(u64::MAX);
        Ok(Response::new(SilenceResponse { silent_ms }))
    }
}
