//! Logs failed handshakes on the peer port, where an expired certificate shows first.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::rustls::Error;

/// Minimum time between two warnings about one address.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of addresses warned about per interval.
const MAX_ADDRESSES: usize = 256;

/// Rate-limits the warnings by source address, so that one client's retries hide no other client.
#[derive(Default)]
pub(super) struct HandshakeLog {
    warned: Mutex<HashMap<IpAddr, Instant>>,
}

impl HandshakeLog {
    /// Warns if either side rejected a certificate. Port scans and TCP health checks are logged at debug level.
    pub(super) fn failed(&self, address: IpAddr, error: &io::Error) {
        let tls = error.get_ref().and_then(|source| source.downcast_ref::<Error>());
        let rejected = matches!(
            tls,
            Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented | Error::AlertReceived(_))
        );
        if rejected && self.is_due(address, Instant::now()) {
            tracing::warn!(%address, %error, "TLS handshake on the peer port failed; check both hosts' certificates and clocks");
        } else {
            tracing::debug!(%address, %error, "a connection to the peer port failed");
        }
    }

    fn is_due(&self, address: IpAddr, now: Instant) -> bool {
        let mut warned = self.warned.lock();
        warned.retain(|_, at| now.duration_since(*at) < WARN_INTERVAL);
        let due = warned.len() < MAX_ADDRESSES && !warned.contains_key(&address);
        if due {
            warned.insert(address, now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_is_warned_about_once_per_interval() {
        let log = HandshakeLog::default();
        let now = Instant::now();
        let address = |n: u32| IpAddr::from(n.to_be_bytes());
        assert!(log.is_due(address(0), now) && !log.is_due(address(0), now));
        assert_eq!((1..1000).filter(|n| log.is_due(address(*n), now)).count(), MAX_ADDRESSES - 1);
        assert!(log.is_due(address(0), now + WARN_INTERVAL));
    }
}
