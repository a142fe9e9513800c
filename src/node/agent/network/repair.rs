//! Restores what other programs remove from the node's network, and checks that the host's firewall lets pods through.
//!
//! The two run apart from each other and from the reconciler, because a firewall that drops packets makes a check take
//! seconds.

use super::NetworkStatus;
use raftsman_network::interface::{Network, NetworkError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Resync for what sends no netlink notification: sysctls, iptables-legacy, the host's resolv.conf.
pub(super) const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum pause after a repair or a firewall check, which bounds the cost of a program that keeps undoing them.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// Runs forever, starting when the network is configured.
pub async fn keep_network_intact(network: &dyn Network, status: &NetworkStatus) {
    status.wait_until_ready().await;

    let repaired = Notify::new();
    tokio::join!(repair(network, &repaired), watch_firewall(network, status, &repaired));
}

async fn repair(network: &dyn Network, repaired: &Notify) {
    let mut delay = RESYNC_INTERVAL;
    loop {
        let is_notified = timeout(delay, network.changed_externally()).await.is_ok();

        let start = Instant::now();
        delay = match network.verify().await {
            Ok(()) => RESYNC_INTERVAL,
            Err(error) => {
                tracing::error!(%error, "failed to repair the node network");
                // The other program may be halfway through its change, and its next step may send no notification.
                if is_notified { Duration::ZERO } else { (delay * 2).clamp(MIN_PAUSE, RESYNC_INTERVAL) }
            }
        };

        repaired.notify_one();
        sleep(MIN_PAUSE.max(start.elapsed())).await;
    }
}

/// Also checks after each repair: a probe may have failed only because a route was missing.
async fn watch_firewall(network: &dyn Network, status: &NetworkStatus, repaired: &Notify) {
    loop {
        tokio::select! {
            () = network.firewall_changed() => {}
            () = repaired.notified() => {}
        }
        check_forwarding(network, status).await;
        sleep(MIN_PAUSE).await;
    }
}

/// Checks whether other firewall rules let pod traffic through this host. If not, the Node reports it.
pub(super) async fn check_forwarding(network: &dyn Network, status: &NetworkStatus) {
    let blocker = match network.ensure_forwarding().await {
        Ok(()) => None,
        Err(NetworkError::Blocked(blockage)) => Some(blockage.to_string()),
        Err(error) => {
            tracing::warn!(%error, "failed to check whether this host forwards pod traffic");
            return;
        }
    };

    status.set_blocker(blocker);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeNetwork;
    use std::sync::Arc;

    fn start() -> Arc<FakeNetwork> {
        let network = Arc::new(FakeNetwork::default());
        let repairing = Arc::clone(&network);
        tokio::spawn(async move { repair(repairing.as_ref(), &Notify::new()).await });
        network
    }

    #[tokio::test(start_paused = true)]
    async fn repairs_at_once_and_then_at_most_twice_a_second() {
        let network = start();
        for elapsed_ms in 1..=9900 {
            network.external_change.notify_one();
            sleep(Duration::from_millis(1)).await;
            assert!(*network.verify_calls.lock() >= 1, "after {elapsed_ms} ms");
        }
        assert_eq!(*network.verify_calls.lock(), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_repair_is_retried_with_backoff_until_it_succeeds() {
        let network = start();
        *network.fails_repairs.lock() = true;
        network.external_change.notify_one();
        sleep(Duration::from_millis(600)).await;
        assert_eq!(*network.verify_calls.lock(), 2);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(*network.verify_calls.lock(), 6);
        *network.fails_repairs.lock() = false;
        sleep(RESYNC_INTERVAL).await;
        assert_eq!(*network.verify_calls.lock(), 7);
    }
}
