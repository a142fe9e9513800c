//! Clients of the virtual address hear of it when the leader's machine dies: the other masters know who they are, and tickle them.
//! Else a watch would be silent, and a request that was acknowledged unanswered, until the client's own time limit.

use crate::peers::Peers;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use raftsman_apiserver::Clients;
use raftsman_network::border::{TcpConnection, VirtualAddress};
use raftsman_proto::v1::leader_client::LeaderClient;
use raftsman_proto::v1::{ClientAddress, ClientList, ClientsRequest};
use raftsman_store::border::Leadership;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A former leader that lives has answered its clients by then, and has told that they are gone.
const FINISHING: Duration = super::door::AFTER.saturating_add(Duration::from_millis(250));
/// Before a leader is asked again.
const AGAIN: Duration = Duration::from_secs(1);
/// Between two lists, however many come and go.
const BETWEEN: Duration = Duration::from_millis(5);

/// What a master tells of its clients.
pub type Lists = BoxStream<'static, ClientList>;

/// This master's clients now, and after each change.
pub fn lists(clients: &Clients) -> Lists {
    let mut all = clients.subscribe();
    all.mark_changed();
    let lists = stream::unfold(all, |mut all| async move {
        sleep(BETWEEN).await;
        all.changed().await.ok()?;
        let address = |client: &SocketAddr| match client {
            SocketAddr::V4(client) => Some(ClientAddress { ip: client.ip().to_bits(), port: client.port().into() }),
            SocketAddr::V6(_) => None,
        };
        let clients = all.borrow_and_update().iter().filter_map(address).collect();
        Some((ClientList { clients }, all))
    });
    lists.boxed()
}

/// Those of another master, until its stream breaks.
pub fn ask(peers: &Peers, member: u64) -> Lists {
    let channel = peers.patient(member);
    let asked = async move { Some(LeaderClient::new(channel?).clients(ClientsRequest {}).await.ok()?.into_inner()) };
    let answers = asked.map(stream::iter).flatten_stream().flatten();
    answers.take_while(|list| std::future::ready(list.is_ok())).flat_map(stream::iter).boxed()
}

/// A master while another one leads.
#[derive(Clone)]
pub struct Witness {
    /// This member.
    pub me: u64,
    /// The virtual address, with the API's port.
    pub server: SocketAddr,
    /// Tickles.
    pub address: Arc<dyn VirtualAddress>,
    /// Asks a member for its clients.
    pub ask: Arc<dyn Fn(u64) -> Lists + Send + Sync>,
    /// Who leads.
    pub leadership: watch::Receiver<Leadership>,
}

impl Witness {
    /// Follows each leader, until the store ends.
    pub async fn run(mut self) {
        let (mut followed, mut leaders) = (None, JoinSet::new());
        loop {
            let next = self.leadership.wait_for(|now| now.leader.is_some() && now.leader != followed);
            let Ok(leader) = next.await.map(|now| now.leader) else { return };
            followed = leader;
            while leaders.try_join_next().is_some() {}
            if let Some(leader) = leader.filter(|leader| *leader != self.me) {
                leaders.spawn(self.clone().follow(leader));
            }
        }
    }

    async fn follow(mut self, leader: u64) {
        let (mut last, ask) = (ClientList::default(), Arc::clone(&self.ask));
        let told = async {
            loop {
                let mut lists = ask(leader);
                while let Some(list) = lists.next().await {
                    last = list;
                }
                sleep(AGAIN).await;
            }
        };
        let succeeded = async {
            let _ = self.leadership.wait_for(|now| now.leader.is_some_and(|other| other != leader)).await;
            sleep(FINISHING).await;
        };
        tokio::select! {
            () = told => {}
            () = succeeded => {}
        }
        let connection = |ClientAddress { ip, port }| {
            Some(TcpConnection {
                client: (Ipv4Addr::from_bits(ip), u16::try_from(port).ok()?).into(),
                server: self.server,
            })
        };
        let left = last.clients.into_iter().filter_map(connection).collect();
        if let Err(error) = self.address.tickle(left).await {
            tracing::warn!(%error, "clients of the former leader wait until their own time limits");
        }
    }
}
