//! The direction from the node: heartbeats, Events, and reports that are applied concurrently.

use super::{ACK_TIMEOUT, OutboundSender, send};
use crate::feed::node_key;
use crate::report_queues::ReportQueues;
use crate::reports::Reports;
use crate::{NodeStreams, Router};
use raftsman_proto::v1::master_message::Message as Down;
use raftsman_proto::v1::node_message::Message as Up;
use raftsman_proto::v1::{Answer, MasterMessage, NodeMessage};
use raftsman_state::store::Store;
use raftsman_util::panic_guard;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tonic::{Status, Streaming};
use tracing::Instrument as _;

/// Concurrent reports per node. Further reports wait without delaying heartbeats.
const MAX_CONCURRENT_REPORTS: usize = 64;
/// At this many pending tasks, reading from the stream pauses (backpressure).
const MAX_PENDING_TASKS: usize = 2048;

/// Receives reports and heartbeats.
pub(super) async fn receive_reports(
    streams: &Arc<NodeStreams>,
    node: &str,
    mut inbound: Streaming<NodeMessage>,
    out: &OutboundSender,
    reports: &Reports,
) -> Status {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_REPORTS));
    let queues = Arc::new(ReportQueues::default());
    let reports = Arc::new(reports.clone());
    let shared_name: Arc<str> = node.into();
    let mut tasks = JoinSet::new();

    loop {
        while tasks.try_join_next().is_some() {}
        while tasks.len() >= MAX_PENDING_TASKS {
            tasks.join_next().await;
        }

        let waiting_since = std::time::Instant::now();
        let message = match inbound.message().await {
            // TCP delivers what a node sent during a partition even after the node has moved to another master.
            Ok(Some(_)) if streams.relay.is_stream_abandoned(waiting_since.elapsed()) => {
                return Status::aborted("connect again: the stream was silent for too long");
            }
            Ok(Some(NodeMessage { message: Some(message) })) => message,
            Ok(Some(NodeMessage { message: None })) => continue, // A newer agent's message.
            Ok(None) => return Status::cancelled("the node closed the stream"),
            Err(status) => return status,
        };

        if let Up::Heartbeat(heartbeat) = message {
            streams.relay.stream_heartbeat(shared_name.clone(), heartbeat.sequence, out);
            continue;
        }
        if let Up::Event(report) = message {
            // The recorder only queues it, so it needs no task.
            panic_guard::catch("node-reports", node, || reports.event(report));
            continue;
        }

        let queue_key = ReportQueues::key_of(&message);
        let first = match &queue_key {
            Some(queue_key) => queues.push(queue_key, message),
            None => Some(message),
        };
        let Some(mut message) = first else { continue };

        let queues = queues.clone();
        let permits = permits.clone();
        let streams = streams.clone();
        let reports = reports.clone();
        let out = out.clone();
        let drain_queue = async move {
            loop {
                let is_node_report = matches!(message, Up::Node(_));
                if is_node_report {
                    // A node report counts as a heartbeat, so that the reported status is not evaluated against an
                    // older one.
                    let _ = tokio::time::timeout(ACK_TIMEOUT, streams.relay.heartbeat(reports.node_name())).await;
                }

                let Ok(permit) = permits.acquire().await else { return };
                // Acquired last: a node that does not read its responses can exhaust its own permits.
                let registration = if is_node_report {
                    registration_permit(&**streams.api.store(), &streams.router, reports.node_name()).await
                } else {
                    None
                };

                // Boxed, so that a report that waits for its turn takes little memory.
                Box::pin(handle_report(&reports, message, &out)).await;
                drop((permit, registration));

                match queue_key.as_deref().and_then(|queue_key| queues.next(queue_key)) {
                    Some(next) => message = next,
                    None => return,
                }
            }
        };

        tasks.spawn_boxed(drain_queue.in_current_span());
    }
}

/// Applies a report and responds. A panic yields an error response, so the node retries.
async fn handle_report(reports: &Reports, message: Up, out: &OutboundSender) {
    let sequence = match &message {
        Up::Pod(report) => report.sequence,
        Up::Gone(report) => report.sequence,
        Up::Admission(admission) => admission.sequence,
        Up::Mirror(mirror) => mirror.sequence,
        Up::Volume(report) => report.sequence,
        Up::Drivers(report) => report.sequence,
        Up::DeviceDrivers(report) => report.sequence,
        _ => 0,
    };

    let failed = || Some(Answer { sequence, error: "internal error on the master".to_owned(), gone: false });
    let result = panic_guard::catch_async("node-reports", reports.node_name(), apply_report(reports, message)).await;
    if let Some(response) = result.unwrap_or_else(failed).filter(|response| response.sequence != 0) {
        send(out, MasterMessage { message: Some(Down::Answer(response)) }).await;
    }
}

async fn apply_report(reports: &Reports, message: Up) -> Option<Answer> {
    match message {
        Up::Pod(report) => Some(reports.pod(report).await),
        Up::Gone(report) => Some(reports.gone(report).await),
        Up::Admission(admission) => Some(reports.admit(admission).await),
        Up::Mirror(mirror) => Some(reports.mirror(mirror).await),
        Up::Volume(report) => Some(reports.own_volume(report).await),
        Up::Drivers(report) => Some(reports.drivers(report).await),
        Up::DeviceDrivers(report) => Some(reports.device_drivers(report).await),
        Up::Node(report) => {
            if let Err(status) = reports.node(&report).await {
                tracing::warn!(%status, "node report rejected");
            }
            None
        }
        Up::Hello(_) | Up::Heartbeat(_) | Up::Event(_) => None,
    }
}

/// Waits for the node's turn to register. A registered node's reports never wait for those of other nodes.
pub(super) async fn registration_permit<'a>(
    store: &dyn Store,
    router: &'a Router,
    node: &str,
) -> Option<SemaphorePermit<'a>> {
    let is_registered = store.view().get(&node_key(node)).is_some();
    if is_registered { None } else { router.registration_permits.acquire().await.ok() }
}
