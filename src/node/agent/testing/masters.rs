use super::TestPki;
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_proto::v1::master_message::Message as Down;
use raftsman_proto::v1::masters_server::{Masters, MastersServer};
use raftsman_proto::v1::node_message::Message as Up;
use raftsman_proto::v1::{
    Answer, Delete, DriversReport, HeartbeatAck, Hello, MasterList, MasterMessage, NodeMessage, PodCertificateRequest,
    PodCertificateResponse, PodTokenRequest, PodTokenResponse, Put, RenewRequest, RenewResponse, Synced, VolumeReport,
    Welcome,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};

/// A message that the fake masters received from the node.
#[derive(Debug, Clone)]
pub enum Received {
    Hello(Hello),
    Node(Value),
    Pod(String, Value),
    Gone(String),
    Event(String, String),
    Admission(String),
    Mirror(String, Option<Value>),
    /// The pod's UID and the audience.
    Token(String, String),
}

type Objects = BTreeMap<(String, String, String), (u64, Value)>;

/// State shared by all fake masters of a test.
#[derive(Default)]
pub struct Cluster {
    revision: Mutex<u64>,
    objects: Mutex<Objects>,
    /// How many pod reports to reject before accepting one.
    pub reports_to_reject: Mutex<u32>,
    /// Simulates masters older than 0.2.0, which name no origin.
    pub is_outdated: Mutex<bool>,
    /// UIDs of pods whose grant requests are answered with "gone".
    pub denied_grants: Mutex<Vec<String>>,
    /// How long a renewed lease is valid; `None` simulates an unresponsive leader.
    pub lease_duration: Mutex<Option<std::time::Duration>>,
    /// The same for a lease that a heartbeat renews; `None` leaves all renewals to `Renew`.
    pub heartbeat_lease_duration: Mutex<Option<std::time::Duration>>,
    /// The token to issue, if any.
    pub token: Mutex<Option<String>>,
    /// The certificate to issue, if any.
    pub certificate: Mutex<Option<PodCertificateResponse>>,
    /// The stub CSR of each certificate request received.
    pub stub_csrs: Mutex<Vec<Bytes>>,
}

/// A fake master on loopback.
pub struct FakeMaster {
    pub address: SocketAddr,
    pub cluster: Arc<Cluster>,
    downstream: broadcast::Sender<Down>,
    stop: CancellationToken,
    /// Stops acknowledging heartbeats.
    pub muted: Arc<Mutex<bool>>,
}

struct Service {
    cluster: Arc<Cluster>,
    received: mpsc::UnboundedSender<Received>,
    downstream: broadcast::Sender<Down>,
    stop: CancellationToken,
    muted: Arc<Mutex<bool>>,
}

fn put(key: &(String, String, String), revision: u64, json: &Value) -> Down {
    let (resource, namespace, name) = key.clone();
    Down::Put(Put { resource, namespace, name, revision, json: serde_json::to_vec(json).unwrap().into() })
}

impl Service {
    fn handle(&self, message: Up) -> Option<Down> {
        let next_error = || {
            let mut reports_to_reject = self.cluster.reports_to_reject.lock();
            let next_error = *reports_to_reject > 0;
            *reports_to_reject = reports_to_reject.saturating_sub(1);
            if next_error { "not now".to_owned() } else { String::new() }
        };

        let (received, response) = match message {
            Up::Hello(hello) => (Received::Hello(hello), None),
            Up::Heartbeat(heartbeat) => {
                let is_muted = *self.muted.lock();
                let lease_duration = self.cluster.heartbeat_lease_duration.lock().unwrap_or_default();

                return (!is_muted).then_some(Down::HeartbeatAck(HeartbeatAck {
                    sequence: heartbeat.sequence,
                    valid_ms: u64::try_from(lease_duration.as_millis()).unwrap(),
                    ..HeartbeatAck::default()
                }));
            }
            Up::Node(node) => (Received::Node(serde_json::from_slice(&node.json).unwrap()), None),
            Up::Pod(pod) => {
                let error = next_error();
                let response = Down::Answer(Answer { sequence: pod.sequence, error: error.clone(), gone: false });
                if !error.is_empty() {
                    return Some(response);
                }
                (Received::Pod(pod.uid, serde_json::from_slice(&pod.status).unwrap()), Some(response))
            }
            Up::Gone(gone) => {
                let response = Down::Answer(Answer { sequence: gone.sequence, error: String::new(), gone: false });
                (Received::Gone(gone.uid), Some(response))
            }
            Up::Admission(admission) => {
                let gone = self.cluster.denied_grants.lock().contains(&admission.uid);
                let response = Down::Answer(Answer { sequence: admission.sequence, error: String::new(), gone });
                (Received::Admission(admission.uid), Some(response))
            }
            Up::Mirror(mirror) => {
                let response = Down::Answer(Answer { sequence: mirror.sequence, error: String::new(), gone: false });
                let json = (!mirror.json.is_empty()).then(|| serde_json::from_slice(&mirror.json).unwrap());
                (Received::Mirror(mirror.name, json), Some(response))
            }
            Up::Drivers(DriversReport { sequence, .. }) | Up::Volume(VolumeReport { sequence, .. }) => {
                return Some(Down::Answer(Answer { sequence, error: String::new(), gone: false }));
            }
            Up::DeviceDrivers(report) => {
                return Some(Down::Answer(Answer { sequence: report.sequence, ..Answer::default() }));
            }
            Up::Event(event) => (Received::Event(event.reason, event.message), None),
        };

        let _ = self.received.send(received);
        response
    }
}

