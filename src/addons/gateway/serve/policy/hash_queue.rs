//! Shares the CPU time for password hashes between namespaces, and within one between clients, so that a flood of wrong
//! passwords does not keep others from signing in.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Keys share a fixed number of queues, which bounds memory. A collision only costs fairness.
const QUEUES: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    pub namespace: &'a str,
    pub client: IpAddr,
}

/// Allows one hash to be computed while it is held.
#[derive(Debug)]
pub struct Turn {
    _thread: OwnedSemaphorePermit,
    _namespace: OwnedSemaphorePermit,
    _client: OwnedSemaphorePermit,
}

/// Only the first request of a client waits in its namespace's queue, and only the first of a namespace for a thread.
#[derive(Debug)]
pub struct HashQueue {
    clients: Vec<Arc<Semaphore>>,
    namespaces: Vec<Arc<Semaphore>>,
    threads: Arc<Semaphore>,
    hasher: RandomState,
}

impl HashQueue {
    pub fn new(threads: usize) -> Self {
        let queues = || std::iter::repeat_with(|| Arc::new(Semaphore::new(1))).take(QUEUES).collect();
        let threads = Arc::new(Semaphore::new(threads));
        Self { clients: queues(), namespaces: queues(), threads, hasher: RandomState::new() }
    }

    pub async fn wait(&self, Requester { namespace, client }: Requester<'_>) -> Option<Turn> {
        let network = match client {
            // A host can choose among all addresses of its /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            IpAddr::V4(_) => client,
        };

        let client = Arc::clone(self.clients.get(self.index((namespace, network)))?).acquire_owned().await.ok()?;
        let namespace = Arc::clone(self.namespaces.get(self.index(namespace))?).acquire_owned().await.ok()?;
        let thread = Arc::clone(&self.threads).acquire_owned().await.ok()?;

        Some(Turn { _thread: thread, _namespace: namespace, _client: client })
    }

    fn index(&self, key: impl Hash) -> usize {
        usize::try_from(self.hasher.hash_one(key) % QUEUES as u64).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    #[tokio::test]
    async fn a_flood_delays_others_by_a_few_hashes() {
        let queue = HashQueue::new(1);
        let served = Mutex::new(Vec::new());
        let address = |host: u8| IpAddr::from([192, 0, 2, host]);
        let flood = Requester { namespace: "a", client: address(0) };

        // Requesters that share no queue with the flood.
        let is_apart = |other: &Requester<'_>| {
            queue.index((other.namespace, other.client)) != queue.index((flood.namespace, flood.client))
                && (other.namespace == "a" || queue.index(other.namespace) != queue.index("a"))
        };
        let neighbour = (1..9).map(|host| Requester { client: address(host), ..flood }).find(is_apart).unwrap();
        let foreign = ["b", "c", "d", "e"].map(|namespace| Requester { namespace, ..flood });
        let foreign = foreign.into_iter().find(is_apart).unwrap();

        let queue = &queue;
        let log = &served;
        let requests = [flood; 20].into_iter().chain([neighbour, foreign]).enumerate();
        futures::future::join_all(requests.map(|(index, requester)| async move {
            let _turn = queue.wait(requester).await.unwrap();
            tokio::task::yield_now().await;
            log.lock().push(index);
        }))
        .await;

        let served = served.into_inner();
        assert!(served[..5].contains(&20) && served[..5].contains(&21), "{served:?}");
    }
}
