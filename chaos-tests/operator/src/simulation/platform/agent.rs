//! What one process of an agent has: its stream to the masters, its cache of their objects, and its volume state.

use super::control_plane::ControlPlane;
use anyhow::{Result, bail};
use parking_lot::RwLock;
use raftsman_master_nodes::{Feed, project};
use raftsman_network::interface::policy::PolicyUpdate;
use raftsman_node::testing::{Cache, DesiredState, SyncEvent};
use raftsman_node_host::KubeletDir;
use raftsman_node_objects::cache::{ObjectCache, PolicyTracker};
use raftsman_node_volumes::VolumeHost;
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{Put, Synced, Welcome};
use raftsman_reconciler::objects::NODES;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

const POD_NETWORK: &str = "10.244.0.0/16";

static NEXT_STREAM_ID: AtomicU64 = AtomicU64::new(0);

pub struct Agent {
    pub objects: Arc<RwLock<ObjectCache>>,
    pub volumes: VolumeHost,
    /// Whether a full sync has completed since the process started.
    pub has_synced: bool,
    desired: DesiredState,
    events: mpsc::UnboundedReceiver<SyncEvent>,
    policies: PolicyTracker,
    stream: Option<Stream>,
}

struct Stream {
    id: u64,
    feed: Feed,
}

pub fn cache_dir(node_dir: &Path) -> PathBuf {
    node_dir.join("desired")
}

impl Agent {
    /// Loads what the previous process left in the directory.
    pub fn start(node: &str, node_dir: &Path) -> Result<Self> {
        let objects = Arc::default();
        let (sender, events) = mpsc::unbounded_channel();
        let desired = DesiredState::new(node, Cache::open(cache_dir(node_dir))?, Arc::clone(&objects), sender);
        let volumes = VolumeHost::new(node_dir.join("local-path"), KubeletDir::new(Some(node_dir.join("kubelet"))));

        let mut policies = PolicyTracker::default();
        policies.set_pod_cidrs(vec![POD_NETWORK.parse()?]);

        Ok(Self { objects, volumes, has_synced: false, desired, events, policies, stream: None })
    }

    pub fn is_connected(&self) -> bool {
        self.stream.is_some()
    }

    pub fn disconnect(&mut self) {
        if self.stream.take().is_some() {
            self.desired.disconnected();
        }
    }

    /// Waits for the cache's writer.
    pub fn flush(&self) {
        futures::executor::block_on(self.desired.flush());
    }

    pub fn is_behind(&self, api: &ControlPlane) -> bool {
        self.stream.as_ref().is_none_or(|stream| stream.feed.cursor() < api.cluster.state.revision())
    }

    /// Applies what the masters have to send, on a new stream if there is none. Returns whether anything has changed.
    pub fn receive(&mut self, node: &str, api: &mut ControlPlane) -> Result<bool> {
        let view = api.view();
        let cursor = self.stream.as_ref().map(|stream| stream.feed.cursor());

        let stream = self.stream.get_or_insert_with(|| {
            let id = NEXT_STREAM_ID.fetch_add(1, Ordering::Relaxed);
            api.policies.join(id, node);
            self.desired.connected(&Welcome { epoch: view.epoch(), ..Welcome::default() }, 0);
            Stream { id, feed: Feed::new(node) }
        });
        stream.feed.set_policy_updates(api.policies.take_updates(stream.id, &view));
        let messages = if cursor.is_some() { stream.feed.step(&view)? } else { stream.feed.full(&view) };

        // Masters send the other Nodes apart from the feed, in batches.
        let mut is_incomplete = false;
        for other in view.list(&NODES, None).filter(|other| other.key.name() != node && Some(other.revision) > cursor) {
            let json = project(NODES.as_str(), &other.json());
            let name = other.key.name().to_owned();
            self.desired.put(Put {
                resource: NODES.to_string(),
                name,
                revision: other.revision,
                json,
                ..Put::default()
            });
            is_incomplete = messages.is_empty();
        }
        if is_incomplete {
            self.desired.synced(&Synced { revision: view.revision() });
        }

        for message in messages {
            match message.message {
                Some(Message::Put(put)) => self.desired.put(put),
                Some(Message::Delete(delete)) => self.desired.delete(delete),
                Some(Message::Synced(synced)) => self.desired.synced(&synced),
                other => bail!("the simulation does not know the message {other:?}"),
            }
        }

        self.has_synced = true;
        Ok(std::iter::from_fn(|| self.events.try_recv().ok()).count() > 0)
    }

    /// What the packet filter has to change.
    pub fn policy_update(&mut self) -> PolicyUpdate {
        let update = self.policies.update(&self.objects);
        self.policies.is_synced = true;
        update
    }
}
