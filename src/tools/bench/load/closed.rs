//! Closed-loop load: each client starts an operation when its previous one completes.

use super::Measurement;
use crate::cluster::{Usage, own_usage};
use raftsman_util::error::error_chain;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a client waits after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// When a closed loop ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// After this duration, preceded by an unmeasured warm-up of a quarter of it.
    Time(Duration),
    /// After this many operations per client.
    Operations(u64),
}

/// A client of a closed loop.
pub(crate) trait Worker: Send + 'static {
    /// Performs the n-th operation. An error is only counted and logged.
    fn operate(&mut self, n: u64) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Runs all clients concurrently and counts failed operations. `server_usage` returns the servers' CPU usage so far.
/// The clients are returned, because they may track what they have created.
///
/// # Errors
/// A client panicked.
pub(crate) async fn closed_loop<W: Worker>(
    clients: Vec<W>,
    until: Until,
    server_usage: impl Fn() -> Usage,
) -> anyhow::Result<(Measurement, Vec<W>)> {
    let started = Instant::now();
    let window = match until {
        Until::Time(time) => Some(Window { begin: started + time / 4, end: started + time / 4 + time }),
        Until::Operations(_) => None,
    };
    let running: Vec<_> = clients.into_iter().map(|client| tokio::spawn(run_client(client, until, window))).collect();

    if let Some(Window { begin, .. }) = window {
        tokio::time::sleep_until(begin).await;
    }
    let before = (server_usage(), own_usage());
    let mut after = None;
    if let Some(Window { end, .. }) = window {
        tokio::time::sleep_until(end).await;
        after = Some((server_usage(), own_usage()));
    }

    let mut latencies = Vec::new();
    let mut failures = 0;
    let mut clients = Vec::new();
    for client in running {
        let run = client.await?;
        latencies.extend(run.latencies);
        failures += run.failures;
        clients.push(run.client);
    }

    let elapsed = window.map_or_else(|| started.elapsed(), |Window { begin, end }| end - begin);
    let mut measured = Measurement::from_latencies(latencies, failures, elapsed);
    let after = after.unwrap_or_else(|| (server_usage(), own_usage()));
    let (members, threads) = usage_delta(&before.0, &after.0);
    measured.members_cpu_us = measured.per_operation(members);
    measured.client_cpu_us = measured.per_operation(usage_delta(&before.1, &after.1).0);
    measured.threads_cpu_us = threads.into_iter().map(|(name, cpu)| (name, measured.per_operation(cpu))).collect();
    Ok((measured, clients))
}

fn usage_delta(before: &Usage, after: &Usage) -> (Duration, BTreeMap<String, Duration>) {
    let earlier = |name: &str| before.threads.get(name).copied().unwrap_or_default();
    let threads = after.threads.iter().map(|(name, cpu)| (name.clone(), cpu.saturating_sub(earlier(name))));
    (after.cpu.saturating_sub(before.cpu), threads.filter(|(_, cpu)| !cpu.is_zero()).collect())
}

/// The measured period, after the warm-up.
#[derive(Clone, Copy)]
struct Window {
    begin: Instant,
    end: Instant,
}

/// A client, and its operations within the window.
struct ClientRun<W> {
    client: W,
    /// In microseconds.
    latencies: Vec<u32>,
    failures: u64,
}

async fn run_client<W: Worker>(mut client: W, until: Until, window: Option<Window>) -> ClientRun<W> {
    let mut latencies = Vec::new();
    let mut failures = 0;
    for n in 0u64.. {
        match (until, window) {
            (Until::Operations(count), _) if n >= count => break,
            (_, Some(Window { end, .. })) if Instant::now() >= end => break,
            _ => {}
        }

        let started = Instant::now();
        let result = client.operate(n).await;
        let ended = Instant::now();
        if window.is_some_and(|Window { begin, end }| started < begin || ended > end) {
            continue;
        }

        match result {
            Ok(()) => latencies.push(u32::try_from((ended - started).as_micros()).unwrap_or(u32::MAX)),
            Err(error) => {
                tracing::debug!(reason = error_chain(error.as_ref()), "an operation failed");
                failures += 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    ClientRun { client, latencies, failures }
}
