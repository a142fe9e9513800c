//! Announces the load balancer addresses that the leader has assigned to this node.
//!
//! While a leader receives this node's heartbeats, the assignment is trusted. Without a leader the address may have
//! been reassigned, so the link is probed before each renewal: the node keeps an address that no other host answers
//! for, even when all masters are down, and releases one that another node answers for.

use raftsman_network::announcer::{ADDRESS_TTL, Announcer, CONFIRMATION_TTL, Ownership, RENEW_INTERVAL, VipAction};
use raftsman_network::interface::{NetworkError, SharedAddresses};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Announces this node's load balancer addresses.
pub struct LoadBalancerAnnouncer {
    pub addresses: Arc<dyn SharedAddresses>,
    /// The addresses that are assigned to this node.
    pub assignments: watch::Receiver<BTreeSet<IpAddr>>,
    /// Send time of the last heartbeat that a leader acknowledged.
    pub acked_heartbeat: watch::Receiver<Option<Instant>>,
}

impl LoadBalancerAnnouncer {
    /// Runs until the assignments channel closes.
    pub async fn run(&self) {
        let origin = Instant::now();
        let mut assignments = self.assignments.clone();
        let mut acked_heartbeat = self.acked_heartbeat.clone();
        let mut announcers: BTreeMap<IpAddr, Announcer> = BTreeMap::new();

        loop {
            let own = assignments.borrow_and_update().clone();
            for address in &own {
                announcers.entry(*address).or_default();
            }

            let acked_at = *acked_heartbeat.borrow_and_update();
            let acked_at =
                acked_at.filter(|at| at.elapsed() < CONFIRMATION_TTL).map(|at| at.saturating_duration_since(origin));
            let (confirmed_at, lost) = match acked_at {
                Some(at) => (Some(at), Vec::new()),
                None => self.probe_conflicts(&own, origin).await,
            };

            let mut wake: Option<Duration> = None;
            for (address, announcer) in &mut announcers {
                let is_owner = own.contains(address) && !lost.contains(address);
                let ownership = Ownership { now: origin.elapsed(), is_owner, confirmed_at };
                self.apply(*address, announcer, ownership).await;

                let next = announcer.next_wakeup(Ownership { now: origin.elapsed(), ..ownership });
                // Keep polling a lost address, since it may become free again.
                let next = if own.contains(address) { next.or(Some(RENEW_INTERVAL)) } else { next };
                wake = wake.into_iter().chain(next).min();
            }
            announcers.retain(|address, announcer| own.contains(address) || !announcer.is_released());

            let pause = async {
                match wake {
                    Some(wake) => sleep(wake).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = pause => {}
                changed = assignments.changed() => if changed.is_err() { return },
                // Once a leader acknowledges a heartbeat again, its assignment applies at once.
                Ok(()) = acked_heartbeat.changed(), if confirmed_at.is_none() => {}
            }
        }
    }

    /// Probes the link. Returns the probe's start time (`None` if it failed or was not needed) and the addresses that
    /// another node answers for.
    async fn probe_conflicts(&self, own: &BTreeSet<IpAddr>, origin: Instant) -> (Option<Duration>, Vec<IpAddr>) {
        let all: Vec<IpAddr> = own.iter().copied().collect();
        if all.is_empty() {
            return (None, Vec::new());
        }

        let probed_at = origin.elapsed();
        match self.addresses.find_conflicts(&all).await {
            Ok(conflicts) => (Some(probed_at), conflicts),
            Err(error) => {
                tracing::debug!(%error, "conflict probe failed; load balancer addresses will expire");
                (None, Vec::new())
            }
        }
    }

    async fn apply(&self, address: IpAddr, announcer: &mut Announcer, ownership: Ownership) {
        for action in announcer.next(ownership) {
            let result: Result<(), NetworkError> = match action {
                VipAction::Hold => self.addresses.hold(address, ADDRESS_TTL).await,
                VipAction::Announce => self.addresses.announce(address).await,
                VipAction::Release => self.addresses.release(address).await,
            };

            if let Err(error) = result {
                tracing::warn!(%address, %error, "failed to update load balancer address");
                announcer.on_failure(action);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeNetwork;

    #[tokio::test(start_paused = true)]
    async fn holds_address_while_assigned_and_not_in_conflict() {
        let network = Arc::new(FakeNetwork::default());
        let assignments = watch::Sender::new(BTreeSet::new());
        let acked_heartbeat = watch::Sender::new(None);
        let announcer = LoadBalancerAnnouncer {
            addresses: network.clone(),
            assignments: assignments.subscribe(),
            acked_heartbeat: acked_heartbeat.subscribe(),
        };
        tokio::spawn(async move { announcer.run().await });

        let ip: IpAddr = "192.0.2.200".parse().unwrap();
        let second = || sleep(Duration::from_secs(1));

        acked_heartbeat.send_replace(Some(Instant::now()));
        assignments.send_replace([ip].into());
        sleep(Duration::from_millis(10)).await;
        assert!(network.holds_address(ip), "at once");

        // No master responds, and no other node has the address.
        for _ in 0..20 {
            second().await;
            assert!(network.holds_address(ip));
        }

        // Another node has taken it over.
        network.conflicts.lock().insert(ip);
        second().await;
        assert!(!network.holds_address(ip));

        network.conflicts.lock().clear();
        second().await;
        assert!(network.holds_address(ip), "the other node has released it");

        acked_heartbeat.send_replace(Some(Instant::now()));
        assignments.send_replace(BTreeSet::new());
        sleep(Duration::from_millis(10)).await;
        assert!(!network.holds_address(ip));
    }
}
