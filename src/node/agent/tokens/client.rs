//! Requests tokens and certificates from the masters, over a dedicated connection.

use crate::stream::{ConnectError, Identity, connect_channel};
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_volumes::credentials::TokenRequest;
use raftsman_pki::Pems;
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::{PodCertificateRequest, PodCertificateResponse, PodTokenRequest};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// After this, the next master is tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// No master issued the token or certificate.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Another master would give the same answer.
    #[error("{}", .0.message())]
    Rejected(#[source] Box<Status>),
    #[error("no master is known yet")]
    NoMasters,
    #[error("no master is reachable: {0}")]
    Unreachable(#[source] ChannelError),
    #[error("no master is reachable: {}", .0.message())]
    Unavailable(#[source] Box<Status>),
    #[error("no master responded within {:?}", REQUEST_TIMEOUT)]
    Timeout,
}

/// There is no connection to the current master.
#[derive(Debug, thiserror::Error)]
pub enum ChannelError {
    #[error("no master is known")]
    NoMasters,
    #[error("{master}: {source}")]
    Endpoint { master: String, source: tonic::transport::Error },
    #[error("{master}: {source}")]
    Connect { master: String, source: ConnectError },
}

pub struct TokenClient {
    identity: Identity,
    cluster_id: String,
    node: String,
    /// The known masters, as `ip:port`.
    masters: Arc<RwLock<Vec<String>>>,
    connection: Mutex<Connection>,
    metrics: Arc<OperationMetrics>,
}

/// The connection to the current master.
#[derive(Default)]
struct Connection {
    /// Incremented for each master tried.
    index: usize,
    /// With the credentials that it was opened with, and keeps when it reconnects.
    channel: Option<(Channel, Arc<Pems>)>,
}

impl TokenClient {
    pub fn new(
        identity: Identity,
        cluster_id: String,
        node: String,
        masters: Arc<RwLock<Vec<String>>>,
        metrics: Arc<OperationMetrics>,
    ) -> Self {
        Self { identity, cluster_id, node, masters, connection: Mutex::default(), metrics }
    }

    /// Requests a token for the pod.
    ///
    /// # Errors
    ///
    /// The masters rejected the request, or none responded.
    pub async fn fetch(&self, pod: &Pod, token_request: &TokenRequest) -> Result<String, RequestError> {
        let request = PodTokenRequest {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            namespace: text(&pod.metadata.namespace),
            name: text(&pod.metadata.name),
            uid: text(&pod.metadata.uid),
            audience: token_request.audience.clone(),
            expiration_seconds: token_request.expiration_seconds,
        };
        let token_request =
            |mut master: MastersClient<Channel>, request| async move { master.pod_token(request).await };
        Ok(self.call(request, token_request).await?.token)
    }

    /// Requests a certificate for the key in `stub`, as specified by the projection at index `source` of `volume`.
    ///
    /// # Errors
    ///
    /// The signer has not issued it yet or has denied it, or no master responded.
    pub async fn certificate(
        &self,
        pod: &Pod,
        (volume, source): (&str, u32),
        stub: Bytes,
    ) -> Result<PodCertificateResponse, RequestError> {
        let request = PodCertificateRequest {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            namespace: text(&pod.metadata.namespace),
            name: text(&pod.metadata.name),
            uid: text(&pod.metadata.uid),
            volume: volume.to_owned(),
            source,
            stub,
        };
        self.call(request, |mut master, request| async move { master.pod_certificate(request).await }).await
    }

    /// Tries each master in turn until one gives a final response.
    async fn call<R: Clone, A, F: Future<Output = Result<Response<A>, Status>>>(
        &self,
        request: R,
        rpc: impl Fn(MastersClient<Channel>, R) -> F,
    ) -> Result<A, RequestError> {
        let tries = self.masters.read().len();
        let mut last_error = RequestError::NoMasters;

        for _ in 0..tries {
            let (index, channel) = match self.channel().await {
                Ok(connected) => connected,
                Err(error) => {
                    last_error = RequestError::Unreachable(error);
                    continue;
                }
            };

            let start = Instant::now();
            let result = timeout(REQUEST_TIMEOUT, rpc(MastersClient::new(channel), request.clone())).await;
            let code = result.as_ref().ok().map(|response| response.as_ref().map_or_else(Status::code, |_| Code::Ok));
            let master = self.masters.read().get(index % tries).cloned().unwrap_or_default();
            self.metrics.record_request(&master, code, start.elapsed());

            match result {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                    // The connection's certificate may be revoked. The next connection uses the current one.
                    self.fail_over(index).await;
                    return Err(RequestError::Rejected(Box::new(status)));
                }
                Ok(Err(status)) if is_final(status.code()) => return Err(RequestError::Rejected(Box::new(status))),
                Ok(Err(status)) => last_error = RequestError::Unavailable(Box::new(status)),
                Err(_) => last_error = RequestError::Timeout,
            }
            self.fail_over(index).await;
        }

        Err(last_error)
    }

    async fn channel(&self) -> Result<(usize, Channel), ChannelError> {
        let mut connection = self.connection.lock().await;
        let pems = self.identity.credentials().current();
        if let Some((channel, used)) = &connection.channel
            && Arc::ptr_eq(used, &pems)
        {
            return Ok((connection.index, channel.clone()));
        }

        let masters = self.masters.read().clone();
        let master = masters.get(connection.index % masters.len().max(1)).ok_or(ChannelError::NoMasters)?;
        let endpoint = self
            .identity
            .endpoint(master)
            .map_err(|source| ChannelError::Endpoint { master: master.clone(), source })?;

        match connect_channel(&endpoint).await {
            Ok(channel) => {
                connection.channel = Some((channel.clone(), pems));
                Ok((connection.index, channel))
            }
            Err(error) => {
                connection.index = connection.index.wrapping_add(1);
                Err(ChannelError::Connect { master: master.clone(), source: error })
            }
        }
    }

    /// Moves on to the next master, unless a concurrent call already has.
    async fn fail_over(&self, index: usize) {
        let mut connection = self.connection.lock().await;
        if connection.index == index {
            *connection = Connection { index: index.wrapping_add(1), channel: None };
        }
    }
}

fn text(field: &Option<String>) -> String {
    field.clone().unwrap_or_default()
}

/// Whether another master would return the same error.
fn is_final(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::FailedPrecondition | Code::InvalidArgument)
}
