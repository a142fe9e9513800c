//! Asks the masters for tokens and certificates, on a connection of its own.

use crate::stream::{Identity, reach};
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_proto::v1::masters_client::MastersClient;
use raftsman_proto::v1::{PodCertificateRequest, PodCertificateResponse, PodTokenRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::Ask;

/// A master that takes longer is passed over.
const PATIENCE: Duration = Duration::from_secs(3);

/// Where pods' service accounts get their tokens.
pub struct TokenClient {
    identity: Identity,
    cluster_id: String,
    node: String,
    /// Masters, `ip:port`, as far as they are known.
    masters: Arc<RwLock<Vec<String>>>,
    connection: Mutex<Connection>,
}

/// To one master at a time.
#[derive(Default)]
struct Connection {
    /// Counts the masters that were tried.
    at: usize,
    channel: Option<Channel>,
}

impl TokenClient {
    /// Of this node.
    pub fn new(identity: Identity, cluster_id: String, node: String, masters: Arc<RwLock<Vec<String>>>) -> Self {
        Self { identity, cluster_id, node, masters, connection: Mutex::default() }
    }

    /// A token for this pod.
    ///
    /// # Errors
    /// Why the masters refuse it, or that none answers.
    pub async fn fetch(&self, pod: &Pod, ask: &Ask) -> Result<String, String> {
        let request = PodTokenRequest {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            namespace: text(&pod.metadata.namespace),
            name: text(&pod.metadata.name),
            uid: text(&pod.metadata.uid),
            audience: ask.audience.clone(),
            expiration_seconds: ask.seconds,
        };
        let ask = |mut master: MastersClient<Channel>, request| async move { master.pod_token(request).await };
        Ok(self.ask(request, ask).await?.token)
    }

    /// A certificate for this key, as the source at this place of this volume of the pod asks for it.
    ///
    /// # Errors
    /// Its signer has not answered or has refused it, or no master answers.
    pub async fn certificate(
        &self,
        pod: &Pod,
        (volume, source): (&str, u32),
        stub: Bytes,
    ) -> Result<PodCertificateResponse, String> {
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
        self.ask(request, |mut master, request| async move { master.pod_certificate(request).await }).await
    }

    /// One master after the other, until one has judged.
    async fn ask<R: Clone, A, F: Future<Output = Result<Response<A>, Status>>>(
        &self,
        request: R,
        ask: impl Fn(MastersClient<Channel>, R) -> F,
    ) -> Result<A, String> {
        let tries = self.masters.read().len();
        let mut why = "no master is known yet".to_owned();
        for _ in 0..tries {
            let (at, channel) = match self.channel().await {
                Ok(connected) => connected,
                Err(error) => {
                    why = format!("no master answers: {error}");
                    continue;
                }
            };
            match timeout(PATIENCE, ask(MastersClient::new(channel), request.clone())).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) if is_final(status.code()) => return Err(status.message().to_owned()),
                Ok(Err(status)) => why = format!("no master answers: {}", status.message()),
                Err(_) => why = format!("no master answers within {PATIENCE:?}"),
            }
            self.leave(at).await;
        }
        Err(why)
    }

    async fn channel(&self) -> Result<(usize, Channel), String> {
        let mut connection = self.connection.lock().await;
        if let Some(channel) = &connection.channel {
            return Ok((connection.at, channel.clone()));
        }
        let masters = self.masters.read().clone();
        let master = masters.get(connection.at % masters.len().max(1)).ok_or("none is known")?;
        let endpoint = self.identity.channel(master).map_err(|error| format!("{master}: {error}"))?;
        match reach(&endpoint).await {
            Ok(channel) => {
                connection.channel = Some(channel.clone());
                Ok((connection.at, channel))
            }
            Err(error) => {
                connection.at = connection.at.wrapping_add(1);
                Err(format!("{master}: {error}"))
            }
        }
    }

    /// The next master's turn, unless somebody else has already gone on.
    async fn leave(&self, at: usize) {
        let mut connection = self.connection.lock().await;
        if connection.at == at {
            *connection = Connection { at: at.wrapping_add(1), channel: None };
        }
    }
}

fn text(part: &Option<String>) -> String {
    part.clone().unwrap_or_default()
}

/// The masters have judged: another one would say the same.
fn is_final(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument)
}
