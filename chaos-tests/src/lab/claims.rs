//! Exclusive claims on host resources. Two faults on the same resource would undo each other's work.

use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A resource of a host that a fault can claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostResource {
    /// The host's raftsman process.
    Process,
    Link,
    Disk,
    Pods,
    Clock,
    /// Connectivity to other hosts.
    Paths,
    /// The replacement of any master; belongs to the cluster, not to a host.
    Replacement,
}

impl HostResource {
    /// All per-host resources.
    pub const ALL: [Self; 6] = [Self::Process, Self::Link, Self::Disk, Self::Pods, Self::Clock, Self::Paths];

    /// Each of `resources` on each of `hosts`.
    pub fn on_hosts<S: AsRef<str>>(hosts: &[S], resources: &[Self]) -> BTreeSet<(String, Self)> {
        hosts.iter().flat_map(|host| resources.iter().map(|resource| (host.as_ref().to_owned(), *resource))).collect()
    }
}

type ResourceSet = BTreeSet<(String, HostResource)>;

#[derive(Default)]
struct State {
    claimed: ResourceSet,
    /// Pending claims by ticket, served in FIFO order.
    queue: BTreeMap<u64, ResourceSet>,
    next_ticket: u64,
}

impl State {
    /// Returns a resource that is claimed, or that an earlier waiter wants.
    fn first_conflict(&self, resources: &ResourceSet, ticket: u64) -> Option<(String, HostResource)> {
        let earlier = self.queue.range(..ticket).map(|(_, wanted)| wanted);
        earlier.chain([&self.claimed]).find_map(|other| resources.intersection(other).next().cloned())
    }
}

/// The claims of all active faults.
#[derive(Clone, Default)]
pub struct Claims {
    shared: Arc<(Mutex<State>, Condvar)>,
}

/// Releases its resources when dropped.
pub struct Claim {
    claims: Claims,
    resources: ResourceSet,
}

impl Claims {
    /// Claims all of `resources` or none, waiting up to `timeout`.
    ///
    /// # Errors
    /// Names a resource that another fault holds.
    pub fn acquire(&self, resources: ResourceSet, timeout: Duration) -> Result<Claim, String> {
        let (state, freed) = &*self.shared;
        let mut state = state.lock();
        let deadline = Instant::now() + timeout;

        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.queue.insert(ticket, resources.clone());

        let mut conflict = state.first_conflict(&resources, ticket);
        while conflict.is_some() && !freed.wait_until(&mut state, deadline).timed_out() {
            conflict = state.first_conflict(&resources, ticket);
        }

        state.queue.remove(&ticket);
        // Later waiters may have been blocked only by this one.
        freed.notify_all();
        if let Some((host, resource)) = conflict {
            return Err(format!("another fault holds {host} ({resource:?})"));
        }

        state.claimed.extend(resources.iter().cloned());
        drop(state);
        Ok(Claim { claims: self.clone(), resources })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let (state, freed) = &*self.claims.shared;
        state.lock().claimed.retain(|resource| !self.resources.contains(resource));
        freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_exclusive_and_granted_in_order() {
        let claims = Claims::default();
        let process = || HostResource::on_hosts(&["m1"], &[HostResource::Process]);

        let first = claims.acquire(process(), Duration::ZERO);
        assert!(first.is_ok());
        assert!(claims.acquire(process(), Duration::ZERO).is_err());
        assert!(claims.acquire(HostResource::on_hosts(&["m1"], &[HostResource::Link]), Duration::ZERO).is_ok());
        assert!(claims.acquire(HostResource::on_hosts(&["m2"], &HostResource::ALL), Duration::ZERO).is_ok());

        let waiting = claims.clone();
        let waiter = std::thread::spawn(move || {
            waiting.acquire(HostResource::on_hosts(&["m1", "m2"], &HostResource::ALL), Duration::from_secs(60)).is_ok()
        });
        while claims.shared.0.lock().queue.is_empty() {
            std::thread::yield_now();
        }

        // A resource that a waiter wants is reserved even while free; later waiters get it afterwards.
        assert!(claims.acquire(HostResource::on_hosts(&["m2"], &[HostResource::Disk]), Duration::ZERO).is_err());
        let behind = claims.clone();
        let last = std::thread::spawn(move || {
            behind.acquire(HostResource::on_hosts(&["m2"], &[HostResource::Disk]), Duration::from_secs(60)).is_ok()
        });
        while claims.shared.0.lock().queue.len() < 2 {
            std::thread::yield_now();
        }

        drop(first);
        assert!(last.join().is_ok_and(|got| got));
        assert!(waiter.join().is_ok_and(|got| got));
        assert!(claims.acquire(process(), Duration::ZERO).is_ok());
    }
}
