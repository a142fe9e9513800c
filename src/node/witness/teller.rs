//! The carrier's part: it tells its witness of its connections, and ends those to pods of machines that fall silent.

use crate::reconcile::pod_cidrs;
use crate::stream::{Identity, reach};
use crate::world::{Carriers, Silent, World, internal_ips, ready_agent};
use futures::StreamExt as _;
use ipnet::IpNet;
use parking_lot::RwLock;
use raftsman_api::load_balancer::CARRIES_ANNOTATION;
use raftsman_network::border::{SharedAddresses, TcpConnection, Tracked};
use raftsman_proto::v1::witness_client::WitnessClient;
use raftsman_proto::v1::{ConnectionChange, ConnectionChanges};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

/// Before a witness is tried again.
const AGAIN: Duration = Duration::from_secs(1);
/// The same, if there is none, or its program is too old to be one.
const MUCH_LATER: Duration = Duration::from_secs(10);
/// Changes in one message.
const AT_ONCE: usize = 4096;
/// Messages that wait for the witness; further changes wait in the kernel.
const WAITING: usize = 16;

/// Of a node that may carry addresses.
#[derive(Clone)]
pub struct Teller {
    /// The node's name.
    pub node: String,
    /// What it shows its witness.
    pub identity: Identity,
    /// Where the other nodes are.
    pub world: Arc<RwLock<World>>,
    /// Knows the connections.
    pub addresses: Arc<dyn SharedAddresses>,
    /// Who carries which address.
    pub carriers: watch::Receiver<Carriers>,
    /// Nodes whose machines do not answer.
    pub silent: watch::Receiver<Silent>,
}

/// The next node by name that could carry addresses itself, and so reaches their clients.
pub(super) fn witness(world: &World, of: &str) -> Option<(String, SocketAddr)> {
    let after = world.nodes().filter(|(name, _)| name.as_str() > of);
    let before = world.nodes().filter(|(name, _)| name.as_str() < of);
    after.chain(before).filter(|(name, _)| !world.is_silent(name)).find_map(|(name, node)| {
        node.metadata.annotations.as_ref()?.get(CARRIES_ANNOTATION)?;
        Some((name.clone(), ready_agent(node)?))
    })
}

impl Teller {
    /// Works until nobody can tell it anything any more.
    pub async fn run(self) {
        tokio::join!(self.tell_witnesses(), self.forget_the_silent());
    }

    fn own(&self, carriers: &Carriers) -> Vec<IpAddr> {
        carriers.iter().filter(|(_, node)| **node == self.node).map(|(address, _)| *address).collect()
    }

    async fn tell_witnesses(&self) {
        let mut carriers = self.carriers.clone();
        loop {
            let own = self.own(&carriers.borrow_and_update());
            let told = async { tokio::time::sleep(self.tell(&own).await).await };
            let changed = async { carriers.wait_for(|all| self.own(all) != own).await.is_ok() };
            tokio::select! {
                () = told, if !own.is_empty() => {}
                lives = changed => if !lives { return },
            }
        }
    }

    /// Tells one witness for as long as that works; gives the time until the next is to be tried.
    async fn tell(&self, own: &[IpAddr]) -> Duration {
        let Some((name, address)) = witness(&self.world.read(), &self.node) else { return MUCH_LATER };
        let mut silent = self.silent.clone();
        let fell_silent = async { silent.wait_for(|silent| silent.contains(&name)).await.is_ok() };
        tokio::select! {
            told = self.stream(own, address) => told.unwrap_or_else(|reason| {
                tracing::debug!(witness = name, reason, "nobody knows of this node's clients");
                AGAIN
            }),
            true = fell_silent => Duration::ZERO,
        }
    }

    async fn stream(&self, own: &[IpAddr], to: SocketAddr) -> Result<Duration, String> {
        let endpoint = self.identity.channel(&to.to_string()).map_err(|error| error.to_string())?;
        let mut witness = WitnessClient::new(reach(&endpoint).await?);
        let mut connections = self.addresses.connections(own).await.map_err(|error| error.to_string())?;
        let (sender, receiver) = mpsc::channel(WAITING);
        let tell = async {
            while let Some(tracked) = connections.next().await {
                for message in messages(&self.node, &tracked) {
                    // The answer says why nobody takes it.
                    let _ = sender.send(message).await;
                }
            }
        };
        tokio::select! {
            answer = witness.follow(ReceiverStream::new(receiver)) => match answer {
                Ok(_) => Ok(AGAIN),
                Err(status) if status.code() == Code::Unimplemented => Ok(MUCH_LATER),
                Err(status) => Err(status.to_string()),
            },
            () = tell => Err("connections came and went faster than they were told".to_owned()),
        }
    }

    pub(super) async fn forget_the_silent(&self) {
        let (mut silent, mut tickling) = (self.silent.clone(), JoinSet::new());
        let mut known = silent.borrow_and_update().clone();
        while silent.changed().await.is_ok() {
            let now = silent.borrow_and_update().clone();
            let lost = self.ranges(now.difference(&known).filter(|name| **name != self.node));
            known = now;
            let own = self.own(&self.carriers.borrow());
            if own.is_empty() || lost.is_empty() {
                continue;
            }
            while tickling.try_join_next().is_some() {}
            let addresses = Arc::clone(&self.addresses);
            tickling.spawn(async move {
                let ended = async { addresses.tickle(addresses.forget(&own, &lost).await?).await };
                if let Err(error) = ended.await {
                    tracing::warn!(%error, "clients of a silent node's pods wait until their own time limits");
                }
            });
        }
    }

    /// Where the pods of these nodes are, those on their hosts' networks too.
    fn ranges<'a>(&self, nodes: impl Iterator<Item = &'a String>) -> Vec<IpNet> {
        let world = self.world.read();
        let nodes = nodes.filter_map(|name| world.node(name));
        nodes.flat_map(|node| pod_cidrs(node).into_iter().chain(internal_ips(node).map(IpNet::from))).collect()
    }
}

pub(super) fn messages(node: &str, tracked: &[Tracked]) -> Vec<ConnectionChanges> {
    let change = |tracked: &Tracked| {
        let (Tracked::Established(connection) | Tracked::Ended(connection)) = tracked;
        let TcpConnection { client, server } = connection;
        let ended = matches!(tracked, Tracked::Ended(_));
        ConnectionChange { client: client.to_string(), server: server.to_string(), ended }
    };
    let message =
        |some: &[Tracked]| ConnectionChanges { node: node.to_owned(), changes: some.iter().map(change).collect() };
    tracked.chunks(AT_ONCE).map(message).collect()
}
