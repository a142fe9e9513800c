//! The `Agent` gRPC service, which corresponds to the kubelet API.

use super::streams::Outputs;
use super::{UsageHistory, port_forward, stats, streams};
use crate::faults::Faults;
use crate::span::pod_span;
use futures::{Stream, StreamExt};
use parking_lot::RwLock;
use raftsman_api::faults::FaultRequest;
use raftsman_logs::host::HostLogs;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_proto::v1::agent_server::Agent;
use raftsman_proto::v1::{
    Chunk, ForwardInput, Image, ListImagesRequest, ListImagesResponse, LogsRequest, PodFaultRequest, PodRef,
    StatsRequest, StatsResponse, StreamInput,
};
use raftsman_runtime::interface::{ExecRequest, Images, LogOptions, Pods, RuntimeError};
use raftsman_util::panic_guard::{Panicked, try_catch_async, try_catch_stream};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tonic::{Request, Response, Status, Streaming};
use tracing::{Instrument as _, Span};

/// Serves logs, exec, attach, port-forward, image lists and stats of this node.
#[derive(Clone)]
pub struct AgentService {
    pub pods: Arc<dyn Pods>,
    pub images: Arc<dyn Images>,
    /// Resource usage over the last hour.
    pub history: Arc<UsageHistory>,
    pub logs: HostLogs,
    pub(crate) faults: Arc<Faults>,
    /// The node's addresses, which its `hostNetwork` pods share.
    pub(crate) host_ips: Vec<IpAddr>,
    /// Used to translate between the UIDs of static pods and their mirror pods.
    pub(crate) cache: Arc<RwLock<ObjectCache>>,
}

impl AgentService {
    /// Resolves a pod reference to the UID that the runtime uses.
    pub(super) fn uid(&self, pod: Option<PodRef>) -> Result<String, Status> {
        match pod {
            Some(pod) if !pod.uid.is_empty() => Ok(self.cache.read().runtime_uid(pod.uid)),
            _ => Err(Status::invalid_argument("pod is required")),
        }
    }
}

/// Runs one RPC, converting a panic into an error so that other calls are unaffected.
pub(super) async fn guard_panic<T>(activity: &str, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    try_catch_async(work).await.unwrap_or_else(|panic| Err(panic_status(panic, activity)))
}

/// Records the panic, and returns the error for the client.
pub(super) fn panic_status(panic: Panicked, activity: &str) -> Status {
    Status::internal(panic.record("node-service", activity).to_string())
}

fn request_span(pod: Option<&PodRef>) -> Span {
    pod.map_or_else(Span::none, |pod| pod_span(&pod.namespace, &pod.name, &pod.uid))
}

pub(super) type Chunks = Pin<Box<dyn Stream<Item = Result<Chunk, Status>> + Send>>;

/// Converts a runtime error to a gRPC status.
pub(super) fn to_status(error: &RuntimeError) -> Status {
    let text = error.to_string();
    match error {
        RuntimeError::NotFound(_) => Status::not_found(text),
        _ if error.is_transient() => Status::unavailable(text),
        _ => Status::invalid_argument(text),
    }
}

fn log_options(request: &LogsRequest) -> LogOptions {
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

pub(super) async fn list_images(images: &dyn Images) -> Result<Response<ListImagesResponse>, Status> {
    let images = async { images.list().await.map_err(|error| to_status(&error)) };
    let images = guard_panic("listing images", images).await?;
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
        let options = log_options(&request);
        let span = request_span(request.pod.as_ref());
        let uid = self.uid(request.pod)?;

        let lines =
            async { self.pods.logs(&uid, &request.container, options).await.map_err(|error| to_status(&error)) };
        let lines = guard_panic("reading a log", lines).instrument(span.clone()).await?;

        let chunks = lines.map(|data| data.map(|data| Chunk { data }).map_err(|error| to_status(&error)));
        let chunks = try_catch_stream(chunks);
        let mut chunks: Chunks =
            Box::pin(chunks.map(|chunk| chunk.unwrap_or_else(|panic| Err(panic_status(panic, "reading a log")))));
        let chunks = futures::stream::poll_fn(move |context| span.in_scope(|| chunks.poll_next_unpin(context)));
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn exec(&self, request: Request<Streaming<StreamInput>>) -> Result<Response<Outputs>, Status> {
        let (start, inputs) = streams::read_start(request.into_inner()).await?;
        if start.command.is_empty() {
            return Err(Status::invalid_argument("command is required"));
        }

        let span = request_span(start.pod.as_ref());
        let uid = self.uid(start.pod.clone())?;
        let (io, pipes) = streams::create_pipes(&start);
        let request =
            ExecRequest { container: start.container, command: start.command, tty: start.tty, outlives_agent: true };

        let pods = Arc::clone(&self.pods);
        let work = async move { pods.exec(&uid, request, io).await.map(Some) };
        Ok(Response::new(span.in_scope(|| streams::run(inputs, pipes, work))))
    }

    async fn attach(&self, request: Request<Streaming<StreamInput>>) -> Result<Response<Outputs>, Status> {
        let (start, inputs) = streams::read_start(request.into_inner()).await?;
        let span = request_span(start.pod.as_ref());
        let uid = self.uid(start.pod.clone())?;
        let (io, pipes) = streams::create_pipes(&start);
        let pods = Arc::clone(&self.pods);
        let work = async move { pods.attach(&uid, &start.container, io).await.map(|()| None) };
        Ok(Response::new(span.in_scope(|| streams::run(inputs, pipes, work))))
    }

    async fn port_forward(&self, request: Request<Streaming<ForwardInput>>) -> Result<Response<Chunks>, Status> {
        let mut inputs = request.into_inner();
        let first = inputs.message().await?.ok_or_else(|| Status::invalid_argument("the request is empty"))?;
        let span = request_span(first.pod.as_ref());
        guard_panic("forwarding a port", port_forward::forward(self, first, inputs))
            .instrument(span)
            .await
            .map(Response::new)
    }

    async fn fault(&self, request: Request<PodFaultRequest>) -> Result<Response<Chunk>, Status> {
        let PodFaultRequest { pod, json } = request.into_inner();
        let span = request_span(pod.as_ref());
        let uid = self.uid(pod)?;
        let request: FaultRequest = serde_json::from_slice(&json)
            .map_err(|error| Status::invalid_argument(format!("invalid fault request: {error}")))?;

        let handling = async { self.faults.handle(self.pods.as_ref(), &uid, request).await.map_err(Status::from) };
        let response = guard_panic("injecting a fault", handling).instrument(span).await?;
        Ok(Response::new(Chunk { data: serde_json::json!(response).to_string().into() }))
    }

    async fn list_images(&self, _request: Request<ListImagesRequest>) -> Result<Response<ListImagesResponse>, Status> {
        list_images(self.images.as_ref()).await
    }

    async fn stats(&self, request: Request<StatsRequest>) -> Result<Response<StatsResponse>, Status> {
        let usage = async { self.pods.usage().await.map_err(|error| to_status(&error)) };
        let mut usage = guard_panic("collecting pod stats", usage).await?;
        let cache = self.cache.read();
        let history =
            request.into_inner().past_of.map(|uid| self.history.get(&cache.runtime_uid(uid))).unwrap_or_default();
        for pod in &mut usage.pods {
            if let Some(uid) = cache.api_uid(&(pod.namespace.clone(), pod.name.clone()), &pod.uid) {
                pod.uid = uid;
            }
        }
        Ok(Response::new(stats::response(usage, history)))
    }
}
