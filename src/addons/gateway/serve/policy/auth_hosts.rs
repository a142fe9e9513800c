//! Authentication servers that are found by DNS: their addresses and connections.

use crate::plan::table::Backend;
use crate::serve::policy::{BackendTls, ServerVerification};
use crate::serve::slots::Share;
use crate::serve::upstream::Pool;
use lru::LruCache;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

const MAX_HOSTS: usize = 1024;
const MAX_ADDRESSES: usize = 32;
const ADDRESS_TTL: Duration = Duration::from_secs(30);
/// After a failed lookup.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct AuthHost {
    pub addresses: Vec<IpAddr>,
    /// Has only the public addresses, so a second DNS response cannot replace those that were checked. Verified TLS
    /// keeps out pods and nodes with global addresses, which have no certificate for the name.
    pub public: Arc<Pool>,
    expires: Instant,
}

/// Locked during a lookup, so that requests do not start one thread each.
type Slot = Arc<tokio::sync::Mutex<AuthHost>>;

#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    host: String,
    port: u16,
    /// The tenant whose connections these are.
    tenant: Option<String>,
}

#[derive(Debug)]
pub struct AuthHosts(Mutex<LruCache<Key, Slot>>);

impl Default for AuthHosts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::unbounded()))
    }
}

impl AuthHosts {
    /// Keeps the previous addresses if the lookup fails.
    pub async fn resolve(&self, host: &str, port: u16, workers: usize, share: Option<Share>) -> AuthHost {
        let slot = self.slot(host, port, workers, share);
        let mut known = slot.lock().await;

        if Instant::now() >= known.expires {
            let mut ttl = RETRY_DELAY;
            if let Ok(resolved) = tokio::net::lookup_host((host, port)).await {
                known.addresses = resolved.take(MAX_ADDRESSES).map(|address| address.ip().to_canonical()).collect();
                let public = known.addresses.iter().filter(|address| is_public(**address));
                known.public.set_endpoints(&public.map(|address| SocketAddr::new(*address, port)).collect::<Vec<_>>());
                ttl = ADDRESS_TTL;
            }
            known.expires = Instant::now() + ttl;
        }

        known.clone()
    }

    fn slot(&self, host: &str, port: u16, workers: usize, share: Option<Share>) -> Slot {
        let tenant = share.as_ref().map(|share| share.namespace.clone());

        let mut hosts = self.0.lock();
        let slot = Arc::clone(hosts.get_or_insert(Key { host: host.to_owned(), port, tenant }, || {
            let verification = Some(ServerVerification::default());
            let tls = Some(Arc::new(BackendTls { server_name: Some(host.to_owned()), verification, identity: None }));
            let public =
                Arc::new(Pool::new(Backend { port, tls, ..Backend::default() }, workers).with_idle_share(share));
            Arc::new(AuthHost { addresses: Vec::new(), public, expires: Instant::now() }.into())
        }));
        if hosts.len() > MAX_HOSTS {
            hosts.pop_lru();
        }
        slot
    }
}

impl AuthHost {
    pub fn has_public_address(&self) -> bool {
        self.addresses.iter().any(|address| is_public(*address))
    }
}

/// Whether the address is global unicast, by IANA's registries of special-purpose addresses.
fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !matches!(
            address.octets(),
            [0 | 10 | 127 | 224..=255, ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 168, ..]
                | [192, 0, 0 | 2, _]
                | [198, 18 | 19, ..]
                | [198, 51, 100, _]
                | [203, 0, 113, _]
                // Azure's platform services.
                | [168, 63, 129, 16]
        ),
        IpAddr::V6(address) => match address.segments() {
            [0x2001, 0..=0x1FF | 0xDB8, ..] | [0x2002, ..] => false,
            [first, ..] => (0x2000..0x3FFF).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_global_addresses_are_public() {
        let private =
            ["0.0.0.0", "10.1.2.3", "100.64.0.1", "169.254.1.1", "172.31.0.1", "::1", "::ffff:10.0.0.1", "fd00::1"];
        for address in private {
            assert!(!is_public(address.parse().unwrap()), "{address}");
        }
        for address in ["172.32.0.1", "100.128.0.1", "2a00::1"] {
            assert!(is_public(address.parse().unwrap()), "{address}");
        }
    }
}
