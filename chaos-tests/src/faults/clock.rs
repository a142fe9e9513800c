//! Shifts a host's wall clock, and shifts it back on healing. The fault fails unless the host reports the shifted time.

use super::{Fault, NoTarget, Unconfirmed};
use crate::lab::{ClockReading, HostResource, LINKAGE_ADVICE, Lab};
use crate::record::FaultImpact;
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// libfaketime rereads its control file within two seconds.
const SHIFT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct ClockJump {
    pub(super) host: String,
    pub(super) seconds: i64,
}

impl ClockJump {
    /// Polls the host's clock until it has the offset. After [`SHIFT_TIMEOUT`], returns the last attempt's result.
    fn await_shift(&self, lab: &Lab) -> Result<ClockReading> {
        let deadline = Instant::now() + SHIFT_TIMEOUT;
        loop {
            let is_last_attempt = Instant::now() >= deadline;
            let reading = ClockReading::take(&lab.cluster, &self.host);
            if is_last_attempt || reading.as_ref().is_ok_and(|reading| reading.offsets().contains(&self.seconds)) {
                return reading;
            }

            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn confirm_shift(&self, lab: &Lab) -> Result<()> {
        let host = &self.host;
        let offsets = self.await_shift(lab).map(|reading| reading.offsets());

        if let Ok(offsets) = &offsets
            && !offsets.contains(&self.seconds)
        {
            bail!("the clock did not move: {host} reports an offset of {:+} s; {LINKAGE_ADVICE}", offsets.end());
        }

        // Covers a host that does not respond, and an offset that is smaller than the request's latency.
        lab.ensure_fake_clock_is_loaded(host)?;

        offsets.map(drop).context(Unconfirmed)
    }
}

impl Fault for ClockJump {
    fn describe(&self) -> String {
        format!("clock of {} {:+} s", self.host, self.seconds)
    }

    fn impact(&self) -> FaultImpact {
        // A host with the wrong time may reject certificates and tokens, and have its own rejected.
        FaultImpact::from_process(&self.host)
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Clock])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let clocks = lab.clocks.as_ref().context("hosts were not started with fake clocks")?;
        if !lab.has_fake_clock(&self.host) {
            return Err(NoTarget(format!("{} was not started with a fake clock", self.host)).into());
        }

        clocks.set(&self.host, self.seconds)?;
        self.confirm_shift(lab)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        lab.clocks.as_ref().map_or(Ok(()), |clocks| clocks.set(&self.host, 0))
    }
}
