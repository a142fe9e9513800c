//! The benchmark client for the raftsman store.

use super::{Client, GetResult, Status, WatchEvent};
use crate::proto::bench::kv_client::KvClient;
use crate::proto::bench::{GetRequest, PutRequest, StatusRequest, WatchRequest};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::transport::Channel;

/// One connection.
pub(crate) struct RaftsmanClient(KvClient<Channel>);

impl RaftsmanClient {
    pub(crate) fn new(channel: Channel) -> Self {
        Self(KvClient::new(channel))
    }
}

#[async_trait::async_trait]
impl Client for RaftsmanClient {
    async fn put(&self, key: &str, value: Bytes) -> Result<u64, tonic::Status> {
        let request = PutRequest { key: key.to_owned(), value, at: None };
        Ok(self.0.clone().put(request).await?.into_inner().revision)
    }

    async fn put_if_revision(&self, key: &str, value: Bytes, revision: u64) -> Result<Option<u64>, tonic::Status> {
        let request = PutRequest { key: key.to_owned(), value, at: Some(revision) };
        let response = self.0.clone().put(request).await?.into_inner();
        Ok(response.written.then_some(response.revision))
    }

    async fn get(&self, key: &str) -> Result<GetResult, tonic::Status> {
        let response = self.0.clone().get(GetRequest { key: key.to_owned() }).await?.into_inner();
        Ok((response.revision > 0).then_some((response.value, response.revision)))
    }

    async fn watch(
        &self,
        after: u64,
    ) -> Result<BoxStream<'static, Result<Vec<WatchEvent>, tonic::Status>>, tonic::Status> {
        let messages = self.0.clone().watch(WatchRequest { after }).await?.into_inner();
        let stream = messages.map(|message| {
            let events = message?.events;
            Ok(events.into_iter().map(|event| WatchEvent { value: event.value, revision: event.revision }).collect())
        });
        Ok(stream.boxed())
    }

    async fn status(&self) -> Result<Status, tonic::Status> {
        let status = self.0.clone().status(StatusRequest {}).await?.into_inner();
        Ok(Status {
            term: status.term,
            is_leader: status.leading,
            is_serving: status.leader != 0 && status.ready,
            metrics: status.metrics,
        })
    }
}
