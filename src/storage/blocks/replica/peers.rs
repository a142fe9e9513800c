//! A copy's view of the others. Raft's network holds it too, so it must not hold Raft.

use crate::error::Error;
use crate::host::Environment;
use crate::machine::Machine;
use crate::protocol::{Address, Message, Request};
use crate::storage::Storage;
use crate::types::{CopyId, LogId, MemberId, Membership, Node};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raftsman_raft::log::LogReader;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Peers {
    pub(crate) environment: Arc<Environment>,
    pub(crate) volume: String,
    pub(crate) id: CopyId,
    pub(super) machine: Arc<Machine>,
    pub(super) log: LogReader,
    /// For each follower, the newest term in which it acknowledged an entry, and that entry.
    acknowledged: Mutex<BTreeMap<MemberId, (u64, Option<LogId>)>>,
}

impl Peers {
    pub(super) fn new(storage: &Storage, id: CopyId, machine: Arc<Machine>, log: LogReader) -> Self {
        let environment = storage.environment.clone();
        Self { environment, volume: storage.volume.clone(), id, machine, log, acknowledged: Mutex::default() }
    }

    pub(super) fn address_of(&self, member: MemberId) -> Address {
        Address { volume: self.volume.clone(), copy: CopyId { member, ..self.id } }
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        member: MemberId,
        node: &Node,
        timeout: Duration,
        request: Request,
    ) -> Result<T, String> {
        Message::Copy(self.address_of(member), Box::new(request))
            .send(&*self.environment.transport, node, timeout)
            .await
    }

    /// Asks all other members at once, and yields their responses as they arrive.
    pub(super) fn ask_all<'a, T: DeserializeOwned + 'a>(
        &'a self,
        membership: &'a Membership,
        timeout: Duration,
        request: impl Fn() -> Request,
    ) -> FuturesUnordered<BoxFuture<'a, (MemberId, Result<T, String>)>> {
        let others = membership.nodes().filter(|(member, _)| **member != self.id.member);
        others
            .map(|(&member, node)| {
                self.ask(member, node, timeout, request()).map(move |response| (member, response)).boxed()
            })
            .collect()
    }

    pub(super) fn acknowledged(&self, member: MemberId, term: u64) -> Option<LogId> {
        self.acknowledged.lock().get(&member).filter(|(known, _)| *known == term).and_then(|(_, entry)| *entry)
    }

    pub(super) fn acknowledge(&self, member: MemberId, term: u64, entry: Option<LogId>) {
        let mut acknowledged = self.acknowledged.lock();
        let newest = acknowledged.entry(member).or_default();
        *newest = (*newest).max((term, entry));
    }
}

pub(super) fn peer_error(membership: &Membership, member: MemberId, reason: String) -> Error {
    let node = membership.get_node(&member).map_or_else(|| "an unknown node".into(), |node| node.name.clone());
    Error::Peer { member, node, reason }
}
