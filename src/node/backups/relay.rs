//! Passes restic's requests up a job's stream, and the responses back.

use parking_lot::Mutex;
use raftsman_proto::v1::volume_job_input::Input;
use raftsman_proto::v1::volume_job_output::Output;
use raftsman_proto::v1::{RestRequest, RestResponse, VolumeJobInput, VolumeJobOutput};
use raftsman_restic::Backend;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

const BAD_GATEWAY: u32 = 502;

pub(crate) type Outputs = mpsc::Sender<Result<VolumeJobOutput, Status>>;

pub(crate) struct Relay {
    outputs: Outputs,
    next_id: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<RestResponse>>>,
}

impl Relay {
    pub(crate) fn new(outputs: Outputs) -> Self {
        Self { outputs, next_id: AtomicU64::default(), waiting: Mutex::default() }
    }

    /// Returns when the stream has ended.
    pub(crate) async fn deliver_responses(&self, mut inputs: Streaming<VolumeJobInput>) {
        while let Ok(Some(VolumeJobInput { input: Some(Input::Response(response)) })) = inputs.message().await {
            let waiter = self.waiting.lock().remove(&response.id);
            if let Some(waiter) = waiter {
                let _ = waiter.send(response);
            }
        }
    }

    async fn exchange(&self, request: RestRequest) -> Option<RestResponse> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (waiter, response) = oneshot::channel();
        self.waiting.lock().insert(id, waiter);

        let output = VolumeJobOutput { output: Some(Output::Request(RestRequest { id, ..request })) };
        self.outputs.send(Ok(output)).await.ok()?;
        response.await.ok()
    }
}

#[async_trait::async_trait]
impl Backend for Relay {
    async fn handle(&self, request: RestRequest) -> RestResponse {
        self.exchange(request).await.unwrap_or_else(|| RestResponse { status: BAD_GATEWAY, ..RestResponse::default() })
    }
}
