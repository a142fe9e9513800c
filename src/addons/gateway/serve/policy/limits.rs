//! Rate and connection limits for each route and client address. The counts outlive routing tables.

use crate::serve::policy::Limits;
use crate::serve::policy::decision::LocalResponse;
use http::StatusCode;
use lru::LruCache;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Beyond this, the namespace with the most rates loses the one that was used least recently.
const MAX_TRACKED_RATES: usize = 100_000;

/// The hash of a route's name, and a client.
type Key = (u64, IpAddr);
type InFlight = Arc<Mutex<HashMap<Key, u32>>>;

#[derive(Debug, Default)]
pub struct Limiter {
    rates: Mutex<Rates>,
    in_flight: InFlight,
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Rates {
    /// For each period, the time at which the client's requests so far conform to the rate (the generic cell rate
    /// algorithm).
    by_namespace: HashMap<String, LruCache<(Key, Duration), Instant>>,
    count: usize,
}

impl Rates {
    fn put(&mut self, namespace: &str, key: (Key, Duration), due: Instant) {
        let own = self.by_namespace.entry(namespace.to_owned()).or_insert_with(LruCache::unbounded);
        self.count += usize::from(own.put(key, due).is_none());

        if self.count > MAX_TRACKED_RATES
            && let Some(largest) = self.by_namespace.values_mut().max_by_key(|rates| rates.len())
        {
            largest.pop_lru();
            self.count -= 1;
        }
    }
}

/// Counts a request until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    in_flight: InFlight,
    key: Key,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        match in_flight.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                in_flight.remove(&self.key);
            }
        }
    }
}

impl Limiter {
    pub fn admit(
        &self,
        limits: &Limits,
        namespace: &str,
        route: &str,
        client: IpAddr,
        now: Instant,
    ) -> Result<Option<ConnectionPermit>, LocalResponse> {
        let key = (self.hasher.hash_one(route), client);
        if !self.charge(limits, namespace, key, now) {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "the client exceeds the route's rate limit"));
        }

        let Some(limit) = limits.connections else { return Ok(None) };
        let mut in_flight = self.in_flight.lock();
        let count = in_flight.get(&key).copied().unwrap_or_default();
        if count >= limit {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "the client exceeds the route's connection limit"));
        }

        in_flight.insert(key, count + 1);
        Ok(Some(ConnectionPermit { in_flight: Arc::clone(&self.in_flight), key }))
    }

    /// Counts the request against every rate, or against none if one is exceeded.
    fn charge(&self, limits: &Limits, namespace: &str, key: Key, now: Instant) -> bool {
        let mut rates = self.rates.lock();

        let mut charged = Vec::new();
        for rate in &limits.rates {
            let key = (key, rate.period);
            let interval = rate.period / rate.requests.max(1);
            let previous = rates.by_namespace.get_mut(namespace).and_then(|own| own.get(&key));
            let due = previous.map_or(now, |due| now.max(*due));
            if due.saturating_duration_since(now) > interval.saturating_mul(rate.burst) {
                return false;
            }
            charged.push((key, due + interval));
        }

        for (key, due) in charged {
            rates.put(namespace, key, due);
        }

        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::policy::Rate;

    #[test]
    fn a_burst_is_admitted_and_then_the_rate() {
        let rate = Rate { requests: 2, period: Duration::from_secs(1), burst: 3 };
        let limits = Limits { rates: vec![rate], ..Limits::default() };
        let limiter = Limiter::default();
        let start = Instant::now();
        let admitted = |route: &str, client: u8, millis: u64| {
            let client = IpAddr::from([192, 0, 2, client]);
            let now = start + Duration::from_millis(millis);
            (0..10).filter(|_| limiter.admit(&limits, "team", route, client, now).is_ok()).count()
        };
        assert_eq!([admitted("a", 1, 0), admitted("a", 1, 499), admitted("a", 1, 1000)], [4, 0, 2]);
        assert_eq!([admitted("a", 2, 1000), admitted("b", 1, 1000), admitted("a", 1, 60_000)], [4, 4, 4]);
    }

    #[test]
    fn the_number_of_tracked_clients_is_bounded() {
        let rate = Rate { requests: 1, period: Duration::from_secs(60), burst: 0 };
        let limits = Limits { rates: vec![rate], ..Limits::default() };
        let limiter = Limiter::default();
        let now = Instant::now();
        let other = || limiter.admit(&limits, "other", "b", [192, 0, 2, 1].into(), now);
        assert!(other().is_ok());

        for client in 0..MAX_TRACKED_RATES as u128 + 10 {
            assert!(limiter.admit(&limits, "team", "a", std::net::Ipv6Addr::from_bits(client).into(), now).is_ok());
        }
        assert_eq!(limiter.rates.lock().by_namespace["team"].len(), MAX_TRACKED_RATES - 1);
        assert!(other().is_err(), "another namespace keeps its counts");
    }

    #[test]
    fn a_finished_request_frees_its_connection() {
        let limits = Limits { connections: Some(2), ..Limits::default() };
        let limiter = Limiter::default();
        let admit = || limiter.admit(&limits, "team", "a", [192, 0, 2, 1].into(), Instant::now());
        let first = admit().unwrap();
        let second = admit().unwrap();
        assert!(admit().is_err());
        drop(first);
        assert!(admit().is_ok());
        drop(second);
        assert!(limiter.in_flight.lock().is_empty());
    }
}
