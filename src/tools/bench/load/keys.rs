//! The key-value workload of the store benchmark.

use super::{Measurement, Until, Worker, closed_loop, key, value};
use crate::client::Client;
use crate::cluster::Cluster;
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Clients that share one connection.
const CLIENTS_PER_CONNECTION: usize = 8;

/// The operation that clients perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    /// Writes only if the key is unchanged since this client's last write.
    CompareAndPut,
    /// Linearizable read of an existing key.
    Get,
}

/// Parameters of a key-value workload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) operation: Operation,
    /// Number of concurrent clients.
    pub(crate) clients: usize,
    pub(crate) until: Until,
    /// Value size in bytes.
    pub(crate) size: usize,
}

/// Runs a workload against one member. Failed operations are only counted.
///
/// # Errors
/// Connecting to the member fails.
pub(crate) async fn run_key_load(cluster: &Cluster, member: usize, load: Load) -> anyhow::Result<Measurement> {
    let connections = load.clients.div_ceil(CLIENTS_PER_CONNECTION).max(1);
    let connections = try_join_all((0..connections).map(|_| cluster.connect(member))).await?;
    let clients = (0..load.clients).map(|number| KeyClient {
        client: connections[number % connections.len()].clone(),
        number,
        operation: load.operation,
        content: value(load.size, number as u64),
        revisions: BTreeMap::new(),
    });
    Ok(closed_loop(clients.collect(), load.until, || cluster.usage()).await?.0)
}

struct KeyClient {
    client: Arc<dyn Client>,
    number: usize,
    operation: Operation,
    content: Bytes,
    revisions: BTreeMap<String, u64>,
}

impl Worker for KeyClient {
    async fn operate(&mut self, n: u64) -> anyhow::Result<()> {
        Ok(self.send_request(key(self.number, n)).await?)
    }
}

impl KeyClient {
    async fn send_request(&mut self, key: String) -> Result<(), tonic::Status> {
        match self.operation {
            Operation::Put => self.client.put(&key, self.content.clone()).await.map(drop),
            Operation::Get => match self.client.get(&key).await? {
                Some(_) => Ok(()),
                None => Err(tonic::Status::not_found(format!("{key} not found"))),
            },
            Operation::CompareAndPut => {
                let expected = match self.revisions.get(&key) {
                    Some(revision) => *revision,
                    // The key may come from an earlier workload; read its revision once.
                    None => self.client.get(&key).await?.map_or(0, |(_, revision)| revision),
                };

                let written = self.client.put_if_revision(&key, self.content.clone(), expected).await?;
                let revision =
                    written.ok_or_else(|| tonic::Status::aborted(format!("{key} is not at revision {expected}")))?;
                self.revisions.insert(key, revision);
                Ok(())
            }
        }
    }
}
