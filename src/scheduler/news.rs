//! What has happened that may help a pod that waits.

use crate::Demand;
use crate::index::{NodeFacts, NodeId};
use raftsman_controllers::Key;
use std::sync::Arc;

/// One event, as the rules' hints read it.
#[derive(Debug, Clone)]
pub enum News {
    /// Much has happened, or it is not known what.
    Anything,
    /// A node appeared, changed or is gone; its images do not count.
    Node {
        /// What it was.
        before: Option<Arc<NodeFacts>>,
        /// What it is.
        after: Option<Arc<NodeFacts>>,
    },
    /// A pod got a node.
    PodPlaced(Arc<Demand>),
    /// A pod on a node has other labels, takes something else, or is to end.
    PodChanged {
        /// What it was.
        before: Arc<Demand>,
        /// What it is.
        after: Arc<Demand>,
        /// Where.
        node: NodeId,
    },
    /// A pod left its node, or lets go of one that it was to get.
    PodLeft {
        /// What it took.
        pod: Arc<Demand>,
        /// Where.
        node: Option<NodeId>,
    },
    /// A claim appeared or changed.
    Claim(Key),
    /// A volume or a storage class appeared or changed, or what a node says of its volumes.
    Volume,
    /// A claim of devices appeared, changed or is gone.
    DeviceClaim(Key),
    /// A device has become free, or slices or classes of devices have changed.
    Devices,
    /// A namespace appeared or has other labels.
    Namespace,
}

/// More than that are not told one by one.
const MOST: usize = 2000;

/// Everything since the last time.
#[derive(Debug, Default)]
pub struct AllNews(Vec<News>);

impl AllNews {
    /// One more.
    pub fn push(&mut self, news: News) {
        if matches!(news, News::Anything) || self.0.len() >= MOST {
            self.0.truncate(0);
            self.0.push(News::Anything);
        } else if !matches!(self.0.first(), Some(News::Anything)) {
            self.0.push(news);
        }
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &News> {
        self.0.iter()
    }

    /// Nothing has happened.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
