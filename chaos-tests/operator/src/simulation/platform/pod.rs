//! A pod on its node, and the data in its volume.

use crate::hosts::{AppRun, Host};
use raftsman_node_objects::cache::Name;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A pod that the node has accepted. It outlasts a reboot, as its directory does.
pub struct LocalPod {
    pub name: Name,
    pub app: usize,
    pub address: IpAddr,
    /// What its volume holds, once a container has started.
    pub token: Option<u64>,
    pub container: Option<Container>,
    /// When its termination ends.
    pub ends_at: Option<u64>,
}

pub struct Container {
    pub is_fenced: bool,
    /// `None` while it is frozen.
    pub running_since: Option<u64>,
}

impl LocalPod {
    pub fn run(&self, uid: &str, host: Host, now: u64) -> Option<AppRun> {
        let from = self.container.as_ref()?.running_since?;
        Some(AppRun { app: self.app, pod: uid.to_owned(), host, token: self.token?, from, to: now, is_live: true })
    }

    /// Returns the run that this ends.
    pub fn freeze(&mut self, uid: &str, host: Host, now: u64) -> Option<AppRun> {
        let run = self.run(uid, host, now)?;
        self.container.as_mut()?.running_since = None;
        Some(AppRun { is_live: false, ..run })
    }
}

/// The token in each app's lasting volume, by the host that has it, if that is not the network.
#[derive(Default)]
pub struct Storage {
    tokens: BTreeMap<(usize, Option<Host>), u64>,
    last_token: u64,
}

impl Storage {
    pub fn new_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    pub fn read_or_write(&mut self, app: usize, host: Option<Host>) -> u64 {
        let token = self.new_token();
        *self.tokens.entry((app, host)).or_insert(token)
    }
}
