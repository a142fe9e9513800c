//! Refuses the streams of agents that are too old for this master.
//!
//! An agent of 0.2.0 does not state its release in `Hello`. Until it follows a lineage, as on its first start, its `Hello` is
//! the same as that of an older agent. The master therefore sends such an agent only a `Welcome`, which every release answers
//! with its Node, and reads the release from that. Nothing that the agent sends until then is applied; an accepted agent sends
//! it again after the stream's second `Welcome`.
//!
//! A refused agent can still renew its lease. Otherwise the leader would take the node for lost, and evict its running pods. If the
//! lease does expire, its fenced pods stay frozen until the node is upgraded, because only the stream can thaw them.

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use raftsman_api::release::{OutsideWindow, is_too_old};
use raftsman_apimachinery::value::At as _;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{Hello, NodeMessage};
use serde_json::Value;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tonic::Status;

/// Shorter than the time after which a node leaves a master that acknowledges no heartbeat.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A refused agent reconnects every second, but is logged only this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Whether the `Hello` alone shows that the agent is not too old.
pub(crate) fn is_known_to_be_supported(hello: &Hello) -> bool {
    !hello.release.is_empty() || hello.lineage.is_some()
}

/// The agents that this master has recently refused.
#[derive(Default)]
pub struct OutdatedAgents {
    logged_at: Mutex<HashMap<String, Instant>>,
}

impl OutdatedAgents {
    /// Discards the messages of a welcomed agent up to its first Node report, and fails if that names too old a release.
    pub(crate) async fn check(
        &self,
        node: &str,
        inbound: &mut (impl Stream<Item = Result<NodeMessage, Status>> + Unpin),
    ) -> Result<(), Status> {
        let release = tokio::time::timeout(REPORT_TIMEOUT, reported_release(inbound))
            .await
            .map_err(|_| Status::aborted("connect again: the node has not reported its release yet"))??;
        if !is_too_old(&release) {
            return Ok(());
        }

        let error = OutsideWindow::HostTooOld { host: format!("node {node}") };
        if self.is_due_for_log(node) {
            tracing::error!(node, release, %error, "refusing a node; it keeps its pods, but receives no changes, and frozen pods stay frozen");
        }

        Err(Status::failed_precondition(error.to_string()))
    }

    fn is_due_for_log(&self, node: &str) -> bool {
        let mut logged_at = self.logged_at.lock();
        logged_at.retain(|_, at| at.elapsed() < LOG_INTERVAL);

        let is_due = !logged_at.contains_key(node);
        if is_due {
            logged_at.insert(node.to_owned(), Instant::now());
        }

        is_due
    }
}

async fn reported_release(
    inbound: &mut (impl Stream<Item = Result<NodeMessage, Status>> + Unpin),
) -> Result<String, Status> {
    while let Some(received) = inbound.next().await {
        let Some(Message::Node(report)) = received?.message else { continue };

        let node: Value = serde_json::from_slice(&report.json)
            .map_err(|error| Status::invalid_argument(format!("invalid node report: {error}")))?;
        let runtime = node.text("status.nodeInfo.containerRuntimeVersion");

        return Ok(runtime.trim_start_matches("raftsman://").to_owned());
    }

    Err(Status::cancelled("the node closed the stream"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use raftsman_proto::v1::{FollowedLineage, Heartbeat, NodeReport};
    use serde_json::json;
    use tonic::Code;

    async fn check_agent(runtime: &str) -> Result<(), Status> {
        let node = json!({ "status": { "nodeInfo": { "containerRuntimeVersion": runtime } } });
        let messages = [
            Message::Heartbeat(Heartbeat { sequence: 1 }),
            Message::Node(NodeReport { json: node.to_string().into() }),
        ];
        let mut inbound = stream::iter(messages).map(|message| NodeMessage { message: Some(message) }).map(Ok);

        OutdatedAgents::default().check("n1", &mut inbound).await
    }

    #[test]
    fn a_release_or_a_lineage_makes_the_check_unnecessary() {
        assert!(!is_known_to_be_supported(&Hello::default()));
        assert!(is_known_to_be_supported(&Hello { release: "0.3.0".to_owned(), ..Hello::default() }));
        assert!(is_known_to_be_supported(&Hello { lineage: Some(FollowedLineage::default()), ..Hello::default() }));
    }

    #[tokio::test]
    async fn refuses_only_an_agent_below_the_window() {
        check_agent("raftsman://0.2.0+44023c0e.trial").await.unwrap();

        let refusal = check_agent("raftsman://0.1.0").await.unwrap_err();
        assert_eq!(refusal.code(), Code::FailedPrecondition);
        assert!(refusal.message().starts_with("node n1 runs a release older than 0.2.0"), "{refusal}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_that_does_not_report_is_neither_accepted_nor_called_too_old() {
        let error = OutdatedAgents::default().check("n1", &mut stream::pending()).await.unwrap_err();

        assert_eq!(error.code(), Code::Aborted);
    }

    #[test]
    fn logs_each_node_once_per_interval() {
        let agents = OutdatedAgents::default();

        assert_eq!(["n1", "n1", "n2"].map(|node| agents.is_due_for_log(node)), [true, false, true]);
    }
}