#[tonic::async_trait]
impl Masters for Service {
    type ConnectStream = ReceiverStream<Result<MasterMessage, Status>>;

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        let lease_duration = *self.cluster.lease_duration.lock();
        let valid_ms = lease_duration.map_or(0, |lease_duration| u64::try_from(lease_duration.as_millis()).unwrap());
        Ok(Response::new(RenewResponse { renewed: lease_duration.is_some(), term: 1, valid_ms, interval_ms: 0 }))
    }

    async fn pod_token(&self, request: Request<PodTokenRequest>) -> Result<Response<PodTokenResponse>, Status> {
        let PodTokenRequest { uid, audience, .. } = request.into_inner();
        let token = self.cluster.token.lock().clone();
        let _ = self.received.send(Received::Token(uid, audience));
        match token {
            Some(token) => Ok(Response::new(PodTokenResponse { token })),
            None => Err(Status::not_found("serviceaccounts \"web\" not found")),
        }
    }

    async fn pod_certificate(
        &self,
        request: Request<PodCertificateRequest>,
    ) -> Result<Response<PodCertificateResponse>, Status> {
        self.cluster.stub_csrs.lock().push(request.into_inner().stub);
        let issued = self.cluster.certificate.lock().clone();
        issued.map(Response::new).ok_or_else(|| Status::failed_precondition("no signer answers"))
    }

    async fn connect(&self, request: Request<Streaming<NodeMessage>>) -> Result<Response<Self::ConnectStream>, Status> {
        let mut inbound = request.into_inner();
        let (sender, receiver) = mpsc::channel(64);

        let service = Self {
            cluster: self.cluster.clone(),
            received: self.received.clone(),
            downstream: self.downstream.clone(),
            stop: self.stop.clone(),
            muted: self.muted.clone(),
        };
        let mut downstream = self.downstream.subscribe();

        tokio::spawn(async move {
            let send = |message: Down| sender.send(Ok(MasterMessage { message: Some(message) }));
            let origin = (!*service.cluster.is_outdated.lock()).then(|| "origin".to_owned());
            let mut initial = vec![Down::Welcome(Welcome { epoch: 1, masters: Vec::new(), voters: 0, origin })];
            initial
                .extend(service.cluster.objects.lock().iter().map(|(key, (revision, json))| put(key, *revision, json)));
            initial.push(Down::Synced(Synced { revision: *service.cluster.revision.lock() }));

            for message in initial {
                send(message).await.unwrap();
            }

            loop {
                let next = tokio::select! {
                    () = service.stop.cancelled() => return,
                    Ok(message) = downstream.recv() => Some(message),
                    message = inbound.message() => match message {
                        Ok(Some(message)) => service.handle(message.message.unwrap()),
                        _ => return,
                    },
                };
                if let Some(next) = next
                    && send(next).await.is_err()
                {
                    return;
                }
            }
        });

        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

impl FakeMaster {
    pub async fn start(pki: &TestPki, cluster: Arc<Cluster>, received: mpsc::UnboundedSender<Received>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let (ca, certificate, key) = pki.host("raftsman:masters");
        let tls = ServerTlsConfig::new()
            .identity(Identity::from_pem(certificate, key))
            .client_ca_root(Certificate::from_pem(ca));

        let downstream = broadcast::Sender::new(64);
        let stop = CancellationToken::new();
        let muted = Arc::default();
        let service = Service {
            cluster: cluster.clone(),
            received,
            downstream: downstream.clone(),
            stop: stop.clone(),
            muted: Arc::clone(&muted),
        };

        let router = Server::builder().tls_config(tls).unwrap().add_service(MastersServer::new(service));
        let token = stop.clone();
        tokio::spawn(async move {
            router
                .serve_with_incoming_shutdown(TcpListenerStream::new(listener), token.cancelled_owned())
                .await
                .unwrap();
        });

        Self { address, cluster, downstream, stop, muted }
    }

    pub fn kill(&self) {
        self.stop.cancel();
    }

    /// Announces this many masters, all voters. Nothing listens at the addresses of the others.
    pub fn set_master_count(&self, masters: u16) {
        let others = (1..masters).map(|port| format!("127.0.0.1:{port}"));
        let list = MasterList {
            masters: [self.address.to_string()].into_iter().chain(others).collect(),
            voters: u32::from(masters),
        };
        let _ = self.downstream.send(Down::Masters(list));
    }

    /// Creates or updates an object.
    pub fn put(&self, resource: &str, namespace: &str, name: &str, mut json: Value) {
        let revision = {
            let mut revision = self.cluster.revision.lock();
            *revision += 1;
            *revision
        };
        json["metadata"]["resourceVersion"] = Value::String(revision.to_string());
        let key = (resource.to_owned(), namespace.to_owned(), name.to_owned());
        let _ = self.downstream.send(put(&key, revision, &json));
        let _ = self.downstream.send(Down::Synced(Synced { revision }));
        self.cluster.objects.lock().insert(key, (revision, json));
    }

    /// Deletes an object. The node is informed only if `notify` is set.
    pub fn delete(&self, resource: &str, namespace: &str, name: &str, notify: bool) {
        let revision = {
            let mut revision = self.cluster.revision.lock();
            *revision += 1;
            *revision
        };

        let resource = resource.to_owned();
        let namespace = namespace.to_owned();
        let name = name.to_owned();
        self.cluster.objects.lock().remove(&(resource.clone(), namespace.clone(), name.clone()));

        if notify {
            let _ = self.downstream.send(Down::Delete(Delete { resource, namespace, name, revision }));
            let _ = self.downstream.send(Down::Synced(Synced { revision }));
        }
    }
}
