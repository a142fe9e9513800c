//! Followers track the leader's VIP clients and send them tickle ACKs when the leader's machine dies. Otherwise a watch
//! would stay silent, and an acknowledged request unanswered, until the client's own timeout.

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use raftsman_apiserver::ConnectedClients;
use raftsman_master_base::Peers;
use raftsman_network::interface::{TcpConnection, VirtualAddress};
use raftsman_proto::v1::leader_client::LeaderClient;
use raftsman_proto::v1::{ClientAddress, ClientList, ClientsRequest};
use raftsman_state::store::Leadership;
use raftsman_util::task::SpawnBoxed;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// By then a former leader that is still alive has drained its clients and reported them gone.
const TICKLE_DELAY: Duration = super::listener::RELEASE_DRAIN_TIMEOUT.saturating_add(Duration::from_millis(250));
/// Delay before reconnecting to the leader.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between two lists, however fast clients come and go.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(5);

pub type ClientListStream = BoxStream<'static, ClientList>;

/// Streams this master's client list: now, and after each change.
pub fn local_clients(clients: &ConnectedClients) -> ClientListStream {
    let mut receiver = clients.subscribe();
    receiver.mark_changed();

    let lists = stream::unfold(receiver, |mut receiver| async move {
        sleep(MIN_UPDATE_INTERVAL).await;
        receiver.changed().await.ok()?;

        let address = |client: &SocketAddr| match client {
            SocketAddr::V4(client) => Some(ClientAddress { ip: client.ip().to_bits(), port: client.port().into() }),
            SocketAddr::V6(_) => None,
        };
        let clients = receiver.borrow_and_update().iter().filter_map(address).collect();
        Some((ClientList { clients }, receiver))
    });

    lists.boxed()
}

/// Streams another master's client list until the stream breaks.
pub fn remote_clients(peers: &Peers, member: u64) -> ClientListStream {
    let channel = peers.channel_without_timeout(member);
    let call = async move { Some(LeaderClient::new(channel?).clients(ClientsRequest {}).await.ok()?.into_inner()) };
    let responses = call.map(stream::iter).flatten_stream().flatten();
    responses.take_while(|list| std::future::ready(list.is_ok())).flat_map(stream::iter).boxed()
}

/// Tracks the leader's clients while this master is a follower.
#[derive(Clone)]
pub struct ClientTracker {
    pub member_id: u64,
    /// The virtual address, with the API's port.
    pub server: SocketAddr,
    /// Sends the tickle ACKs.
    pub address: Arc<dyn VirtualAddress>,
    /// Opens the stream of a member's client list.
    pub watch_member: Arc<dyn Fn(u64) -> ClientListStream + Send + Sync>,
    pub leadership: watch::Receiver<Leadership>,
}

impl ClientTracker {
    /// Tracks each successive leader until the store stops.
    pub async fn run(mut self) {
        let mut followed = None;
        let mut leaders = JoinSet::new();
        loop {
            let next = self.leadership.wait_for(|now| now.leader.is_some() && now.leader != followed);
            let Ok(leader) = next.await.map(|now| now.leader) else { return };
            followed = leader;
            while leaders.try_join_next().is_some() {}
            if let Some(leader) = leader.filter(|leader| *leader != self.member_id) {
                leaders.spawn_boxed(self.clone().follow(leader));
            }
        }
    }

    async fn follow(mut self, leader: u64) {
        let mut last = ClientList::default();
        let watch_member = Arc::clone(&self.watch_member);

        let receive = async {
            loop {
                let mut lists = watch_member(leader);
                while let Some(list) = lists.next().await {
                    last = list;
                }
                sleep(RETRY_DELAY).await;
            }
        };

        let replaced = async {
            let _ = self.leadership.wait_for(|now| now.leader.is_some_and(|other| other != leader)).await;
            sleep(TICKLE_DELAY).await;
        };

        tokio::select! {
            () = receive => {}
            () = replaced => {}
        }

        let connection = |ClientAddress { ip, port }| {
            Some(TcpConnection {
                client: (Ipv4Addr::from_bits(ip), u16::try_from(port).ok()?).into(),
                server: self.server,
            })
        };
        let remaining = last.clients.into_iter().filter_map(connection).collect();
        if let Err(error) = self.address.tickle(remaining).await {
            tracing::warn!(%error, "failed to tickle the former leader's clients; they will wait for their own timeouts");
        }
    }
}
