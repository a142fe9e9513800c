//! Per-connection client state.

use crate::plan::table::ListenerId;
use http::HeaderValue;
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug)]
pub struct TlsSession {
    /// The SNI in lowercase, or empty.
    pub server_name: String,
    /// The client's certificates, which may be unverified. `None` if the handshake did not ask for any.
    pub chain: Option<Vec<CertificateDer<'static>>>,
}

#[derive(Debug)]
pub struct Client {
    pub address: SocketAddr,
    pub listener: ListenerId,
    pub tls: Option<TlsSession>,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// The client's IP address, for `X-Forwarded-For`.
    pub forwarded_for: HeaderValue,
    in_flight: AtomicU32,
    /// When a request last started or finished, in milliseconds of the workers' clock.
    last_activity: AtomicU64,
}

impl Client {
    pub fn new(address: SocketAddr, listener: ListenerId, tls: Option<TlsSession>, now: u64) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let ip = address.ip().to_canonical();
        let address = SocketAddr::new(ip, address.port());
        // An IP address is always a valid header value.
        let forwarded_for =
            HeaderValue::try_from(ip.to_string()).unwrap_or_else(|_| HeaderValue::from_static("unknown"));
        Self {
            address,
            listener,
            tls,
            scheme,
            forwarded_for,
            in_flight: AtomicU32::new(0),
            last_activity: AtomicU64::new(now),
        }
    }

    /// Called when the request headers have arrived.
    pub fn request_started(&self, now: u64) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.last_activity.store(now, Ordering::Relaxed);
    }

    pub fn request_finished(&self, now: u64) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.last_activity.store(now, Ordering::Relaxed);
    }

    /// Time since the last request, or zero while one is in flight.
    pub fn idle_time(&self, now: u64) -> Duration {
        let since =
            if self.in_flight.load(Ordering::Relaxed) > 0 { now } else { self.last_activity.load(Ordering::Relaxed) };
        Duration::from_millis(now.saturating_sub(since))
    }
}
