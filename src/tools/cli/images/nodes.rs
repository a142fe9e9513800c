//! Client for the image store service of all nodes.

use super::NodeImage;
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Node;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{Access, Target};
use raftsman_proto::v1::image_store_client::ImageStoreClient;
use raftsman_proto::v1::{Chunk, ImageNames, ListImagesRequest, RemoveRequest, TagRequest};
use raftsman_util::tls::{Identity, Roots, Trust, client_config};
use rustls::pki_types::{CertificateDer, ServerName};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Response, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_SIZE: usize = 256 << 10;

/// A call that failed on one node.
#[derive(Debug, thiserror::Error)]
#[error("node {node}: {}", .status.message())]
pub struct NodeError {
    pub node: String,
    status: Status,
}

/// The outcome of a call to all nodes, in the order of the nodes.
pub struct NodeResponses<T> {
    /// Each with its node's name.
    pub responses: Vec<(String, T)>,
    pub errors: Vec<NodeError>,
}

/// The images of the nodes that responded, and the errors of the others.
pub struct NodeImages {
    pub images: Vec<NodeImage>,
    pub errors: Vec<NodeError>,
}

/// An image store client for each node, by node name.
pub struct NodeImageClients(Vec<(String, ImageStoreClient<Channel>)>);

/// Reads a kubeconfig's certificate or key, either inline or from a file.
fn read_pem(data: Option<&str>, file: Option<&str>) -> anyhow::Result<Option<Vec<u8>>> {
    match (data, file) {
        (Some(data), _) => {
            Ok(Some(STANDARD.decode(data).context("invalid client certificate data in the kubeconfig")?))
        }
        (None, Some(file)) => Ok(Some(std::fs::read(file).with_context(|| file.to_owned())?)),
        (None, None) => Ok(None),
    }
}

fn tls_connector(config: &kube::Config) -> anyhow::Result<TlsConnector> {
    use secrecy::ExposeSecret as _;

    let roots = config.root_cert.iter().flatten().cloned().map(CertificateDer::from).collect();
    let trust = Trust::Roots(Roots::skipping_invalid(roots));

    let user = &config.auth_info;
    let certificate = read_pem(user.client_certificate_data.as_deref(), user.client_certificate.as_deref())?;
    let key = read_pem(user.client_key_data.as_ref().map(|key| key.expose_secret()), user.client_key.as_deref())?;
    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            let identity = Identity { certificate: &certificate, key: &key };
            Ok(TlsConnector::from(Arc::new(client_config(trust, Some(identity), &[b"h2"])?)))
        }
        _ => bail!("image commands require an administrator's client certificate: use the admin kubeconfig"),
    }
}

fn channel(address: SocketAddr, tls: TlsConnector) -> anyhow::Result<Channel> {
    let connector = tower::service_fn(move |_: Uri| {
        let tls = tls.clone();
        async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            tls.connect(ServerName::from(address.ip()), tcp).await.map(TokioIo::new)
        }
    });

    // For an `https` endpoint, tonic would insist on its own TLS.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.origin(format!("https://{address}").parse()?);
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).connect_with_connector_lazy(connector))
}

/// The address of the node's kubelet endpoint.
fn address(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    let mut internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    let ip: IpAddr = internal.next()?.address.parse().ok()?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(SocketAddr::new(ip, u16::try_from(port).ok()?))
}

impl NodeImageClients {
    /// Creates a client for each node of the kubeconfig's cluster.
    ///
    /// # Errors
    /// Fails if no master responds, or the kubeconfig has no client certificate.
    pub async fn find(target: &Target) -> anyhow::Result<Self> {
        let access = Access::find(target).await?;
        let tls = tls_connector(&access.config)?;
        let list = Cluster::from_access(&access)?.read("/api/v1/nodes").await?;
        let nodes: Vec<Node> =
            serde_json::from_slice(list["items"].to_string().as_bytes()).context("failed to parse the node list")?;

        let mut all = Vec::new();
        for node in nodes {
            let name = node.metadata.name.clone().unwrap_or_default();
            let address = address(&node).with_context(|| format!("node {name:?} has not reported its address"))?;
            all.push((name, ImageStoreClient::new(channel(address, tls.clone())?)));
        }

        match all.is_empty() {
            true => bail!("the cluster {:?} has no nodes", access.cluster),
            false => Ok(Self(all)),
        }
    }

    /// Keeps only the named node.
    ///
    /// # Errors
    /// Fails if there is no such node.
    pub fn only(mut self, name: &str) -> anyhow::Result<Self> {
        let known: Vec<String> = self.0.iter().map(|(name, _)| name.clone()).collect();
        self.0.retain(|(node, _)| node == name);
        match self.0.is_empty() {
            true => bail!("there is no node {name:?}; the cluster has {}", known.join(", ")),
            false => Ok(self),
        }
    }

    pub(super) fn without(mut self, names: &BTreeSet<String>) -> Self {
        self.0.retain(|(node, _)| !names.contains(node));
        self
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Calls all nodes concurrently.
    async fn call_all<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: impl Fn(ImageStoreClient<Channel>) -> F,
    ) -> NodeResponses<T> {
        let results = join_all(self.0.iter().map(|(_, client)| call(client.clone()))).await;

        let mut responses = Vec::new();
        let mut errors = Vec::new();
        for ((node, _), result) in self.0.iter().zip(results) {
            match result {
                Ok(response) => responses.push((node.clone(), response.into_inner())),
                Err(status) => errors.push(NodeError { node: node.clone(), status }),
            }
        }

        NodeResponses { responses, errors }
    }

    /// Lists the images on all nodes.
    pub async fn list(&self) -> NodeImages {
        let lists = self.call_all(|mut client| async move { client.list(ListImagesRequest {}).await }).await;

        let mut images = Vec::new();
        for (node, list) in lists.responses {
            images.extend(list.images.into_iter().map(|image| NodeImage {
                node: node.clone(),
                id: image.id,
                names: image.names,
                size: image.size,
            }));
        }

        NodeImages { images, errors: lists.errors }
    }

    /// Loads an image archive onto the nodes.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub async fn load(&self, archive: &Path) -> anyhow::Result<NodeResponses<ImageNames>> {
        std::fs::File::open(archive).with_context(|| archive.display().to_string())?;

        let load = |mut client: ImageStoreClient<Channel>| {
            let archive = archive.to_owned();
            async move {
                let file = tokio::fs::File::open(archive).await?;
                // A read error truncates the archive, which the node reports.
                let chunks = stream::unfold(file, |mut file| async move {
                    let mut chunk = Vec::with_capacity(CHUNK_SIZE);
                    let read = (&mut file).take(CHUNK_SIZE as u64).read_to_end(&mut chunk).await.unwrap_or(0);
                    (read > 0).then(|| (Chunk { data: Bytes::from(chunk) }, file))
                });
                client.load(chunks.boxed()).await
            }
        };

        Ok(self.call_all(load).await)
    }

    /// Adds a name to an image.
    pub async fn tag(&self, image: &str, name: &str) -> NodeResponses<ImageNames> {
        self.call_all(|mut client| {
            let request = TagRequest { image: image.to_owned(), name: name.to_owned() };
            async move { client.tag(request).await }
        })
        .await
    }

    /// Removes a name, or all names of an image ID.
    pub async fn remove(&self, image: &str) -> NodeResponses<ImageNames> {
        self.call_all(|mut client| {
            let request = RemoveRequest { image: image.to_owned() };
            async move { client.remove(request).await }
        })
        .await
    }
}
