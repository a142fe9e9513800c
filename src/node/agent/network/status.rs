//! What the network's tasks publish about the node's network.

use raftsman_api::backend::Reachability;
use tokio::sync::watch;

/// The state of the node's network. Only the network's tasks set it, and the Node's status reports all of it.
#[derive(Default)]
pub struct NetworkStatus {
    ready: watch::Sender<bool>,
    problem: watch::Sender<Option<String>>,
    blocker: watch::Sender<Option<String>>,
    path_failures: watch::Sender<Option<Vec<String>>>,
    used_ports: watch::Sender<String>,
    reachability: watch::Sender<Reachability>,
}

/// A subscription to every value of a [`NetworkStatus`].
pub struct NetworkStatusReceiver {
    /// Whether the node's network is configured.
    pub ready: watch::Receiver<bool>,
    /// Why the network is not ready.
    pub problem: watch::Receiver<Option<String>>,
    /// Describes what drops pod traffic forwarded by this host, if anything does.
    pub blocker: watch::Receiver<Option<String>>,
    /// The failing paths to other nodes, each with its remedy. `None` until the tests have a result.
    pub path_failures: watch::Receiver<Option<Vec<String>>>,
    /// The ports that the host uses, as the Node's annotation lists them.
    pub used_ports: watch::Receiver<String>,
    /// How other nodes reach this node's pod network.
    pub reachability: watch::Receiver<Reachability>,
}

impl NetworkStatus {
    pub fn subscribe(&self) -> NetworkStatusReceiver {
        NetworkStatusReceiver {
            ready: self.ready.subscribe(),
            problem: self.problem.subscribe(),
            blocker: self.blocker.subscribe(),
            path_failures: self.path_failures.subscribe(),
            used_ports: self.used_ports.subscribe(),
            reachability: self.reachability.subscribe(),
        }
    }

    /// Watches whether the network is configured. Once it is, it stays so.
    pub fn subscribe_ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    pub(super) async fn wait_until_ready(&self) {
        // Waiting fails only without a sender.
        let _ = self.subscribe_ready().wait_for(|ready| *ready).await;
    }

    pub(super) fn set_ready(&self) {
        self.ready.send_replace(true);
    }

    pub(super) fn set_problem(&self, problem: String) {
        publish_if_changed(&self.problem, Some(problem));
    }

    pub(super) fn clear_problem(&self) {
        self.problem.send_replace(None);
    }

    /// Publishes what drops the pods' traffic, and logs a change.
    pub(super) fn set_blocker(&self, blocker: Option<String>) {
        self.blocker.send_if_modified(|current| {
            if *current == blocker {
                return false;
            }

            match &blocker {
                Some(blocker) => tracing::error!("pods have no network: {blocker}"),
                None => tracing::info!("this host forwards pod traffic again"),
            }
            *current = blocker;
            true
        });
    }

    /// Whether the tests of the paths to other nodes have had a result.
    pub(super) fn has_path_result(&self) -> bool {
        self.path_failures.borrow().is_some()
    }

    pub(super) fn set_path_failures(&self, failures: Option<Vec<String>>) {
        publish_if_changed(&self.path_failures, failures);
    }

    pub(super) fn used_ports(&self) -> String {
        self.used_ports.borrow().clone()
    }

    pub(super) fn subscribe_used_ports(&self) -> watch::Receiver<String> {
        self.used_ports.subscribe()
    }

    pub(super) fn set_used_ports(&self, ports: String) {
        publish_if_changed(&self.used_ports, ports);
    }

    pub(super) fn set_reachability(&self, reachability: Reachability) {
        publish_if_changed(&self.reachability, reachability);
    }
}

fn publish_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
}
