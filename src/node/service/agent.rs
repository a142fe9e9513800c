//! The service itself.

use super::streams::{self, Outputs};
use super::{Past, forward, stats};
use crate::contain::{Panicked, caught};
use crate::world::World;
use futures::{Stream, StreamExt};
use parking_lot::RwLock;
use raftsman_network::border::Network;
use raftsman_proto::v1::agent_server::Agent;
use raftsman_proto::v1::{
    Chunk, ForwardInput, Image, ListImagesRequest, ListImagesResponse, LogsRequest, MetricsRequest, MetricsResponse,
    PodRef, StatsRequest, StatsResponse, StreamInput,
};
use raftsman_runtime::border::{ExecRequest, Images, LogOptions, Pods, RuntimeError};
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tonic::{Request, Response, Status, Streaming};

/// Logs, exec, attach, port-forward, images and usage of this node.
#[derive(Clone)]
pub struct AgentService {
    /// Containers.
    pub pods: Arc<dyn Pods>,
    /// Images.
    pub images: Arc<dyn Images>,
    /// The machine's network.
    pub network: Arc<dyn Network>,
    /// What was used over the last hour.
    pub past: Arc<Past>,
    /// The node's addresses, which its `hostNetwork` pods share.
    pub(crate) host_ips: Vec<IpAddr>,
    /// What the node knows: the masters know a static pod by its mirror's uid.
    pub(crate) world: Arc<RwLock<World>>,
}

impl AgentService {
    /// The uid under which the pod runs.
    pub(super) fn uid(&self, pod: Option<PodRef>) -> Result<String, Status> {
        match pod {
            Some(pod) if !pod.uid.is_empty() => Ok(self.world.read().runs_as(pod.uid)),
            _ => Err(Status::invalid_argument("the request names no pod")),
        }
    }
}

/// What one call does. If it panics, the caller hears of it, and all other calls go on.
pub(super) async fn alone<T>(
    doing: &str,
    uid: &str,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    caught(work).await.unwrap_or_else(|panic| Err(failed(panic.log(uid, doing))))
}

pub(super) fn failed(panic: Panicked) -> Status {
    Status::internal(panic.to_string())
}

pub(super) type Chunks = Pin<Box<dyn Stream<Item = Result<Chunk, Status>> + Send>>;

/// The runtime's error in gRPC's terms.
pub(super) fn status(error: &RuntimeError) -> Status {
    let text = error.to_string();
    match error {
        RuntimeError::NotFound(_) => Status::not_found(text),
        RuntimeError::Transient(_) => Status::unavailable(text),
        _ => Status::invalid_argument(text),
    }
}

fn options(request: &LogsRequest) -> LogOptions {
    let since: Option<SystemTime> =
        request.since_time_ms.and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
    LogOptions {
        follow: request.follow,
        previous: request.previous,
        tail_lines: request.tail_lines,
        since,
        since_seconds: request.since_seconds.map(Duration::from_secs),
        limit_bytes: request.limit_bytes,
        timestamps: request.timestamps,
    }
}

/// The node's images.
pub(super) async fn list(images: &dyn Images) -> Result<Response<ListImagesResponse>, Status> {
    let images = async { images.list().await.map_err(|error| status(&error)) };
    let images = alone("listing images", "", images).await?;
    let images = images.into_iter().map(|image| Image { id: image.id, names: image.names, size: image.size });
    Ok(Response::new(ListImagesResponse { images: images.collect() }))
}

#[tonic::async_trait]
impl Agent for AgentService {
    type LogsStream = Chunks;
    type ExecStream = Outputs;
    type AttachStream = Outputs;
    type PortForwardStream = Chunks;

    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<Chunks>, Status> {
        let request = request.into_inner();
        let options = options(&request);
        let uid = self.uid(request.pod)?;
        let lines = async { self.pods.logs(&uid, &request.container, options).await.map_err(|error| status(&error)) };
        let lines = alone("reading a log", &uid, lines).await?;
        let chunks = lines.map(|data| data.map(|data| Chunk { data }).map_err(|error| status(&error)));
        let chunks = AssertUnwindSafe(chunks).catch_unwind().map(move |chunk| {
            chunk.unwrap_or_else(|payload| Err(failed(Panicked::new(&*payload).log(&uid, "reading a log"))))
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn exec(&self, request: Request<Streaming<StreamInput>>) -> Result<Response<Outputs>, Status> {
        let (start, inputs) = streams::start(request.into_inner()).await?;
        if start.command.is_empty() {
            return Err(Status::invalid_argument("the request names no command"));
        }
        let uid = self.uid(start.pod.clone())?;
        let (io, wires) = streams::wires(&start);
        let request =
            ExecRequest { container: start.container, command: start.command, tty: start.tty, outlives_agent: true };
        let pods = Arc::clone(&self.pods);
        let work = async move { pods.exec(&uid, request, io).await.map(Some) };
        Ok(Response::new(streams::run(inputs, wires, work)))
    }

    async fn attach(&self, request: Request<Streaming<StreamInput>>) -> Result<Response<Outputs>, Status> {
        let (start, inputs) = streams::start(request.into_inner()).await?;
        let uid = self.uid(start.pod.clone())?;
        let (io, wires) = streams::wires(&start);
        let pods = Arc::clone(&self.pods);
        let work = async move { pods.attach(&uid, &start.container, io).await.map(|()| None) };
        Ok(Response::new(streams::run(inputs, wires, work)))
    }

    async fn port_forward(&self, request: Request<Streaming<ForwardInput>>) -> Result<Response<Chunks>, Status> {
        let forward = forward::forward(self, request.into_inner());
        alone("forwarding a port", "", forward).await.map(Response::new)
    }

    async fn list_images(&self, _request: Request<ListImagesRequest>) -> Result<Response<ListImagesResponse>, Status> {
        list(self.images.as_ref()).await
    }

    async fn stats(&self, request: Request<StatsRequest>) -> Result<Response<StatsResponse>, Status> {
        let usage = async { self.pods.usage().await.map_err(|error| status(&error)) };
        let mut usage = alone("measuring pods", "", usage).await?;
        let world = self.world.read();
        let past = request.into_inner().past_of.map(|uid| self.past.of(&world.runs_as(uid))).unwrap_or_default();
        for pod in &mut usage.pods {
            if let Some(uid) = world.known_as(&(pod.namespace.clone(), pod.name.clone()), &pod.uid) {
                pod.uid = uid;
            }
        }
        Ok(Response::new(stats::response(usage, past)))
    }

    async fn metrics(&self, _request: Request<MetricsRequest>) -> Result<Response<MetricsResponse>, Status> {
        let text = async { self.network.name_figures().await.map_err(|error| Status::unavailable(error.to_string())) };
        let text = alone("reading what was counted", "", text).await?;
        Ok(Response::new(MetricsResponse { text }))
    }
}
