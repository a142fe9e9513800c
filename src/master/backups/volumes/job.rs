//! Runs a job on a node, and serves its restic meanwhile.

use super::Leader;
use super::error::VolumeError;
use super::session::Session;
use raftsman_apiserver::node_address;
use raftsman_proto::v1::VolumeJobInput;
use raftsman_proto::v1::volume_job_input::Input;
use raftsman_proto::v1::volume_job_output::Output;
use raftsman_proto::v1::volume_jobs_client::VolumeJobsClient;
use raftsman_restic::{Backend as _, CONNECTIONS, MAX_MESSAGE_BYTES};
use raftsman_util::task::SpawnBoxed as _;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

/// A node's words are stored, and shown to people.
const MAX_MESSAGE_CHARS: usize = 1000;

pub(super) fn shorten(message: &str) -> String {
    message.chars().take(MAX_MESSAGE_CHARS).collect()
}

pub(super) fn node_error(node: &str, message: &str) -> VolumeError {
    VolumeError::Node { node: node.to_owned(), message: shorten(message) }
}

impl Leader {
    /// Returns the job's result. Dropping the future ends the job.
    pub(super) async fn run_job(&self, node: &str, job: Input, session: &Arc<Session>) -> Result<Output, VolumeError> {
        self.exchange(node, job, session).await.map_err(|status| {
            let message = match status.code() {
                Code::Aborted => status.message().to_owned(),
                Code::Unimplemented => "its release cannot copy volumes; upgrade it".to_owned(),
                _ => format!("it cannot be reached: {}", status.message()),
            };
            session.explain(node_error(node, &message))
        })
    }

    async fn exchange(&self, node: &str, job: Input, session: &Arc<Session>) -> Result<Output, Status> {
        let address = node_address(&self.master.store.view(), node, self.master.host.ports.node);
        let address = address.map_err(|status| Status::unavailable(status.message))?;
        // A connection of its own, so that the data delays no other request.
        let channel = self.master.nodes.new_channel(&address)?;

        let (inputs, stream) = mpsc::channel(1);
        let _ = inputs.send(VolumeJobInput { input: Some(job) }).await;
        let mut client = VolumeJobsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let mut outputs = client.run(ReceiverStream::new(stream)).await?.into_inner();

        let mut requests = JoinSet::new();
        loop {
            while requests.len() >= CONNECTIONS {
                requests.join_next().await;
            }

            let output = outputs.message().await?.and_then(|message| message.output);
            let request = match output.ok_or_else(|| Status::unavailable("the job ended without a result"))? {
                Output::Request(request) => request,
                result => return Ok(result),
            };

            let session = Arc::clone(session);
            let inputs = inputs.clone();
            requests.spawn_boxed(async move {
                let response = session.handle(request).await;
                let _ = inputs.send(VolumeJobInput { input: Some(Input::Response(response)) }).await;
            });
        }
    }
}
