//! Connects log search to the cluster's masters and nodes.

use crate::lost_hosts::is_lost;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use raftsman_apiserver::{NodeChannel, NodeClients};
use raftsman_config::HostConfig;
use raftsman_logs::search::{Archive, Coordinator, Host, HostDirectory, LogHost, Messages};
use raftsman_master_base::Peers;
use raftsman_pki::HostCredentials;
use raftsman_proto::v1::log_search_client::LogSearchClient;
use raftsman_proto::v1::{ListLogStreamsRequest, LogLineBatch, LogStreamListing, ReadLogLinesRequest};
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource};
use raftsman_store::RaftStore;
use std::sync::{Arc, OnceLock};
use tonic::transport::Channel;
use tonic::{Response, Status};

/// `None` if the cluster keeps no logs.
pub fn search_coordinator(
    config: &HostConfig,
    credentials: &HostCredentials,
    store: &Arc<RaftStore>,
    nodes: &Arc<NodeClients>,
) -> Option<Arc<Coordinator>> {
    let logs = config.logs.clone().unwrap_or_default();
    if !logs.is_enabled() {
        return None;
    }

    let connections = Connections {
        store: store.clone(),
        credentials: credentials.clone(),
        nodes: nodes.clone(),
        node_port: config.ports.node,
    };
    let archive = Archive::from_sinks(&logs.sinks, &config.cluster_id);

    Some(Arc::new(Coordinator::new(Arc::new(ClusterHosts(Arc::new(connections))), archive)))
}

struct Connections {
    store: Arc<RaftStore>,
    credentials: HostCredentials,
    nodes: Arc<NodeClients>,
    node_port: u16,
}

struct ClusterHosts(Arc<Connections>);

impl HostDirectory for ClusterHosts {
    fn hosts(&self) -> Vec<Host> {
        let client = |name: &str, member: Option<u64>| {
            Arc::new(RemoteHost { connections: self.0.clone(), name: name.to_owned(), member, client: OnceLock::new() })
        };

        let members = self.0.store.members().borrow().clone();
        let view = Store::view(&*self.0.store);
        let nodes = Resource::from("nodes");
        let mut hosts = Vec::new();

        for member in &members.all {
            // A host with both roles has a store for each.
            let is_node = view.get(&Key::new(&nodes, "", member.name.as_str())).is_some();
            let name = if is_node { format!("{} (master)", member.name) } else { member.name.clone() };

            hosts.push(Host { name: name.into(), is_master: true, client: client(&member.name, Some(member.id)) });
        }

        for node in view.list(&nodes, None).filter(|node| node.meta.label(raftsman_api::simulation::LABEL).is_none()) {
            // On a host with both roles, the node's store may still hold Events and copies that release 0.1 wrote there.
            let name = node.key.name();
            let is_master = members.all.iter().any(|member| member.name == name);

            hosts.push(Host { name: name.into(), is_master, client: client(name, None) });
        }

        hosts
    }
}

struct RemoteHost {
    connections: Arc<Connections>,
    name: String,
    /// `None` for a node.
    member: Option<u64>,
    client: OnceLock<Result<Client, Status>>,
}

#[derive(Clone)]
enum Client {
    Master(LogSearchClient<Channel>),
    Node(LogSearchClient<NodeChannel>),
}

impl RemoteHost {
    fn client(&self) -> Result<Client, Status> {
        self.client.get_or_init(|| self.connect()).clone()
    }

    fn connect(&self) -> Result<Client, Status> {
        let Connections { store, credentials, nodes, node_port } = &*self.connections;
        let Some(member) = self.member else {
            return nodes.log_search(&Store::view(&**store), &self.name, *node_port).map(Client::Node);
        };
        let channel = Peers::new(credentials, store.members())
            .channel_without_timeout(member)
            .ok_or_else(|| Status::unavailable("the master is unreachable"))?;
        Ok(Client::Master(LogSearchClient::new(channel)))
    }
}

impl LogHost for RemoteHost {
    fn is_down(&self) -> bool {
        let store = &*self.connections.store;
        let members = store.members().borrow().clone();
        is_lost(&Store::view(store), &members, &self.name)
    }

    fn list(&self, request: ListLogStreamsRequest) -> Messages<LogStreamListing> {
        let client = self.client();
        let call = async move {
            let response = match client {
                Ok(Client::Master(mut client)) => client.list_streams(request).await,
                Ok(Client::Node(mut client)) => client.list_streams(request).await,
                Err(status) => Err(status),
            };
            response.map(Response::into_inner)
        };
        stream::once(call).try_flatten().boxed()
    }

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch> {
        let client = self.client();
        let call = async move {
            let response = match client {
                Ok(Client::Master(mut client)) => client.read_lines(request).await,
                Ok(Client::Node(mut client)) => client.read_lines(request).await,
                Err(status) => Err(status),
            };
            response.map(Response::into_inner)
        };
        stream::once(call).try_flatten().boxed()
    }
}
