//! Containers report the machine's uptime twice a second. This turns their ticks into periods of running.
//!
//! All times are in milliseconds.

use crate::hosts::Host;
use crate::sequence::parse;
use anyhow::{Context, Result};
use raftsman_chaos_tests::lab::uptime;

/// A container that is silent for this long has stopped or is frozen.
pub const SILENCE: u64 = 4000;

/// A time in which a container ran without a pause.
#[derive(Debug, PartialEq, Eq)]
pub struct Period {
    pub from: u64,
    pub to: u64,
    pub is_live: bool,
}

pub fn now() -> Result<u64> {
    Ok(uptime()?.as_millis().try_into()?)
}

/// Parses a tick, which is in seconds.
pub fn parse_tick(seconds: &str) -> Result<u64> {
    let seconds: f64 = seconds.parse().with_context(|| format!("invalid tick {seconds:?}"))?;

    Ok((seconds * 1000.0).round() as u64)
}

/// A name that no host starts with, such as that of a renamed one, counts as the spare's.
pub fn parse_host(name: &str) -> Host {
    parse(name).unwrap_or(Host::Spare)
}

/// The periods after `since`. A live container has one even if it has not ticked since then.
pub fn periods(ticks: impl IntoIterator<Item = u64>, since: u64, now: u64) -> Vec<Period> {
    let live_after = now.saturating_sub(SILENCE);
    let mut periods: Vec<Period> = Vec::new();

    for tick in ticks.into_iter().filter(|tick| *tick >= since.min(live_after)) {
        let is_live = tick >= live_after;

        match periods.last_mut() {
            Some(last) if tick <= last.to + SILENCE => *last = Period { from: last.from, to: tick, is_live },
            _ => periods.push(Period { from: tick, to: tick, is_live }),
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_ends_a_period() {
        let stopped = Period { from: 2000, to: 6000, is_live: false };
        let live = Period { from: 10_001, to: 11_000, is_live: true };

        assert_eq!(periods([1000, 2000, 6000, 10_001, 11_000], 2000, 15_000), [stopped, live]);
    }

    #[test]
    fn only_a_live_container_has_a_period_without_new_ticks() {
        assert_eq!(periods([6000], 9000, 10_000), [Period { from: 6000, to: 6000, is_live: true }]);
        assert!(periods([5999], 9000, 10_000).is_empty());
    }
}
